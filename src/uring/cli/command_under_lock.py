"""Runs the user's command under a lock, for ``uring lock``, ``elect`` and ``cron``."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from queue import Empty, SimpleQueue
from subprocess import Popen
from threading import Thread
from typing import TYPE_CHECKING

from uring.cli.child_guard import ProcessTree, guarded
from uring.cli.exit_codes import BY_SIGNAL, NOT_EXECUTABLE, Stop
from uring.client.witness.program import is_from_terminal

if TYPE_CHECKING:
    from uring.client.sync import Lock, Run

GRACE_SECONDS = 10.0
"""The time from SIGTERM to SIGKILL for a command whose lock was lost."""
ORPHAN_SHARE = 0.25
"""If this process is killed, the command has this share of the TTL instead, if that is shorter.
The lease is renewed after each third of it, so the command exits before the lock is free."""
_EXITED = -1
_LOST = -2
_SIGNAL_SECONDS = 0.5


def run_command(
    lock: Lock | Run,
    ttl: float,
    command: tuple[str, ...],
    variables: dict[str, str],
    events: SimpleQueue[int],
    output: tuple[int, int] | tuple[None, None] = (None, None),
) -> int:
    """Run ``command`` under a lock, and return its exit code as a shell does.

    The command is terminated if the lock is lost, or if a signal's number is put into ``events``.
    ``output`` has the descriptors for its standard output and error; None for this process's own.
    """
    variables = {**variables, "URING_LOCK_TOKEN": str(lock.token), "URING_LOCK_KEY": lock.key}
    with guarded(min(GRACE_SECONDS, ttl * ORPHAN_SHARE)) as guard:
        try:
            child = Popen(
                command,
                stdout=output[0],
                stderr=output[1],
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
        while (event := _next_event(events)) > 0 and is_from_terminal(event, child.pid):
            pass  # the command has received this Ctrl-C, too, and decides what to do
        if event != _EXITED:
            processes.terminate(GRACE_SECONDS)
        code = child.wait()
        processes.wait()
        processes.close()
    return code if code >= 0 else BY_SIGNAL - code


def _next_event(events: SimpleQueue[int]) -> int:
    """Wake up regularly, because Python runs signal handlers only while the main thread is awake.

    A signal does not end the wait if it arrives just before it, or reaches another thread.
    """
    while True:
        with suppress(Empty):
            return events.get(timeout=_SIGNAL_SECONDS)
