"""Terminates the command run by ``uring lock`` and its descendants, even if ``uring`` is killed.

If ``uring`` dies, its lease expires and another process acquires the lock.  The command must not
keep running after that.  A separate guard process therefore reads the command's PIDs from a pipe.
When ``uring`` dies, the pipe closes, and the guard terminates those processes.

Linux's parent-death signal (PR_SET_PDEATHSIG) could do this only for the command itself, not for
its descendants.
"""

from __future__ import annotations

import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from uring.client.witness.program import open_pidfd, signal_pidfd

POLL_SECONDS = 0.01


class ProcessTree:
    """A set of processes and their descendants.

    The processes are tracked individually, because the command cannot have its own process group.
    It must stay in the terminal's foreground group to read input and receive Ctrl-C.
    """

    def __init__(self, on_descendant: Callable[[int], None] = lambda pid: None) -> None:
        self._on_descendant = on_descendant
        self._pidfds: dict[int, int | None] = {}
        """Maps each PID to its pidfd, or to None if the system has no pidfds.  Unlike a PID, a
        pidfd can never come to refer to another process."""

    def add(self, pid: int) -> None:
        """Track a process.  It stays tracked even if its parent exits."""
        if self._is_running(pid):
            return
        try:
            self._pidfds[pid] = open_pidfd(pid)
        except ProcessLookupError:
            pass
        except OSError:
            self._pidfds[pid] = None

    def terminate(self, grace: float) -> None:
        """Send SIGTERM, then SIGKILL to any survivors after ``grace`` seconds."""
        self._send(signal.SIGTERM)
        self.wait(grace)
        self._send(signal.SIGKILL)

    def _send(self, number: int) -> None:
        found = list(filter(self._is_running, self._pidfds))
        for pid in found:
            # Suspend the process, so that it cannot fork while its children are being listed.
            self._signal(pid, signal.SIGSTOP)
            for child in children(pid):
                if not self._is_running(child):
                    self.add(child)
                    self._on_descendant(child)
                    found.append(child)
        for pid in found:
            self._signal(pid, number)
            self._signal(pid, signal.SIGCONT)

    def wait(self, seconds: float = float("inf")) -> None:
        """Wait until all tracked processes have exited, for at most ``seconds``."""
        deadline = time.monotonic() + seconds
        while any(map(self._is_running, list(self._pidfds))) and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)

    def close(self) -> None:
        """Stop tracking the processes, and close their pidfds."""
        pidfds, self._pidfds = self._pidfds, {}
        for pidfd in pidfds.values():
            if pidfd is not None:
                os.close(pidfd)

    def _is_running(self, pid: int) -> bool:
        if pid not in self._pidfds:
            return False
        pidfd = self._pidfds[pid]
        if pidfd is None:
            return self._signal(pid, 0)
        ended = select.poll()
        ended.register(pidfd, select.POLLIN)
        return not ended.poll(0)

    def _signal(self, pid: int, number: int) -> bool:
        """Send a signal; return False if the process has exited, or belongs to another user."""
        try:
            pidfd = self._pidfds[pid]
            if pidfd is None:
                os.kill(pid, number)
            else:
                signal_pidfd(pidfd, number)
        except OSError, KeyError:
            return False
        return True


def children(pid: int) -> list[int]:
    import psutil  # slow to import, and most commands exit without a search for their children

    try:
        return [child.pid for child in psutil.Process(pid).children()]
    except psutil.Error, OSError:  # the process has exited, or is invisible
        return []


@contextmanager
def guarded(grace: float) -> Iterator[Callable[[int], None]]:
    """Start a guard process, and yield a function that registers a PID with the guard.

    If this process dies inside the ``with`` block, the guard sends SIGTERM to the registered
    processes and their descendants, then SIGKILL after ``grace`` seconds.  The yielded function can
    also be called in a forked child.

    Raises OSError if the guard cannot be started.
    """
    guard = subprocess.Popen(
        [sys.executable, "-P", "-m", __name__, str(grace)],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        # Use a new session, so that signals sent to our process group, such as Ctrl-C, do not kill
        # the guard.
        start_new_session=True,
    )
    assert guard.stdin is not None
    pipe = guard.stdin.fileno()

    def add(pid: int) -> None:
        with suppress(OSError):  # The write fails if the guard has been killed.
            os.write(pipe, b"%d\n" % pid)

    # On success, kill the guard so that it leaves the registered processes alone.  On an exception,
    # leaving the block closes the guard's pipe instead, and waits until the guard has terminated
    # those processes.
    with guard:
        yield add
        guard.kill()


def main(grace: float) -> None:
    # A service manager sends these signals to all of a service's processes.  Ignore them, because
    # the guard must outlive its parent.
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    processes = ProcessTree()
    for line in sys.stdin:
        processes.add(int(line))
    processes.terminate(grace)


if __name__ == "__main__":
    main(float(sys.argv[1]))
