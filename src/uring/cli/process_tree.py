"""Signals for a command and all processes that it has started.

A process group would not do: on a terminal, only the group in the foreground can read, and gets
Ctrl-C, so that the command has to stay in the group of its parent.
"""

from __future__ import annotations

import os
import select
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from attrs import define, field

from uring.client.witness.program import open_pidfd, signal_pidfd

POLL_SECONDS = 0.01


@define
class ProcessTree:
    """Some processes and their descendants.  Without Linux, the descendants are not found."""

    _on_add: Callable[[int], None] = lambda pid: None
    """Is called with each descendant that is found."""
    _pidfds: dict[int, int | None] = field(factory=dict, init=False)
    """A pidfd stands for its process even if another one gets the ID.  None without Linux."""

    def add(self, pid: int) -> None:
        """Add a process.  Descendants that were added remain so when their parents end."""
        if self._is_running(pid):
            return
        try:
            self._pidfds[pid] = open_pidfd(pid)
        except ProcessLookupError:
            pass
        except OSError:
            self._pidfds[pid] = None

    def send(self, number: int) -> None:
        """Send a signal to every process."""
        found = list(filter(self._is_running, self._pidfds))
        for pid in found:
            self._signal(pid, signal.SIGSTOP)  # it must not start others now
            for child in _children(pid):
                if not self._is_running(child):
                    self.add(child)
                    self._on_add(child)
                    found.append(child)
        for pid in found:
            self._signal(pid, number)
            self._signal(pid, signal.SIGCONT)

    def wait(self, seconds: float = float("inf")) -> None:
        """Wait until all processes that were added have ended, or for ``seconds``."""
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
        """Send a signal; return False if the process has ended, or belongs to another user."""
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
    with suppress(OSError):  # it has ended
        for file in Path(f"/proc/{pid}/task").glob("*/children"):
            with suppress(OSError):  # this thread has ended
                found += map(int, file.read_text().split())
    return found
