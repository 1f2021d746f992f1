"""Programs of users that are run by ``uring lock``, ``elect``, ``cron`` and ``run``."""

from __future__ import annotations

import functools
import os
import shutil
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NoReturn

from uring.cli.exit_codes import NO_COMMAND, NOT_EXECUTABLE, Stop
from uring.client.witness import program as witness_program


def require_executable(program: str) -> None:
    """Raise Stop if there is no such program, or if it cannot be executed."""
    if shutil.which(program) is not None:
        return
    if os.path.exists(program):
        raise Stop(NOT_EXECUTABLE, f"{program}: cannot be executed")
    raise Stop(NO_COMMAND, f"{program}: no such command")


def run_under_witness(command: Sequence[str], variables: Mapping[str, str]) -> NoReturn:
    """Replace this process by a smaller one, which runs ``command`` and passes signals on."""
    words = [sys.executable, *witness_program.interpreter_arguments(), *command]
    os.execve(sys.executable, words, {**os.environ, **variables})


def reaping_orphans(act: Callable[..., None]) -> Callable[..., None]:
    """Start this command again under a witness if it is the first process of a container.

    That process inherits all orphans, which stay zombies until it waits for them.
    """

    @functools.wraps(act)
    def run(*args: Any, **kwargs: Any) -> None:
        if os.getpid() == 1:
            run_under_witness([sys.executable, *sys.orig_argv[1:]], {})
        act(*args, **kwargs)

    return run
