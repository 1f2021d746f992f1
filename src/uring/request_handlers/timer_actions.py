"""Operator actions on timers: trigger, retry or cancel one timer, or retry all failed timers."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Literal, TypeAlias

from attrs import evolve, frozen

from uring.core.auth.permissions import Permission
from uring.core.engine.interface import Engine
from uring.core.engine.requests import ATTEMPTS, write
from uring.core.keyspace.commands import Compare, DeleteRange, Put, Txn
from uring.core.keyspace.records import CLIENT, KeyValue
from uring.core.recipes.timer_history import add_cancellation
from uring.core.recipes.timers import Keys, Record
from uring.errors import Conflict, DiskFull, NotFound, Overloaded
from uring.request_handlers.arguments import Arguments, ChangingTask, Outcome
from uring.request_handlers.timer_reads import StoredTimer, read_timers
from uring.request_handlers.timer_search import (
    PAGE_TIMERS_MAX,
    Cursor,
    NamePart,
    Search,
    find_names,
)
from uring.request_handlers.timer_sets import require_set, set_warning
from uring.utils.batching import batched

NAMES_PER_TXN = 16
"""The number of timers per transaction, low enough that the largest fit in one etcd request."""

Changes: TypeAlias = dict[str, str | None]


class SteerTimer(ChangingTask, frozen=True):
    name: str
    timer: str
    action: Literal["trigger", "retry", "cancel"]
    caller: str
    """Who made the request.  The timer's history records this name as the action's author."""

    async def run(self, engine: Engine) -> Outcome:
        keys = writable(engine, self.name)
        try:
            if self.action != "cancel":
                await _update(engine, keys, [self.timer], partial(self._changes, keys))
            elif not await Cancellation(keys, self.caller).commit(engine, [self.timer]):
                raise self._missing()
        except NotFound:
            await require_set(engine, self.name)
            raise
        return 200, {"name": self.timer}, None

    def _missing(self) -> NotFound:
        return NotFound(f"the set {self.name!r} has no timer {self.timer!r}")

    def _changes(self, keys: Keys, stored: StoredTimer) -> Changes:
        name = self.timer
        old = Record.of(stored.timer)
        now = int(time.time() * 1000)
        if stored.timer is None:
            raise self._missing()
        if old is None:
            raise Conflict(f"this node cannot read the timer {name!r}; set it again, or cancel it")
        if stored.claim is not None:
            raise Conflict(f"an attempt of the timer {name!r} has not finished yet")
        if self.action == "trigger":
            new = old.trigger(now)
        elif (new := old.retry(now)) == old:
            raise Conflict(f"the timer {name!r} has no failed run to retry")
        return {} if new == old else keys.changes(name, old, new)


@frozen
class Cancellation:
    """Cancels timers, even if the disk is full or the timers are being modified concurrently."""

    keys: Keys
    caller: str
    concurrency_key: str | None = None
    """If set, cancel only the timers that have this concurrency key."""

    def applies_to(self, timer: KeyValue) -> bool:
        if self.concurrency_key is None:
            return True
        record = Record.of(timer)
        return record is not None and record.concurrency_key == self.concurrency_key

    async def commit(self, engine: Engine, names: Sequence[str]) -> int:
        """Cancel the named timers, and return how many were cancelled.

        If the disk is full, still cancel the timers, but without recording it in their history.
        """
        try:
            return await self._commit(engine, names, self._changes)
        except DiskFull:
            return await self._commit(engine, names, lambda it: self._changes(evolve(it, keep=0)))

    async def _commit(
        self, engine: Engine, names: Sequence[str], plan: Callable[[StoredTimer], Changes]
    ) -> int:
        try:
            return await _update(engine, self.keys, names, plan)
        except _Contended:
            if len(names) > 1:
                return sum([await self._commit(engine, [name], plan) for name in names])
        # The timer changed during every attempt to cancel it, so delete it unconditionally.  Giving
        # up would leave operators unable to stop a timer that runs continuously.
        (stored,) = await read_timers(engine, self.keys, names)
        if not (changes := plan(stored)):
            return 0
        await write(engine, Txn((), _operations(changes | self.keys.overwrite(stored.name, None))))
        return 1

    def _changes(self, stored: StoredTimer) -> Changes:
        if stored.timer is None or not self.applies_to(stored.timer):
            return {}
        keys = self.keys
        old = Record.of(stored.timer)
        now = int(time.time() * 1000)
        event = add_cancellation(
            keys, stored.name, stored.history, old, self.caller, now, stored.keep
        )
        return keys.changes(stored.name, old, None, stored.claim is not None) | event


class FailedTimers(Arguments, frozen=True):
    prefix: NamePart = ""
    cursor: Cursor = ""


class RetryFailed(ChangingTask, frozen=True):
    """Retry one page of a set's failed timers."""

    name: str
    chosen: FailedTimers

    async def run(self, engine: Engine) -> Outcome:
        keys = writable(engine, self.name)

        def retry(stored: StoredTimer) -> Changes:
            old = Record.of(stored.timer)
            new = old if old is None or stored.claim else old.retry(int(time.time() * 1000))
            return {} if new == old else keys.changes(stored.name, old, new)

        search = Search(self.chosen.prefix, "", "failed", self.chosen.cursor, PAGE_TIMERS_MAX)
        names, cursor = await find_names(engine, keys, search)
        count = 0
        for batch in batched(names, NAMES_PER_TXN):
            count += await _update(engine, keys, batch, retry)
        warning = {} if names else await set_warning(engine, self.name)
        return 200, {"count": count, "cursor": cursor, **warning}, None


class _Contended(Overloaded):
    """Every attempt failed because a timer changed between the read and the transaction."""


def writable(engine: Engine, name: str) -> Keys:
    """Return the set's key layout, or raise Forbidden if the client may not write to the set.

    Checking up front rejects an unauthorized action even if it would have changed nothing.
    """
    keys = Keys(name)
    engine.require(Permission("write", ((_key(keys.prefix), b""),)))
    return keys


async def _update(
    engine: Engine, keys: Keys, names: Sequence[str], plan: Callable[[StoredTimer], Changes]
) -> int:
    """Commit the changes that ``plan`` returns for each timer, retrying on conflicts.

    Return the number of timers that were changed.
    """
    for _ in range(ATTEMPTS):
        planned = [(it, new) for it in await read_timers(engine, keys, names) if (new := plan(it))]
        if not planned:
            return 0
        compares = tuple(each for stored, _ in planned for each in _unchanged(keys, stored))
        operations = tuple(each for _, changes in planned for each in _operations(changes))
        (result,) = await write(engine, Txn(compares, operations))
        if result.succeeded:
            return len(planned)
    raise _Contended("the timers are changing too often; try again later")


def _unchanged(keys: Keys, stored: StoredTimer) -> Iterator[Compare]:
    items = {keys.timer: stored.timer, keys.run: stored.claim, keys.history: stored.history}
    for kind, item in items.items():
        yield Compare(_key(kind + stored.name), "mod", "=", item.mod_revision if item else 0)


def _operations(changes: Changes) -> tuple[Put | DeleteRange, ...]:
    return tuple(
        DeleteRange(_key(key)) if value is None else Put(_key(key), value.encode())
        for key, value in changes.items()
    )


def _key(key: str) -> bytes:
    return CLIENT + key.encode()
