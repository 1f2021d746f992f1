"""Programs of users that are run by ``uring lock``, ``uring elect`` and ``uring run``."""

from __future__ import annotations

import os
import shutil

from uring.cli.exit_codes import Stop

NOT_EXECUTABLE, NO_COMMAND, BY_SIGNAL = 126, 127, 128
"""The exit codes of shells; the number of the signal is added to the last one."""


def require_executable(program: str) -> None:
    """Raise Stop if there is no such program, or if it cannot be executed."""
    if shutil.which(program) is not None:
        return
    if os.path.exists(program):
        raise Stop(NOT_EXECUTABLE, f"{program}: cannot be executed")
    raise Stop(NO_COMMAND, f"{program}: no such command")
