"""Runs the user's command under a lock, for ``uring lock``, ``elect`` and ``cron``."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from queue import Empty, SimpleQueue
from subprocess import Popen
from threading import Thread
from typing import TYPE_CHECKING

from uring.cli.child_guard import ProcessTree, guarded
from uring.cli.exit_codes import NOT_EXECUTABLE, Stop, code_of_process
from uring.client.witness.program import is_from_terminal

if TYPE_CHECKING:
    from uring.client.sync import Lock, Run

GRACE_SECONDS = 10.0
"""How long a command has between SIGTERM and SIGKILL after its lock is lost."""
ORPHAN_SHARE = 0.25
"""Caps the command's grace period if this process is killed, as a fraction of the lock's TTL.

The lease is renewed every third of the TTL, so about two thirds of the TTL remain when this process
dies.  A shorter grace period ensures that the orphaned command is killed before the lock expires.
"""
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
    """Run ``command`` while ``lock`` is held, and return its exit code.

    As in a shell, the code is 128 plus the signal's number if a signal killed the command.  The
    command is terminated if the lock is lost, or if a signal number is put into ``events``.
    ``output`` holds the file descriptors for the command's stdout and stderr; None means inherit.
    """
    variables = {**variables, "URING_LOCK_TOKEN": str(lock.token), "URING_LOCK_KEY": lock.key}
    with guarded(min(GRACE_SECONDS, ttl * ORPHAN_SHARE)) as guard:
        child = start_guarded(command, {**os.environ, **variables}, guard, output)
        processes = ProcessTree(guard)
        processes.add(child.pid)

        def report(wait: Callable[[], object], event: int) -> None:
            try:
                wait()
            finally:  # a lock that cannot be watched counts as lost
                events.put(event)

        Thread(target=report, args=(child.wait, _EXITED), daemon=True).start()
        Thread(target=report, args=(lock.wait_lost, _LOST), daemon=True).start()
        while (event := _next_event(events)) > 0 and is_from_terminal(event, child.pid):
            # The command got the same Ctrl-C from the terminal, so let it decide whether to exit.
            pass
        if event != _EXITED:
            processes.terminate(GRACE_SECONDS)
        code = child.wait()
        processes.wait()
        processes.close()
    return code_of_process(code)


def start_guarded(
    command: Sequence[str],
    environment: Mapping[str, str],
    guard: Callable[[int], None],
    output: tuple[int, int] | tuple[None, None] = (None, None),
    ignored: Iterable[int] = (),
) -> Popen[bytes]:
    """Start ``command`` with the signals in ``ignored`` ignored, or raise Stop."""

    def prepare() -> None:
        # Register the child with the guard before exec, so that it never runs unguarded.
        guard(os.getpid())
        for number in ignored:
            signal.signal(number, signal.SIG_IGN)

    try:
        return Popen(
            command,
            stdout=output[0],
            stderr=output[1],
            env=environment,
            # The command may need inherited descriptors, such as those from a shell's <(...).
            close_fds=False,
            preexec_fn=prepare,
        )
    except OSError as error:
        raise Stop(NOT_EXECUTABLE, f"{command[0]}: {error.strerror}") from None


def _next_event(events: SimpleQueue[int]) -> int:
    """Wait for the next event, waking up periodically so that signal handlers can run.

    Python runs signal handlers only in the main thread, which is blocked here.  A signal does not
    wake that thread if it arrives just before the wait begins, or is delivered to another thread.
    Without the timeout, such a signal would not be handled until the next event.
    """
    while True:
        with suppress(Empty):
            return events.get(timeout=_SIGNAL_SECONDS)
