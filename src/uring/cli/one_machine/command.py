"""The user's command, and the processes that outlive its main process."""

import os
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from math import inf
from subprocess import Popen
from threading import Thread

from attrs import define, field

from uring.cli.one_machine.signals import SPREAD_SECONDS, SignalProbe
from uring.cli.processes import ProcessTree, children
from uring.cli.progress import warn
from uring.client.witness.program import is_from_terminal

LINGER_SECONDS = 5.0
"""How long workers may outlive the command's main process before they get SIGTERM."""
GRACE_SECONDS = 30.0
"""The time between that SIGTERM and SIGKILL."""
_PR_SET_CHILD_SUBREAPER = 36


def adopt_orphans() -> None:
    """On Linux, become the parent of each descendant whose own parent exits."""
    if sys.platform == "linux":
        with suppress(ImportError, OSError):
            import ctypes

            ctypes.CDLL(None).prctl(*map(ctypes.c_ulong, (_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)))


@define(eq=False)
class Command:
    process: Popen[bytes]
    _probe: SignalProbe
    _guard: Callable[[int], None]
    _is_unrelated: Callable[[int], bool]
    """Whether a child of this process, such as the node, does not stem from the command."""
    _signals: list[tuple[float, int]] = field(factory=list, init=False)
    """When to forward which signal, earliest first."""
    _terminate_at: float = field(default=inf, init=False)
    _termination: Thread | None = field(default=None, init=False)

    def running(self) -> list[int]:
        """Return the main process or, once that has exited, the orphans that it has left."""
        if self.process.returncode is None:
            return [self.process.pid]
        if sys.platform != "linux":
            return []  # the orphans were not adopted
        return [it for it in children(os.getpid()) if not self._is_unrelated(it) and _is_child(it)]

    @property
    def is_steady(self) -> bool:
        """Whether :meth:`check` has nothing to do before the next signal."""
        return self.process.returncode is None and not self._signals

    def forward_soon(self, number: int) -> None:
        self._signals.append((time.monotonic() + SPREAD_SECONDS, number))

    def check(self) -> None:
        now = time.monotonic()
        if self._signals and self._signals[0][0] <= now:
            self._forward(self._signals.pop(0)[1])
        if self.process.returncode is not None and self._terminate_at == inf:
            self._terminate_at = now + LINGER_SECONDS
            for pid in self.running():
                self._guard(pid)
        if now >= self._terminate_at:
            self.terminate("the command has exited; stopping the processes that it has left")

    def _forward(self, number: int) -> None:
        try:
            is_shared = self._probe.has_received(number)
        except OSError:
            is_shared = is_from_terminal(number, self.process.pid)
        if is_shared:  # "timeout", for example, signals both its child and the group
            self._signals = [each for each in self._signals if each[1] != number]
        for pid in self.running():
            with suppress(ProcessLookupError, PermissionError):
                if not is_shared or (pid == self.process.pid and os.getpgid(pid) != os.getpgrp()):
                    os.kill(pid, number)

    def terminate(self, reason: str) -> None:
        """Stop all of the command's processes, in a thread, so that the node stays supervised."""
        if self._termination is not None and self._termination.is_alive():
            return
        processes = ProcessTree(self._guard)
        for pid in self.running():
            processes.add(pid)

        def run() -> None:
            processes.terminate(GRACE_SECONDS)
            processes.close()

        if self._termination is None:
            with suppress(OSError):  # the terminal may be gone
                warn(reason)
        self._termination = Thread(target=run, daemon=True)
        self._termination.start()


def _is_child(pid: int) -> bool:
    """Check a PID from /proc, which may have been mounted for another PID namespace."""
    if sys.platform != "linux":
        return False
    try:
        os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True
