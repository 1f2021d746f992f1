"""Ensures that a connection's commands take effect in the order they were sent.

The engine already preserves the order of one client's writes.  Two cases need extra handling:

- A task is a request that makes several engine calls.  One that writes starts only after all
  earlier writes have completed, and later writes wait until it has finished.
- Reads and lease renewals are not ordered by the engine, and must not wait for unrelated writes,
  because tasks can take seconds.  They take turns with only the writes of the same *subject*: a
  key, a lease, or the rings.  A renewal counts as a read of its lease.
"""

from collections import deque
from collections.abc import Callable, Coroutine, Hashable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from uring.core.engine.callbacks import Done
from uring.core.engine.interface import Engine
from uring.core.keyspace.commands import (
    Command,
    DeleteRange,
    Grant,
    KeepAlive,
    Put,
    Query,
    Range,
    Revoke,
    Txn,
    unwrapped,
)
from uring.request_handlers.encoding import replies
from uring.request_handlers.websocket.turns import Turn, Turns

RINGS = "rings"
"""The subject of all MRing commands.  A key's subject is its name, and a lease's is its ID."""

_log = Logger(namespace="uring.websocket")


@define(eq=False)
class CommandOrder:
    is_strict: bool = True
    """If false, the engine may reorder commands that affect different keys."""
    orders_reads: bool = True
    """If false, a read can overtake a write of the same key or ring, or be overtaken by it."""
    _turns: Turns = field(factory=Turns, init=False)
    _early_reads: dict[Done, Sequence[Query]] = field(factory=dict, init=False)
    """The unanswered reads that have met no write, by callback.  Turns would slow them by a sixth,
    so they get theirs only when a write arrives."""
    _late_turns: dict[Done, Turn] = field(factory=dict, init=False)
    _writes: deque[tuple[Turn, bool, Callable[[], object]]] = field(factory=deque, init=False)
    """The writes that have not started yet, as (turn, is_task, function that starts it)."""
    _reads: deque[Callable[[], object]] = field(factory=deque, init=False)
    """The functions that start the reads whose turn has come."""
    _unanswered: int = field(default=0, init=False)
    """The number of write requests that are in flight in the engine."""
    _in_task: bool = field(default=False, init=False)
    _is_advancing: bool = field(default=False, init=False)

    @property
    def has_waiting_writes(self) -> bool:
        return bool(self._writes)

    def must_wait(self, queries: Sequence[Query]) -> bool:
        """Return whether any of ``queries`` would have to wait for a write."""
        if not (self._unanswered or self._writes):
            return False
        return self.orders_reads and self._turns.would_block_read(_read_by(queries))

    def query(self, queries: Sequence[Query], ask: Callable[[Done], None], done: Done) -> None:
        """Call ``ask``, which runs ``queries``, once earlier writes of their keys are complete.

        Each call needs a ``done`` of its own.
        """
        if not self.orders_reads:
            ask(done)
        elif self._unanswered or self._writes:
            self._read(_read_by(queries), ask, done)
        else:
            self._early_reads[done] = queries
            ask(partial(self._finish_early_read, done))

    def _finish_early_read(self, done: Done, results: Sequence[Any]) -> None:
        if self._early_reads.pop(done, None) is None:
            self._finish(self._late_turns.pop(done), done, results)
        else:
            done(results)

    def submit(self, engine: Engine, commands: Sequence[Command], done: Done) -> None:
        """Pass ``commands`` to the engine as soon as the ordering rules allow."""
        ask = partial(self._submit, engine, commands)
        if type(commands[0]) is KeepAlive:  # a request has either only renewals, or none
            self._read(_renewed_by(commands), ask, done)
            return
        while self._early_reads:
            read, queries = self._early_reads.popitem()
            self._late_turns[read] = self._turns.enter(_read_by(queries), is_read=True)
        turn = self._turns.enter(self._written_by(commands), is_read=False)

        def answer(results: Sequence[Any]) -> None:
            self._unanswered -= 1
            self._finish(turn, done, results)

        def start() -> None:
            self._unanswered += 1
            ask(answer)

        if self._in_task or self._writes or turn.blockers:
            self._writes.append((turn, False, start))
        else:
            start()

    async def run[T](
        self, task: Callable[[], Coroutine[Any, Any, T]], subject: Hashable | None, is_read: bool
    ) -> T:
        """Run ``task`` in its turn.  Unless it only reads, later writes wait until it finishes."""
        subjects = (subject,) if self.orders_reads and subject is not None else ()
        turn = self._turns.enter(subjects, is_read)
        started: Deferred[None] = Deferred()
        if not is_read:
            self._writes.append((turn, True, partial(started.callback, None)))
            self._advance()
            await started
        elif turn.blockers:
            turn.start = partial(started.callback, None)
            await started
        try:
            return await task()
        finally:
            if not is_read:
                self._in_task = False
            self._leave(turn)

    def _written_by(self, commands: Sequence[Any]) -> Iterator[Hashable]:
        for command in map(unwrapped, commands):
            if isinstance(command, (Put, DeleteRange)) and self.orders_reads:
                yield command.key
            elif isinstance(command, Txn) and self.orders_reads:
                yield from self._written_by((*command.then, *command.otherwise))
            elif isinstance(command, Grant):
                yield command.id
            elif isinstance(command, Revoke):
                yield command.lease

    def _read(self, subjects: Iterable[Hashable], ask: Callable[[Done], None], done: Done) -> None:
        turn = self._turns.enter(subjects, is_read=True)
        answer = partial(self._finish, turn, done)
        if turn.blockers:
            turn.start = partial(ask, answer)
        else:
            ask(answer)

    def _submit(self, engine: Engine, commands: Sequence[Command], done: Done) -> None:
        try:
            engine.submit(commands, done, None, self if self.is_strict else None)
        except Exception:
            _log.failure("unexpected error while passing a request to the engine")
            done([replies.INTERNAL] * len(commands))

    def _finish(self, turn: Turn, done: Done, results: Sequence[Any]) -> None:
        try:
            done(results)
        finally:
            self._leave(turn)

    def _leave(self, turn: Turn) -> None:
        for unblocked in self._turns.leave(turn):
            if unblocked.start is not None:
                self._reads.append(unblocked.start)
        if self._reads or self._writes:
            self._advance()

    def _advance(self) -> None:
        # A request can complete synchronously and call this method again.  Return in that case and
        # let the outer loop continue, or thousands of queued requests would overflow the stack.
        if self._is_advancing:
            return
        self._is_advancing = True
        try:
            while self._reads or self._can_start_write():
                if self._reads:
                    start = self._reads.popleft()
                else:
                    _, self._in_task, start = self._writes.popleft()
                start()
        finally:
            self._is_advancing = False

    def _can_start_write(self) -> bool:
        if self._in_task or not self._writes:
            return False
        turn, is_task, _ = self._writes[0]
        return not turn.blockers and not (is_task and self._unanswered)


def _read_by(queries: Sequence[Query]) -> Iterator[Hashable]:
    """Return the keys that ``queries`` read individually."""
    return (each.key for each in queries if type(each) is Range and not each.end)


def _renewed_by(renewals: Sequence[Any]) -> Iterator[Hashable]:
    return (each.lease for each in renewals)
