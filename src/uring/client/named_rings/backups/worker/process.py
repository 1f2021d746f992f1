"""Starts a Python module as a child process, from any thread.

``subprocess`` cannot do that if gevent has patched it, but not the threads.
"""

from __future__ import annotations

import os
import signal
import sys
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import uring
from uring.client.witness.launcher import interpreter
from uring.utils.runtime.monkey_patching import for_threads

_POLL_SECONDS = 0.002


class Process:
    """The module must close the descriptors that it has inherited.  Raises OSError."""

    def __init__(self, module: str, arguments: Iterable[object], standard_input: int) -> None:
        python = interpreter()
        # The child imports what this process has imported, but no agent that starts with Python.
        paths = (Path(uring.__file__).parents[1], *map(os.path.abspath, sys.path))
        self.pid: int = for_threads(os, "posix_spawn")(
            python,
            [python, "-S", "-P", "-m", module, *map(str, arguments)],
            {**os.environ, "PYTHONPATH": os.pathsep.join(map(str, paths))},
            file_actions=[(os.POSIX_SPAWN_DUP2, standard_input, 0)],
            # Ctrl-C must not reach it.  Builds for an old glibc, such as conda's, lack ``setsid``.
            setpgroup=0,
            setsigmask=[signal.SIGTTOU],  # or writing to the terminal could suspend it
        )
        self._has_exited = False

    def has_exited(self) -> bool:
        if not self._has_exited:
            try:
                self._has_exited = for_threads(os, "waitpid")(self.pid, os.WNOHANG)[0] != 0
            except ChildProcessError:  # the program reaps all of its children
                self._has_exited = True
        return self._has_exited

    def kill(self) -> None:
        if not self.has_exited():  # or its ID could be another process's
            with suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGKILL)

    def wait(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while not self.has_exited() and time.monotonic() < deadline:
            time.sleep(_POLL_SECONDS)
