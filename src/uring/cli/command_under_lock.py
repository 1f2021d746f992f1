"""Runs the user's command while a lock, run, partition or item is held.

This serves ``uring lock``, ``elect``, ``cron`` and ``work``.
"""

import os
import shutil
import signal
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from math import inf
from mmap import mmap
from queue import Empty, SimpleQueue
from subprocess import DEVNULL, Popen
from threading import Thread
from typing import TYPE_CHECKING, Any

from uring.cli.child_guard import Guard
from uring.cli.exit_codes import NOT_EXECUTABLE, Stop, code_of_process
from uring.cli.processes import PROCESS_TABLE, Processes, ProcessTree, Sessions
from uring.client.internal import exclusive_until
from uring.client.witness.program import MARGIN, is_from_terminal, seconds
from uring.client.wrappers import core_of
from uring.utils.runtime import threaded

if TYPE_CHECKING:
    from uring.client.leases.fencing import FencedKey
    from uring.client.sync import Assignment, Lock, Partition, Run

type Holder = Lock | Run | Partition | Assignment[Any]
type Output = tuple[int, int] | tuple[None, None]
"""The file descriptors for a command's stdout and stderr; None means inherit."""

GRACE_SECONDS = 10.0
"""How long a command has between SIGTERM and SIGKILL, unless its lock is lost before then."""
ORPHAN_SHARE = 0.25
"""Caps the command's grace period if this process is killed, as a fraction of the lock's TTL.

The next holder has to wait for that long if the command ignores SIGTERM.
"""
_EXITED = -1
_LOST = -2
_SIGNAL_SECONDS = 0.5


class KilledWhilePaused(Stop):
    """The guard has killed the command, but the lease has turned out to be still valid."""


def run_command(
    holder: Holder,
    ttl: float,
    command: Sequence[str],
    variables: Mapping[str, str],
    events: SimpleQueue[int],
    output: Output = (None, None),
) -> int:
    """Run ``command`` in the foreground while ``holder`` is held, and return its exit code.

    As in a shell, the code is 128 plus the signal's number if a signal killed the command.  The
    command is terminated if the lock is lost, or if a signal number is put into ``events``.
    """
    environment = _environment(holder, variables)
    with (
        Guard(min(GRACE_SECONDS, ttl * ORPHAN_SHARE)) as guard,
        closing(ProcessTree(guard.add)) as processes,
    ):
        child = start_guarded(command, environment, guard, stdout=output[0], stderr=output[1])
        return _supervise(child, processes, guard, core_of(holder), ttl, GRACE_SECONDS, events)


class BackgroundCommands:
    """Runs many processes of one command at a time, each in its own session, with one guard."""

    def __init__(self, command: Sequence[str], ttl: float, kill_after: float) -> None:
        self.guard = Guard(min(kill_after, ttl * ORPHAN_SHARE), has_sessions=True)
        self._command = command
        self._ttl = ttl
        self._kill_after = kill_after

    def run(
        self,
        holder: Holder,
        variables: Mapping[str, str],
        output: Output,
        pass_fds: Sequence[int] = (),
    ) -> int:
        """Like :func:`run_command`, but also stop the processes that the command leaves behind."""
        environment = _environment(holder, variables)
        options: dict[str, Any] = {"stdin": DEVNULL, "stdout": output[0], "stderr": output[1]}
        options |= {"close_fds": True, "start_new_session": True}
        if PROCESS_TABLE.is_readable:
            kill_by = _kill_time(holder, self._ttl)
            with self.guard.starting(kill_by) as marker:
                child = _start(self._command, environment, pass_fds=[marker, *pass_fds], **options)
                self.guard.set_deadline(child.pid, kill_by)
        else:
            options["pass_fds"] = pass_fds
            child = start_guarded(self._command, environment, self.guard, **options)
        held = core_of(holder)
        return _supervise(
            child, Sessions(), self.guard, held, self._ttl, self._kill_after, SimpleQueue()
        )


def _environment(holder: Holder, variables: Mapping[str, str]) -> dict[bytes, bytes]:
    """Return the command's environment, in which our variables are UTF-8 in any locale."""
    own = {**variables, "URING_LOCK_TOKEN": str(holder.token), "URING_LOCK_KEY": holder.key}
    for name, value in own.items():
        if "\0" in value:
            raise Stop(NOT_EXECUTABLE, f"{name} would contain NUL, which no variable can hold")
    encoded = {name.encode(): it.encode(errors="surrogateescape") for name, it in own.items()}
    return {**os.environb, **encoded}


