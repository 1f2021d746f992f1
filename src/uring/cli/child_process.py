"""Runs the user's command for ``uring lock``, ``elect``, ``cron`` and ``run``."""

from __future__ import annotations

import functools
import os
import shutil
import sys
from collections.abc import Callable, Mapping, Sequence
from queue import SimpleQueue
from subprocess import Popen
from threading import Thread
from typing import TYPE_CHECKING, Any, NoReturn

from uring.cli.child_guard import ProcessTree, guarded
from uring.cli.exit_codes import BY_SIGNAL, NO_COMMAND, NOT_EXECUTABLE, Stop
from uring.client.witness.program import interpreter_arguments, is_from_terminal

if TYPE_CHECKING:
    from uring.client.sync import Lock, Run

GRACE_SECONDS = 10.0
"""The time from SIGTERM to SIGKILL for a command whose lock was lost."""
ORPHAN_SHARE = 0.25
"""If this process is killed, the command has this share of the TTL instead, if that is shorter.
The lease is renewed after each third of it, so the command exits before the lock is free."""
_EXITED, _LOST = -1, -2


def require_executable(program: str) -> None:
    """Raise Stop if there is no such program, or if it cannot be executed."""
    if shutil.which(program) is not None:
        return
    if os.path.exists(program):
        raise Stop(NOT_EXECUTABLE, f"{program}: cannot be executed")
    raise Stop(NO_COMMAND, f"{program}: no such command")


def run_under_witness(command: Sequence[str], variables: Mapping[str, str]) -> NoReturn:
    """Replace this process by a smaller one, which runs ``command`` and passes signals on."""
    words = [sys.executable, *interpreter_arguments(), *command]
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


def run_command(
    lock: Lock | Run,
    ttl: float,
    command: tuple[str, ...],
    variables: dict[str, str],
    events: SimpleQueue[int],
) -> int:
    """Run ``command`` under a lock, and return its exit code as a shell does.

    The command is terminated if the lock is lost, or if a signal's number is put into ``events``.
    """
    variables = {**variables, "URING_LOCK_TOKEN": str(lock.token), "URING_LOCK_KEY": lock.key}
    with guarded(min(GRACE_SECONDS, ttl * ORPHAN_SHARE)) as guard:
        try:
            child = Popen(
                command,
                env={**os.environ, **variables},
                close_fds=False,  # the command may need some, such as those of <(...) in a shell
                preexec_fn=lambda: guard(os.getpid()),  # the guard must know it before it runs
            )
        except OSError as error:
            raise Stop(NOT_EXECUTABLE, f"{command[0]}: {error.strerror}") from None
        processes = ProcessTree(guard)
        processes.add(child.pid)

        def report(wait: Callable[[], object], event: int) -> None:
            wait()
            events.put(event)

        Thread(target=report, args=(child.wait, _EXITED), daemon=True).start()
        Thread(target=report, args=(lock.wait_lost, _LOST), daemon=True).start()
        while (event := events.get()) > 0 and is_from_terminal(event, child.pid):
            pass  # the command has received this Ctrl-C, too, and decides what to do
        if event != _EXITED:
            processes.terminate(GRACE_SECONDS)
        code = child.wait()
        processes.wait()
        processes.close()
    return code if code >= 0 else BY_SIGNAL - code
