"""Runs a command while this process holds a lock."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from contextlib import suppress
from subprocess import Popen
from typing import Any

from twisted.internet.defer import CancelledError
from twisted.internet.threads import deferToThread

from uring.cli import exit_codes
from uring.cli.executable import require_executable
from uring.cli.exit_codes import BY_SIGNAL, NOT_EXECUTABLE, Stop
from uring.cli.lock_command_guard import guarded
from uring.cli.output import show
from uring.cli.process_tree import ProcessTree
from uring.cli.settings import Settings
from uring.client import Lock, LockLost
from uring.client.fencing import FencedKey
from uring.client.witness.program import is_from_terminal

GRACE_SECONDS = 10.0
"""The time from SIGTERM to SIGKILL for a command whose lock was lost."""
ORPHAN_SHARE = 0.25
"""If this process is killed, the command has this share of the TTL instead, if that is shorter.
The lease is renewed after each third of it, so the command ends before the lock is free."""


async def hold(lock: Lock, command: tuple[str, ...], settings: Settings) -> None:
    """Acquire the lock, run the command, and release the lock; end with the exit code."""
    if command:
        require_executable(command[0])
    code = exit_codes.OK
    try:
        async with lock:
            if command:
                code = await run_command(lock, lock.ttl, command, {}, leaves_interrupts=True)
            else:
                show(settings, {"key": lock.key, "token": lock.token}, f"{lock.key} {lock.token}")
                with suppress(CancelledError):  # Ctrl-C is the normal end
                    await lock.when_lost()
    except LockLost as error:
        raise Stop(exit_codes.LOST, str(error)) from None
    raise Stop(code)


async def run_command(
    lock: FencedKey,
    ttl: float,
    command: tuple[str, ...],
    variables: dict[str, str],
    leaves_interrupts: bool = False,
) -> int:
    """Run ``command`` to its end, and return its exit code; end it when the lock is lost."""
    variables = {**variables, "URING_LOCK_TOKEN": str(lock.token), "URING_LOCK_KEY": lock.key}
    with guarded(min(GRACE_SECONDS, ttl * ORPHAN_SHARE)) as guard:
        return await _run(lock, command, variables, guard, leaves_interrupts)


async def _run(
    lock: FencedKey,
    command: tuple[str, ...],
    variables: dict[str, str],
    guard: Callable[[int], None],
    leaves_interrupts: bool,
) -> int:
    child: Popen[bytes] | None = None
    if leaves_interrupts:
        _leave_interrupts_to(lambda: child)
    try:
        child = Popen(
            command,
            env={**os.environ, **variables},
            close_fds=False,  # the command may need some, such as those of <(...) in a shell
            preexec_fn=lambda: guard(os.getpid()),  # it never runs without the guard's knowledge
        )
    except OSError as error:
        raise Stop(NOT_EXECUTABLE, f"{command[0]}: {error.strerror}") from None
    processes = ProcessTree(guard)
    processes.add(child.pid)
    lost: Any = lock.when_lost()
    lost.addCallback(lambda _: _end(processes))
    while True:
        try:
            code = await deferToThread(_wait, child, processes)
            processes.close()
            return code
        except CancelledError:  # a signal to us: the lock is kept until the command has ended
            _end(processes)


def _wait(child: Popen[bytes], processes: ProcessTree) -> int:
    """Wait for all processes that have got a signal; return the child's code as a shell does."""
    code = child.wait()
    processes.wait()
    return code if code >= 0 else BY_SIGNAL - code


def _leave_interrupts_to(command: Callable[[], Popen[bytes] | None]) -> None:
    """Ignore Ctrl-C if the terminal sends it to the command as well."""
    from twisted.internet import reactor

    stop: Any = reactor

    def interrupted(number: int) -> None:
        child = command()
        if child is None or not is_from_terminal(number, child.pid):
            stop.sigInt(number)

    def interrupt(number: int, frame: object) -> None:
        # The command may just be starting.  The reactor continues when its process is known.
        stop.callFromThread(interrupted, number)

    if signal.getsignal(signal.SIGINT) != signal.SIG_IGN:  # the command inherits this
        signal.signal(signal.SIGINT, interrupt)


def _end(command: ProcessTree) -> None:
    """Ask the processes of the command to end, and kill those that do not."""
    from twisted.internet import reactor

    clock: Any = reactor
    command.send(signal.SIGTERM)
    clock.callLater(GRACE_SECONDS, command.send, signal.SIGKILL)
