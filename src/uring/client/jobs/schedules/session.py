"""The session, including its lease and watch, that all of a client's schedules share."""

from collections.abc import Awaitable, Iterable
from typing import Protocol

import msgspec

from uring.client.context import Context, process_name
from uring.client.errors import InvalidValue
from uring.client.jobs.schedules.claim_order import Order, Ranking
from uring.client.jobs.schedules.writer import Writer
from uring.client.jobs.session import JobSession
from uring.client.watches.followed_keys import FollowedKeys
from uring.core.recipes.jobs.schedules.keys import LIVE, RUN, WORKER
from uring.core.recipes.jobs.schedules.state import Offer, WorkerInfo, encode

SLICE = 50
"""How many schedules to process before yielding to the event loop, so that leases get renewed."""
OFFER_BYTES = 30
"""The size of an offer, besides its schedule's name."""
OFFERS_BYTES_MAX = 1535 << 10
"""A session stores all its offers in one value of up to 1.5 MiB, with its process's name."""


def offer_bytes(name: str) -> int:
    return len(msgspec.json.encode(name)) - 2 + OFFER_BYTES


def check_offers(size: int) -> None:
    if size > OFFERS_BYTES_MAX:
        raise InvalidValue(
            f"the names of a client's schedules can have at most {OFFERS_BYTES_MAX} bytes, with "
            f"{OFFER_BYTES} more for each; use recurring timers for this many jobs"
        )


class Participant(Protocol):
    name: str
    _offer: Offer
    _order: Order | None
    """The claim order from which the schedule computed its current wait."""

    def _wake(self) -> None:
        """Make the schedule's runner check the stored keys again."""

    def _check_run(self) -> None:
        """Interrupt the current run if its claim or its lease has been lost."""


class ScheduleSession(JobSession):
    """Publishes which schedules this process offers to run, and watches other processes' offers."""

    def __init__(self, context: Context, ttl: float, silent_for: float | None) -> None:
        super().__init__(context, WORKER, ttl, silent_for)
        self.writer = Writer(self)
        self.ranking = Ranking()
        self._have_offers_changed = False

    def open(self, *tasks: Awaitable[None]) -> None:
        if not self._tasks:
            super().open(self._follow(FollowedKeys(self._context, LIVE)), self._react_to_offers())

    def order(self, name: str) -> Order | None:
        """Return this process's position for a schedule, or None until its offer is visible."""
        return self.ranking.order(name, self.key)

    def _offers(self) -> dict[str, Offer]:
        raise NotImplementedError

    async def _on_offers(self) -> None:
        """Called after the offers of any process have changed."""
        raise NotImplementedError

    def _value(self) -> str:
        offers = self._offers()
        for each in offers.values() if self.clock.ahead else ():
            # Correct an offer that was timestamped by a clock running ahead.  Otherwise, its
            # timetable would always count as the newest.
            each.since = min(each.since, self.clock.now_ms())
        return encode(WorkerInfo(process_name(), offers, self.clock.ahead))

    def _on_keys(self, changed: Iterable[str]) -> None:
        for key in changed:
            if key.startswith(WORKER):
                self.ranking.read(key, self.keys.get(key))
                self._have_offers_changed = True

    def _on_closed(self) -> None:
        super()._on_closed()
        self.writer.close()

    async def _react_to_offers(self) -> None:
        while True:
            await self._changed.until(lambda: self._have_offers_changed)
            self._have_offers_changed = False
            await self._on_offers()


class ScheduleWorker(ScheduleSession):
    """The session that a client's schedules share.  It stays open while any schedule uses it."""

    def __init__(self, context: Context, ttl: float, silent_for: float | None) -> None:
        super().__init__(context, ttl, silent_for)
        self._kind = ttl, silent_for
        self._participants: dict[str, dict[Participant, bool]] = {}
        """For each schedule name, maps its local runners to whether they offer to run it."""
        self._offers_bytes = 0

    @classmethod
    def shared(cls, context: Context, ttl: float, silent_for: float | None) -> ScheduleWorker:
        """Return the client's worker for this ``ttl`` and ``silent_for``, creating it if needed."""
        workers = context.state.shared(ScheduleWorker)
        if (ttl, silent_for) not in workers:
            workers[ttl, silent_for] = cls(context, ttl, silent_for)
        return workers[ttl, silent_for]

    # -- schedules -------------------------------------------------------------------------------

    def check_room(self, name: str) -> None:
        """Refuse a schedule that would keep this process from publishing all the others."""
        if name not in self._participants:
            check_offers(self._offers_bytes + offer_bytes(name))

    def add(self, participant: Participant) -> None:
        if participant.name not in self._participants:
            self._offers_bytes += offer_bytes(participant.name)
        self._participants.setdefault(participant.name, {})[participant] = True
        self.publish_soon()
        self.open()

    @property
    def count(self) -> int:
        return len(self._participants)

    def offer(self, participant: Participant, is_offered: bool) -> None:
        """Set whether this process offers to execute a schedule's upcoming runs."""
        named = self._participants.get(participant.name, {})
        if named.get(participant, is_offered) != is_offered:
            named[participant] = is_offered
            self.publish_soon()

    async def remove(self, participant: Participant) -> None:
        self.offer(participant, False)
        del self._participants[participant.name][participant]
        if not self._participants[participant.name]:
            del self._participants[participant.name]
            self._offers_bytes -= offer_bytes(participant.name)
        if not self._participants:
            await self.close()

    def is_needed(self, name: str) -> bool:
        """Return whether this process is registered, and no other process can run the schedule."""
        return self.key in self.keys and not self.ranking.is_offered_by_others(name, self.key)

    def _all(self) -> list[Participant]:
        return [each for named in self._participants.values() for each in named]

    # -- the session -----------------------------------------------------------------------------

    def _offers(self) -> dict[str, Offer]:
        return {
            name: each._offer
            for name, named in self._participants.items()
            for each, is_offered in named.items()
            if is_offered
        }

    async def _on_offers(self) -> None:
        """Wake each schedule that may have to act sooner, now that the claim order has changed."""
        runtime = self.runtime
        began = self.runtime.seconds()
        for count, each in enumerate(self._all(), 1):
            order = self.order(each.name)
            if order is None or order.is_more_urgent(each._order):
                each._wake()
            if count % SLICE == 0:
                await runtime.sleep(0)
        # Sleep for as long as this pass took.  Many processes often start or stop together, and
        # reacting to each change would otherwise monopolize the event loop.
        await runtime.sleep(runtime.seconds() - began)

    def _on_keys(self, changed: Iterable[str]) -> None:
        super()._on_keys(changed)
        of_schedules = (key.removeprefix(LIVE) for key in changed if not key.startswith(WORKER))
        for name in dict.fromkeys(key.partition("/")[2] for key in of_schedules):
            for each in list(self._participants.get(name, ())):
                each._check_run()
                if RUN + name not in self.keys:
                    each._wake()

    def _on_lease_lost(self) -> None:
        for each in self._all():
            each._order = None
            each._check_run()

    def _on_closed(self) -> None:
        super()._on_closed()
        if self._state.shared(ScheduleWorker).get(self._kind) is self:
            del self._state.shared(ScheduleWorker)[self._kind]
        for each in self._all():
            each._wake()
