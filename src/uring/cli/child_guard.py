"""Terminates the user's commands and their descendants, even if ``uring`` is killed.

If ``uring`` dies, its lease expires and another process takes over.  A command must not keep
running after that.  A separate guard process therefore reads the commands' PIDs from a pipe.  When
``uring`` dies, the pipe closes, and the guard terminates those processes.  The witness counts the
guard as a descendant of ``uring``, so it revokes the lease only after that.

The guard also knows when each command's lease can expire, and kills it before then.  ``uring``
itself may be too late for that, if it is paused, or is stopping hundreds of commands at a time.

Linux's parent-death signal (PR_SET_PDEATHSIG) could do this only for the command itself, not for
its descendants.
"""

import os
import select
import shutil
import signal
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from math import inf
from pathlib import Path
from struct import Struct
from subprocess import DEVNULL, Popen
from threading import Lock, get_native_id
from typing import Self

from uring.cli.processes import Processes, ProcessTree, Sessions
from uring.client.witness.program import seconds
from uring.utils.runtime import descendants

_RECORD = Struct("qd")
"""A PID, and the last moment for its SIGKILL, or 0 if its processes are gone.

A negative number stands for a command that is being started, and whose PID is not known yet.
"""
_RECORDS_PER_READ = 4096
_WAIT_SECONDS_MAX = 1.0
"""The timeout of select() does not count the time in which the machine is suspended."""


class Guard:
    """A context manager that runs a guard process.

    If this process dies inside the block, or the block raises, the guard sends SIGTERM to the
    registered processes and their descendants, then SIGKILL after ``grace`` seconds.

    :param has_sessions: Whether each registered process leads its own session.
    """

    def __init__(self, grace: float, has_sessions: bool = False) -> None:
        self.folder_prefix = f"uring-{os.urandom(8).hex()}-"
        """The guard also deletes the temporary folders that have this prefix."""
        self._grace = grace
        self._has_sessions = has_sessions
        self._deadlines: dict[int, float] = {}
        self._lock = Lock()

    def __enter__(self) -> Self:
        """Raises OSError if the guard cannot be started."""
        # The reading end stays open here, for a guard that replaces a killed one.
        self._reader, self._writer = os.pipe()
        self._marker, unused = os.pipe()
        os.close(unused)
        self._process = self._start()
        return self

    def __exit__(self, kind: object, *raised: object) -> None:
        if kind is None:
            self._process.kill()  # so that it leaves the registered processes alone
        with self._lock:
            writer, self._writer = self._writer, -1
        os.close(writer)
        os.close(self._reader)
        os.close(self._marker)
        self._process.wait()

    def _start(self) -> Popen[bytes]:
        marker = [self._marker, os.fstat(self._marker).st_ino, os.getsid(0)]
        arguments = [self._grace, self.folder_prefix, *(marker if self._has_sessions else ())]
        return Popen(
            [sys.executable, "-P", "-m", __name__, *map(str, arguments)],
            stdin=self._reader,
            stdout=DEVNULL,
            pass_fds=descendants.writing_ends(),
            # Signals that are sent to our process group, such as Ctrl-C, must not kill the guard.
            start_new_session=True,
        )

    def revive(self) -> None:
        """Replace the guard if it has been killed."""
        with self._lock:
            if self._writer >= 0 and self._process.poll() is not None:
                self._process = self._start()
                for pid, kill_by in self._deadlines.items():
                    self._write(pid, kill_by)

    def add(self, pid: int) -> None:
        """Register a process.  A forked child can call this method too."""
        self._write(pid, inf)

    @contextmanager
    def starting(self, kill_by: float) -> Iterator[int]:
        """Guard a session that the block starts and registers.  This needs Linux's /proc.

        Yields a descriptor that the command must inherit.  The guard finds the command by it, if
        this process dies inside the block.  A child could register itself instead, but that needs
        a fork, which takes several times as long as all the rest of a short job.
        """
        placeholder = -get_native_id()
        self.set_deadline(placeholder, kill_by)
        try:
            yield self._marker
        finally:
            self.forget(placeholder)

    def set_deadline(self, pid: int, kill_by: float) -> None:
        with suppress(OSError):  # the next call tries again
            self.revive()
        with self._lock:
            if self._deadlines.get(pid) != kill_by:
                self._deadlines[pid] = kill_by
                self._write(pid, kill_by)

    def forget(self, pid: int) -> None:
        with self._lock:
            self._deadlines.pop(pid, None)
            self._write(pid, 0)

    def _write(self, pid: int, kill_by: float) -> None:
        with suppress(OSError):  # the block has been left
            os.write(self._writer, _RECORD.pack(pid, kill_by))


def _note(processes: Processes, deadlines: dict[int, float], pid: int, kill_by: float) -> None:
    if not kill_by:
        processes.forget(pid)
        deadlines.pop(pid, None)
        return
    if pid > 0 and pid not in deadlines:
        processes.add(pid)
    deadlines[pid] = kill_by


def main(grace: float, folder_prefix: str, marker: list[int]) -> None:
    """``marker`` has the arguments of ``Sessions.add_holders``, or is empty for a single tree."""
    # A service manager sends these signals to all of a service's processes.  Ignore them, because
    # the guard must outlive its parent.
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    processes = Sessions() if marker else ProcessTree()
    deadlines: dict[int, float] = {}
    killed: set[int] = set()
    while True:
        pending = {pid: it for pid, it in deadlines.items() if pid > 0 and pid not in killed}
        wait = min(pending.values(), default=inf) - seconds()
        # Read everything first, because it may extend a deadline.
        if select.select([0], [], [], min(max(0, wait), _WAIT_SECONDS_MAX))[0]:
            if not (records := os.read(0, _RECORD.size * _RECORDS_PER_READ)):
                break
            for pid, kill_by in _RECORD.iter_unpack(records):
                _note(processes, deadlines, pid, kill_by)
            killed &= deadlines.keys()
        elif overdue := [pid for pid, it in pending.items() if it <= seconds()]:
            processes.of(overdue).send(signal.SIGKILL)
            killed.update(overdue)
    if isinstance(processes, Sessions) and min(deadlines, default=0) < 0:
        processes.add_holders(*marker)
    kill_by = min(deadlines.values(), default=inf)
    processes.terminate(grace, lambda: kill_by)
    if kill_by < inf:  # otherwise there is no lease, whose next holder would have to wait
        processes.kill(until=kill_by + grace)
    with suppress(OSError):
        for folder in Path(tempfile.gettempdir()).glob(f"{folder_prefix}*"):
            shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    main(float(sys.argv[1]), sys.argv[2], list(map(int, sys.argv[3:])))