def start_guarded(
    command: Sequence[str],
    environment: Mapping[str, str] | Mapping[bytes, bytes],
    guard: Guard,
    ignored: Iterable[int] = (),
    **options: Any,
) -> Popen[bytes]:
    """Start ``command`` with the signals in ``ignored`` ignored, or raise Stop."""

    def prepare() -> None:
        # Register the child with the guard before exec, so that it never runs unguarded.
        child_pid[0] = os.getpid()
        guard.add(child_pid[0])
        for number in ignored:
            signal.signal(number, signal.SIG_IGN)

    child_pid = memoryview(mmap(-1, 8)).cast("q")  # if exec fails, Popen does not tell it
    # The command may need inherited descriptors, such as those from a shell's <(...).
    options.setdefault("close_fds", False)
    guard.revive()
    try:
        return _start(command, environment, preexec_fn=prepare, **options)
    except Stop:
        guard.forget(child_pid[0])  # another process may get that PID
        raise


def _start(command: Sequence[str], environment: Mapping[Any, Any], **options: Any) -> Popen[bytes]:
    try:
        return Popen(command, env=environment, **options)
    except OSError as error:
        reason = error.strerror
        if isinstance(error, FileNotFoundError) and shutil.which(command[0]):
            reason = "its interpreter is missing; check its first line, which must not end in CRLF"
        raise Stop(NOT_EXECUTABLE, f"{command[0]}: {reason}") from None


def _kill_time(holder: Holder | FencedKey, ttl: float) -> float:
    """Return the last moment for SIGKILL, which leaves half of the lease's margin unused."""
    return exclusive_until(holder) + ttl * MARGIN / 2


def _supervise(
    child: Popen[bytes],
    processes: Processes,
    guard: Guard,
    held: FencedKey,
    ttl: float,
    grace: float,
    events: SimpleQueue[int],
) -> int:
    """Wait for ``child``, or stop it when ``held`` is lost.  Return once its processes are gone."""

    deadline = inf
    was_late = False

    def kill_by() -> float:
        nonlocal deadline, was_late
        was_late |= seconds() >= deadline
        deadline = _kill_time(held, ttl)
        guard.set_deadline(child.pid, deadline)  # in case this process is killed, or is late
        return deadline

    def wait_for_exit() -> None:
        child.wait()
        events.put(_EXITED)

    event = _LOST
    processes.add(child.pid)
    try:
        Thread(target=wait_for_exit, daemon=True).start()
        with _on_loss(held, lambda: events.put(_LOST)):
            event = 0
            # If the terminal has sent the same Ctrl-C to the command, let it decide what to do.
            while not event or (event > 0 and is_from_terminal(event, child.pid)):
                kill_by()
                event = _next_event(events, ttl) if held.is_held else _LOST
    finally:
        if event != _EXITED or processes.is_running():
            processes.terminate(grace, kill_by)
        code = child.wait()
        processes.kill()
        guard.forget(child.pid)
    if code == -signal.SIGKILL and held.is_held and (was_late or seconds() >= deadline):
        text = "the command was killed, because uring was paused until its lease could have expired"
        raise KilledWhilePaused(code_of_process(code), text)
    return code_of_process(code)


@contextmanager
def _on_loss(held: FencedKey, function: Callable[[], object]) -> Iterator[None]:
    """Call ``function`` if ``held`` is lost during the block, without a thread that waits."""
    waiters: list[Any] = []

    def begin() -> None:
        waiters.append(held.when_lost())
        waiters[0].add_done_callback(lambda _: function())

    in_loop = threaded.process_loop().call_from_thread
    in_loop(begin)
    try:
        yield
    finally:
        in_loop(lambda: waiters[0].cancel())


def _next_event(events: SimpleQueue[int], ttl: float) -> int:
    """Return the next event, or 0 after a short time.

    Python runs signal handlers only in the main thread, which may be blocked here.  A signal does
    not wake that thread if it arrives just before the wait begins, or is delivered to another
    thread.  Without the timeout, such a signal would not be handled until the next event.
    """
    with suppress(Empty):
        return events.get(timeout=min(_SIGNAL_SECONDS, ttl * MARGIN))
    return 0
