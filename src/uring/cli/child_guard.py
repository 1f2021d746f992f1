"""Terminates the command of ``uring lock`` and its descendants, also if ``uring`` is killed.

The lease then expires, and the command would overlap with the next holder's.  A guard process reads
the IDs of the command's processes from a pipe, whose other end the kernel closes with the parent.
Linux's signal at the death of a parent would not do, because it reaches only one process.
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
from pathlib import Path

from uring.client.witness.program import open_pidfd, signal_pidfd

POLL_SECONDS = 0.01


class ProcessTree:
    """Some processes and their descendants.  Without Linux, the descendants are not found.

    A process group would not do: on a terminal, only the foreground group can read and gets Ctrl-C,
    so the command has to stay in its parent's group.
    """

    def __init__(self, on_descendant: Callable[[int], None] = lambda pid: None) -> None:
        self._on_descendant = on_descendant
        self._pidfds: dict[int, int | None] = {}
        """A pidfd refers to its process even if the ID is reused.  None without Linux."""

    def add(self, pid: int) -> None:
        """Add a process.  Descendants that were added remain so when their parents exit."""
        if self._is_running(pid):
            return
        try:
            self._pidfds[pid] = open_pidfd(pid)
        except ProcessLookupError:
            pass
        except OSError:
            self._pidfds[pid] = None

    def terminate(self, grace: float) -> None:
        """Send SIGTERM, and SIGKILL to the processes that still run after ``grace`` seconds."""
        self._send(signal.SIGTERM)
        self.wait(grace)
        self._send(signal.SIGKILL)

    def _send(self, number: int) -> None:
        found = list(filter(self._is_running, self._pidfds))
        for pid in found:
            self._signal(pid, signal.SIGSTOP)  # it must not start others now
            for child in _children(pid):
                if not self._is_running(child):
                    self.add(child)
                    self._on_descendant(child)
                    found.append(child)
        for pid in found:
            self._signal(pid, number)
            self._signal(pid, signal.SIGCONT)

    def wait(self, seconds: float = float("inf")) -> None:
        """Wait until all processes that were added have exited, or for ``seconds``."""
        deadline = time.monotonic() + seconds
        while any(map(self._is_running, list(self._pidfds))) and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)

    def close(self) -> None:
        """Forget the processes, and close their descriptors."""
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
        except (OSError, KeyError):
            return False
        return True


def _children(pid: int) -> list[int]:
    found: list[int] = []
    with suppress(OSError):  # it has exited
        for file in Path(f"/proc/{pid}/task").glob("*/children"):
            with suppress(OSError):  # this thread has exited
                found += map(int, file.read_text().split())
    return found


@contextmanager
def guarded(grace: float) -> Iterator[Callable[[int], None]]:
    """Start a guard, and yield the function that tells it of a process, also after a fork.

    If this process dies within the block, these processes and their descendants get SIGTERM, and
    SIGKILL after ``grace`` seconds.  Raises OSError.
    """
    guard = subprocess.Popen(
        [sys.executable, "-P", "-m", __name__, str(grace)],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        start_new_session=True,  # signals of the terminal, or for the whole group, must not end it
    )
    assert guard.stdin is not None
    pipe = guard.stdin.fileno()

    def add(pid: int) -> None:
        with suppress(OSError):  # somebody has killed the guard
            os.write(pipe, b"%d\n" % pid)

    with guard:  # after an exception, the guard ends the processes, and is awaited
        yield add
        guard.kill()


def main(grace: float) -> None:
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):  # a service manager signals all
        signal.signal(number, signal.SIG_IGN)
    processes = ProcessTree()
    for line in sys.stdin:
        processes.add(int(line))
    processes.terminate(grace)


if __name__ == "__main__":
    main(float(sys.argv[1]))
