"""The order in which the changes of one connection take effect.

The engine keeps the order of commands that name the same client.  A task makes several requests,
so it begins when the earlier changes have their answers, and later ones wait for its end.

Renewals keep no order in the engine, and do not wait for tasks, which can take seconds.  So a
renewal and a grant or revocation of the same lease wait for each other's answers.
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
    """Commands that begin when all earlier changes have their answers."""
    TASK = auto()


def _leases_of(commands: Sequence[Command]) -> list[tuple[int, bool]]:
    """Return the leases that ``commands`` grant, renew or revoke, and whether they renew them."""
    return [
        (each.id if isinstance(each, Grant) else each.lease, type(each) is KeepAlive)
        for each in map(unwrapped, commands)
        if isinstance(each, (Grant, KeepAlive, Revoke))
    ]


@define(eq=False)
class CommandOrder:
    is_strict: bool = True
    """If false, the engine may reorder the commands that concern different keys."""
    _waiting: deque[tuple[int, _Kind, Callable[[], object]]] = field(factory=deque, init=False)
    """For each change that has not begun, its number, its kind, and the call that begins it."""
    _leases: Counter[tuple[int, bool]] = field(factory=Counter, init=False)
    """The result of :func:`_leases_of` for all commands without an answer."""
    _numbers: Iterator[int] = field(factory=count, init=False)
    _unanswered: dict[int, None] = field(factory=dict, init=False)
    """The numbers of the changes that the engine has got."""
    _in_task: bool = field(default=False, init=False)
    _is_advancing: bool = field(default=False, init=False)

    def submit(self, engine: Engine, commands: Sequence[Command], done: Done) -> None:
        """Pass commands to the engine when it is their turn."""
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
        """Return the result of ``task``, which runs while no other change does."""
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
            _log.failure("a request failed")
            answer([replies.INTERNAL] * len(commands))

    def _advance(self) -> None:
        if self._is_advancing:  # a change may end at once, and so may thousands after it
            return
        self._is_advancing = True
        try:
            while self._waiting and not self._in_task:
                number, kind, begin = self._waiting[0]
                # Later renewals do not count, because there may always be one.
                if kind is not _Kind.COMMANDS and any(each < number for each in self._unanswered):
                    return
                self._waiting.popleft()
                self._in_task = kind is _Kind.TASK
                begin()
        finally:
            self._is_advancing = False
