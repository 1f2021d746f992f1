"""The lease, the watch and the offers that the schedules of a client share."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Protocol

from uring.client.results import Item
from uring.client.schedules.presence import Presence
from uring.client.schedules.turns import Order, Turns, encode_offers
from uring.client.watches.followed_keys import FollowedKeys
from uring.recipes.schedules.keys import LIVE, RUN, WORKER, worker_key
from uring.recipes.schedules.state import Offer

if TYPE_CHECKING:
    from uring.client.context import Context

SLICE = 50
"""The number of schedules that are looked at without a break, in which the lease is renewed."""


class Participant(Protocol):
    name: str
    _offer: Offer
    _order: Order | None
    """The order by which it has planned its wait."""

    def _wake(self) -> None:
        """Look at the keys again."""

    def _check_run(self) -> None:
        """Notice whether the present run is lost."""


class Scheduler(Presence):
    """Runs from :meth:`add` of the first schedule to :meth:`remove` of the last one."""

    _title = "schedules"

    def __init__(self, context: Context, ttl: float, silent_for: float | None) -> None:
        super().__init__(context, ttl, silent_for)
        self.keys: dict[str, Item] = {}
        self.revision = 0
        """The revision of ``keys``."""
        self._kind = ttl, silent_for
        self._participants: dict[str, dict[Participant, bool]] = {}
        """By name, each with whether it offers to run."""
        self._turns = Turns()
        self._have_offers_changed = False

    @classmethod
    def shared(cls, context: Context, ttl: float, silent_for: float | None) -> Scheduler:
        """Return the scheduler of a client for leases of this kind."""
        schedulers = context.state.shared(Scheduler)
        if (ttl, silent_for) not in schedulers:
            schedulers[ttl, silent_for] = cls(context, ttl, silent_for)
        return schedulers[ttl, silent_for]

    # -- schedules -------------------------------------------------------------------------------

    def add(self, participant: Participant) -> None:
        self._participants.setdefault(participant.name, {})[participant] = True
        self._publish_soon()
        if not self._tasks:
            self._open(self._follow(), self._reorder())

    @property
    def count(self) -> int:
        """The number of schedules."""
        return len(self._participants)

    def offer(self, participant: Participant, is_offered: bool) -> None:
        """Say whether this process wants the next runs of a schedule."""
        named = self._participants.get(participant.name, {})
        if named.get(participant, is_offered) != is_offered:
            named[participant] = is_offered
            self._publish_soon()

    async def remove(self, participant: Participant) -> None:
        self.offer(participant, False)
        del self._participants[participant.name][participant]
        if not self._participants[participant.name]:
            del self._participants[participant.name]
        if not self._participants:
            await self._leave()

    def _closed(self) -> None:
        if self._state.shared(Scheduler).get(self._kind) is self:
            del self._state.shared(Scheduler)[self._kind]
        for each in self._all():
            each._wake()

    def _all(self) -> list[Participant]:
        return [each for named in self._participants.values() for each in named]

    # -- the order of the processes --------------------------------------------------------------

    def order(self, name: str) -> Order | None:
        """Return the order of the processes of a schedule; None until this one is among them."""
        return self._turns.order(name, self.key)

    def is_needed(self, name: str) -> bool:
        """Tell whether this process can run a schedule that no other one offers to run."""
        return self.key in self.keys and not self._turns.is_offered_by_others(name, self.key)

    def wait_for_turn(self, rank: int, late_ms: int) -> float:
        """Return 0 if this process should act on a schedule now, or else the seconds to wait."""
        return self._turns.wait(rank, late_ms / 1000, self._runtime.seconds())

    async def _reorder(self) -> None:
        """Wake the schedules whose turn has come closer by a change of the offers."""
        runtime = self._runtime
        while True:
            await self._changed.until(lambda: self._have_offers_changed)
            self._have_offers_changed, began = False, runtime.seconds()
            for count, each in enumerate(self._all(), 1):
                order = self.order(each.name)
                if order is None or order.is_more_urgent(each._order):
                    each._wake()
                if count % SLICE == 0:
                    await runtime.sleep(0)
            # Processes often start or stop together, and this must not take all the time.
            await runtime.sleep(runtime.seconds() - began)

    # -- the watch -------------------------------------------------------------------------------

    async def _follow(self) -> None:
        async with FollowedKeys(self._context, LIVE) as changes:
            async for self.keys, changed in changes:
                self.revision = changes.revision
                self._apply(changed)

    def _apply(self, changed: Iterable[str]) -> None:
        names = dict[str, None]()
        for key in changed:
            if key.startswith(WORKER):
                self._turns.read(key, self.keys.get(key))
                self._have_offers_changed = True
            else:
                names[key.removeprefix(LIVE).partition("/")[2]] = None
        self._check_key(self.keys, self.revision)
        for name in names:
            for each in list(self._participants.get(name, ())):
                each._check_run()
                if RUN + name not in self.keys:
                    each._wake()
        if self._have_offers_changed:
            self._changed.notify()

    # -- the lease -------------------------------------------------------------------------------

    def _key_of(self, lease: int) -> str:
        return worker_key(lease)

    def _value(self) -> str:
        return encode_offers(
            {
                name: each._offer
                for name, named in self._participants.items()
                for each, is_offered in named.items()
                if is_offered
            },
            self.clock,
        )

    def _joined(self) -> None:
        self._check_key(self.keys, self.revision)

    def _lease_lost(self) -> None:
        for each in self._all():
            each._order = None
            each._check_run()
