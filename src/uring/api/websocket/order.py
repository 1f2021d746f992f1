"""The order in which the changes of one connection take effect.

The engine keeps the order of commands that name the same client.  A task makes several requests,
so it begins when the earlier changes have their answers, and later ones wait for its end.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, TypeVar

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from uring.api.schema import replies
from uring.engine.callbacks import Done
from uring.engine.interface import Engine
from uring.keyspace.commands import Command, KeepAlive

T = TypeVar("T")
_log = Logger(namespace="uring.websocket")


@define(eq=False)
class CommandOrder:
    is_strict: bool = True
    """If false, the engine may reorder the commands that concern different keys."""
    _waiting: deque[tuple[bool, Callable[[], object]]] = field(factory=deque, init=False)
    """For each change that has not begun, whether it is a task, and the call that begins it."""
    _unanswered: int = field(default=0, init=False)
    _in_task: bool = field(default=False, init=False)
    _is_advancing: bool = field(default=False, init=False)

    def submit(self, engine: Engine, commands: Sequence[Command], done: Done) -> None:
        """Pass commands to the engine.  Renewals never wait for a task, which can take seconds."""
        must_wait = self._in_task or self._waiting
        if must_wait and not all(type(each) is KeepAlive for each in commands):
            self._waiting.append((False, partial(self._submit, engine, commands, done)))
        else:
            self._submit(engine, commands, done)

    async def run(self, task: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Return the result of ``task``, which runs while no other change does."""
        turn: Deferred[None] = Deferred()
        self._waiting.append((True, partial(turn.callback, None)))
        self._advance()
        await turn
        try:
            return await task()
        finally:
            self._in_task = False
            self._advance()

    def _submit(self, engine: Engine, commands: Sequence[Command], done: Done) -> None:
        def answer(results: Sequence[Any]) -> None:
            self._unanswered -= 1
            try:
                done(results)
            finally:
                if self._waiting:
                    self._advance()

        self._unanswered += 1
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
                is_task, begin = self._waiting[0]
                if is_task and self._unanswered:
                    return
                self._waiting.popleft()
                self._in_task = is_task
                begin()
        finally:
            self._is_advancing = False
