"""The command ``uring run``, which runs a program under a *witness*.

A witness is a small process that monitors a worker and revokes the worker's leases when the worker
dies.  Here, the witness is the program's parent, so it also forwards signals and reaps orphaned
processes.  When ``uring lock``, ``elect`` or ``cron`` runs as PID 1, it uses a witness just to
forward signals and reap orphans.
"""

import functools
import os
import shutil
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NoReturn

import click

from uring.cli.exit_codes import NO_COMMAND, NOT_EXECUTABLE, Stop
from uring.cli.runs_command import RunsCommand
from uring.client.witness.program import interpreter_arguments


@click.command(cls=RunsCommand)
@click.argument("name")
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
def run(name: str, command: tuple[str, ...]) -> None:
    """Run COMMAND as a worker of the partition set NAME.

    For example, in a container: uring run jobs -- python worker.py

    If COMMAND uses the Python client and is killed, its partitions fail over immediately.  You need
    this wrapper only if COMMAND would otherwise be PID 1 in a container.  If COMMAND crashed as PID
    1, the helper process that reports crashes would die with it.  For a program in another
    language, use "uring work".

    Signals are forwarded to COMMAND, and URING_PARTITIONS is set to NAME.  "uring run" exits with
    COMMAND's exit code.
    """
    require_executable(command[0])
    run_under_witness(command, {"URING_PARTITIONS": name})


def require_executable(program: str) -> None:
    """Raise Stop if there is no such program, or if it cannot be executed."""
    if shutil.which(program) is not None:
        return
    if shutil.which(f"./{program}") is not None:
        raise Stop(NO_COMMAND, f"{program} is not on the PATH; write ./{program}")
    if os.path.exists(program):
        raise Stop(NOT_EXECUTABLE, f"{program}: cannot be executed")
    raise Stop(NO_COMMAND, f"{program}: no such command")


def run_under_witness(command: Sequence[str], variables: Mapping[str, str]) -> NoReturn:
    """Replace this process with a witness, a supervisor process that runs ``command``.

    The witness forwards signals to the command, and reaps orphaned processes.
    """
    words = [sys.executable, *interpreter_arguments(), *command]
    os.execve(sys.executable, words, {**os.environ, **variables})


def reaping_orphans(act: Callable[..., None]) -> Callable[..., None]:
    """Decorate a command so that, if it runs as PID 1, it restarts under a supervisor process.

    PID 1 inherits all orphaned processes, which remain zombies until it reaps them.  The supervisor
    (the "witness") becomes PID 1 and does the reaping.
    """

    @functools.wraps(act)
    def run(*args: Any, **kwargs: Any) -> None:
        if os.getpid() == 1:
            run_under_witness([sys.executable, *sys.orig_argv[1:]], {})
        act(*args, **kwargs)

    return run
