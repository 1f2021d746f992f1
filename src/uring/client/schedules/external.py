"""The keys of schedules whose due times another scheduler computes, such as Celery's.

The processes elect no leader.  Each one tries to claim a run that is due, and a transaction lets
one of them succeed.  So a process that dies or hangs delays only the run that it has claimed.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, NamedTuple

from attrs import evolve

from uring.client.errors import RETRY_SECONDS, InvalidValue, is_transient
from uring.client.results import Item
from uring.client.schedules.presence import Presence
from uring.client.schedules.turns import Turns, digest, encode_offers
from uring.client.schedules.writes import Outcome
from uring.client.transactions import compare, delete_op, put_op
from uring.client.watches.followed_keys import FollowedKeys
from uring.errors import UringError
from uring.recipes.schedules.attempts import INTERRUPTED
from uring.recipes.schedules.keys import (
    LIVE,
    REMOVED,
    RUN,
    STATE,
    WORKER,
    all_keys,
    history_key,
    worker_key,
)
from uring.recipes.schedules.state import Attempt, Offer, State, encode
from uring.recipes.schedules.timetable import Timetable

if TYPE_CHECKING:
    from uring.client.context import Context
    from uring.client.leases import HeldLease

WATCH_SECONDS = 1.0
"""The longest wait for the watch, which only saves requests: transactions compare revisions."""
REMOVED_SECONDS = 3600
"""The time for which a schedule that no process offers can return with its state."""


class Stored(NamedTuple):
    """The keys of a schedule, as the watch has last shown them."""

    item: Item | None
    """The key of the state."""
    claim: int
    """The revision of the key of the run; 0 without one."""

    @property
    def revision(self) -> int:
        return 0 if self.item is None else self.item.revision

    @property
    def state(self) -> State | None:
        return _decode(self.item)


class Claim(NamedTuple):
    """The state with which an attempt has begun, and its revision."""

    state: State
    revision: int


class ExternalSchedules(Presence):
    """The schedules of one process.  All other external ones with the ``prefix`` are removed."""

    _title = "schedules"

    def __init__(self, context: Context, prefix: str, ttl: float) -> None:
        super().__init__(context, ttl, None)
        self._prefix = prefix
        self._offers: dict[str, Offer] = {}
        self._turns = Turns()
        self._keys: dict[str, Item] = {}
        self._revision = 0
        self._have_offers_changed = False

    async def offer(self, timetables: Mapping[str, Timetable]) -> None:
        """Tell the other processes which schedules this one has, until :meth:`close`."""
        offers, now = {}, self.clock.now_ms()
        for name, timetable in timetables.items():
            new, old = Offer(digest(repr(timetable)), now), self._offers.get(name)
            offers[name] = old if old is not None and old.digest == new.digest else new
        self._offers = offers
        self._publish_soon()
        if not self._tasks:
            self._open(self._follow(), self._remove_unoffered())
        await self._changed.until(lambda: self.key in self._keys or self.error, WATCH_SECONDS)

    async def close(self) -> None:
        await self._leave()

    async def own(self) -> list[str]:
        """Return the schedules for which this process has the newest timetable.

        There are none while the cluster cannot be reached, or while the clock by which the other
        scheduler computes due times is wrong.  Raises the errors that will not pass.
        """
        if self.error is not None:
            raise self.error
        self.clock.now_ms()  # reports a jump of the clock
        if self.clock.is_wrong:
            return []
        key = self.key
        orders = ((name, self._turns.order(name, key)) for name in self._offers)
        return [name for name, it in orders if it and it.newest == self._offers[name].digest]

    def stored(self, name: str) -> Stored:
        """Return the keys of a schedule.  Any thread can call this."""
        item, claim = self._keys.get(STATE + name), self._keys.get(RUN + name)
        return Stored(item, 0 if claim is None else claim.revision)

    # -- changes, which have no effect if another process was faster -----------------------------

    async def create(self, name: str, stored: Stored, state: State) -> None:
        """Store ``state``, or the one that the schedule had if it was removed a short time ago."""
        with _transient_errors_ignored():
            former = _decode(await self.calls.get(REMOVED + name, detail=True))
            changes = [put_op(STATE + name, encode(former or state)), delete_op(REMOVED + name)]
            await self._write(name, [_is_at(name, stored.revision)], changes)

    async def change(self, name: str, stored: Stored, state: State) -> None:
        put = put_op(STATE + name, encode(state))
        await self._write(name, [_is_at(name, stored.revision)], [put])

    async def claim(self, name: str, stored: Stored, state: State, new: Attempt) -> Claim | None:
        """Store ``state`` with the attempt ``new``; return None if that must not begin."""
        if self.lease is None:
            return None
        key, mark = RUN + name, os.urandom(8).hex()
        begun = evolve(state, current=new, count=state.count + 1)
        changes = [put_op(STATE + name, encode(begun)), put_op(key, mark, self.lease.id)]
        if state.current is not None and state.current.ended is None:
            interrupted = encode(evolve(state.current, error=INTERRUPTED))
            changes.append(put_op(history_key(name, state.count), interrupted))
        is_same = [_is_at(name, stored.revision), compare(key, "revision", stored.claim)]
        done = await self._write(name, is_same, changes, self.lease)
        # An earlier request, whose answer was lost, may have stored the claim.
        found = done.found.get(key)
        revision = found.revision if found is not None and found.value == mark else done.revision
        return Claim(begun, revision) if revision else None

    async def record(self, name: str, claim: Claim, ended: Attempt, is_retried: bool) -> None:
        """End the attempt, unless another one has begun.  A run that is retried stays open."""
        state, revision = claim
        changes = [delete_op(RUN + name), put_op(history_key(name, state.count), encode(ended))]
        while (state.count, state.current) == (claim.state.count, claim.state.current):
            put = put_op(STATE + name, encode(state.end(ended, is_retried)))
            done = await self._write(name, [_is_at(name, revision)], [put, *changes])
            found = done.found.get(STATE + name)  # it was paused meanwhile, for example
            if found is None or (changed := _decode(found)) is None:
                return
            state, revision = changed, found.revision

    async def _write(
        self,
        name: str,
        comparisons: list[dict[str, Any]],
        changes: list[dict[str, Any]],
        lease: HeldLease | None = None,
    ) -> Outcome:
        """Make a transaction, and wait until the watch shows it, or the one that was faster."""
        done = await self.insist(name, comparisons, changes, lambda: False, lease)
        if done is None:
            return Outcome(0, {})
        await self._changed.until(
            lambda: not Outcome(0, self._keys).holds(comparisons), WATCH_SECONDS
        )
        return done

    # -- schedules that no process has any more --------------------------------------------------

    async def _remove_unoffered(self) -> None:
        while True:
            await self._changed.until(lambda: self._have_offers_changed)
            self._have_offers_changed = False
            with _transient_errors_ignored():
                for key in [each for each in self._keys if each.startswith(STATE + self._prefix)]:
                    await self._remove_if_unoffered(key.removeprefix(STATE))
                continue
            self._have_offers_changed = True
            await self._runtime.sleep(RETRY_SECONDS)

    async def _remove_if_unoffered(self, name: str) -> None:
        if name in self._offers or self._turns.is_offered_by_others(name, self.key):
            return
        stored = self.stored(name)
        if (state := stored.state) is None or not state.external:
            return
        # The only process that has the schedule may just be restarting, as during a deployment.
        lease = await self.calls.grant(REMOVED_SECONDS)
        changes = [*map(delete_op, all_keys(name)), put_op(REMOVED + name, encode(state), lease)]
        done = await self.calls.txn([_is_at(name, stored.revision)], changes)
        if not done.succeeded:
            await self.calls.revoke(lease)

    # -- the watch and the lease -----------------------------------------------------------------

    async def _follow(self) -> None:
        async with FollowedKeys(self._context, LIVE) as changes:
            async for self._keys, changed in changes:
                self._revision = changes.revision
                for key in changed:
                    if key.startswith(WORKER):
                        self._turns.read(key, self._keys.get(key))
                        self._have_offers_changed = True
                self._joined()
                self._changed.notify()

    def _key_of(self, lease: int) -> str:
        return worker_key(lease)

    def _value(self) -> str:
        return encode_offers(self._offers, self.clock)

    def _joined(self) -> None:
        self._check_key(self._keys, self._revision)

    def _lease_lost(self) -> None:
        """A run cannot be stopped; another process repeats it."""

    def _closed(self) -> None:
        self._changed.notify()


def _is_at(name: str, revision: int) -> dict[str, Any]:
    return compare(STATE + name, "revision", revision)


def _decode(item: Item | None) -> State | None:
    try:
        return None if item is None else State.decode(item.value)
    except InvalidValue:  # somebody has stored something else
        return None


@contextmanager
def _transient_errors_ignored() -> Iterator[None]:
    try:
        yield
    except UringError as error:
        if not is_transient(error):
            raise
