"""Ensures that a connection's writes take effect in the order they were sent.

The engine already preserves the order of commands from the same client.  Two cases need extra
handling:

- A task is a request that makes several engine calls.  It starts only after all earlier writes have
  completed, and later writes wait until it has finished.
- Lease renewals are not ordered by the engine, and must not wait for tasks, which can take seconds.
  A renewal waits only for earlier grants and revocations of the same lease, and those commands
  likewise wait for earlier renewals.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Coroutine, Iterator, Sequence
from enum import Enum, auto
from functools import partial
from itertools import count
from typing import Any, TypeVar

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from uring.core.engine.callbacks import Done
from uring.core.engine.interface import Engine
from uring.core.keyspace.commands import Command, Grant, KeepAlive, Revoke, unwrapped
from uring.request_handlers import replies

T = TypeVar("T")
_log = Logger(namespace="uring.websocket")


class _Kind(Enum):
    COMMANDS = auto()
    BARRIER = auto()
    """Commands that may start only after all earlier writes have completed."""
    TASK = auto()


def _leases_of(commands: Sequence[Command]) -> list[tuple[int, bool]]:
    """Return (lease ID, is_renewal) for each grant, renewal or revocation in ``commands``."""
    return [
        (each.id if isinstance(each, Grant) else each.lease, type(each) is KeepAlive)
        for each in map(unwrapped, commands)
        if isinstance(each, (Grant, KeepAlive, Revoke))
    ]


@define(eq=False)
class CommandOrder:
    is_strict: bool = True
    """If false, the engine may reorder commands that affect different keys."""
    _waiting: deque[tuple[int, _Kind, Callable[[], object]]] = field(factory=deque, init=False)
    """The writes that have not started yet, as (sequence number, kind, function that starts it)."""
    _leases: Counter[tuple[int, bool]] = field(factory=Counter, init=False)
    """Counts the pending lease commands by (lease ID, is_renewal)."""
    _numbers: Iterator[int] = field(factory=count, init=False)
    _unanswered: dict[int, None] = field(factory=dict, init=False)
    """The sequence numbers of the writes that are in flight in the engine."""
    _in_task: bool = field(default=False, init=False)
    _is_advancing: bool = field(default=False, init=False)

    def submit(self, engine: Engine, commands: Sequence[Command], done: Done) -> None:
        """Pass ``commands`` to the engine as soon as the ordering rules allow."""
        number = next(self._numbers)
        leases = _leases_of(commands)
        is_barrier = False
        for lease, is_renewal in leases:
            is_barrier = is_barrier or (lease, not is_renewal) in self._leases
            self._leases[lease, is_renewal] += 1
        must_wait = self._in_task or self._waiting
        if is_barrier or (must_wait and not all(type(each) is KeepAlive for each in commands)):
            begin = partial(self._submit, engine, commands, done, number, leases)
            self._waiting.append((number, _Kind.BARRIER if is_barrier else _Kind.COMMANDS, begin))
            self._advance()
        else:
            self._submit(engine, commands, done, number, leases)

    async def run(self, task: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run ``task`` after all earlier writes, holding back later ones until it finishes."""
        turn: Deferred[None] = Deferred()
        self._waiting.append((next(self._numbers), _Kind.TASK, partial(turn.callback, None)))
        self._advance()
        await turn
        try:
            return await task()
        finally:
            self._in_task = False
            self._advance()

    def _submit(
        self,
        engine: Engine,
        commands: Sequence[Command],
        done: Done,
        number: int,
        leases: Sequence[tuple[int, bool]],
    ) -> None:
        def answer(results: Sequence[Any]) -> None:
            del self._unanswered[number]
            for each in leases:
                if others := self._leases.pop(each) - 1:
                    self._leases[each] = others
            try:
                done(results)
            finally:
                if self._waiting:
                    self._advance()

        self._unanswered[number] = None
        try:
            engine.submit(commands, answer, None, self if self.is_strict else None)
        except Exception:
            _log.failure("unexpected error while passing a request to the engine")
            answer([replies.INTERNAL] * len(commands))

    def _advance(self) -> None:
        # A write can complete synchronously and call this method again.  Return in that case and
        # let the outer loop continue, or thousands of queued writes would overflow the stack.
        if self._is_advancing:
            return
        self._is_advancing = True
        try:
            while self._waiting and not self._in_task:
                number, kind, begin = self._waiting[0]
                # Wait only for in-flight writes that are older than this one.  Newer lease renewals
                # can be in flight too, because they bypass this queue.  Waiting for them as well
                # could block the queue forever.
                if kind is not _Kind.COMMANDS and any(each < number for each in self._unanswered):
                    return
                self._waiting.popleft()
                self._in_task = kind is _Kind.TASK
                begin()
        finally:
            self._is_advancing = False
