"""The lease, the watch and the offers that all schedules of a client share."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Protocol

from uring.client.errors import RETRY_SECONDS, is_transient
from uring.client.leases import HeldLease
from uring.client.locks.lock import RELEASE_SECONDS
from uring.client.results import Item
from uring.client.schedules.turns import Order, Turns, encode_offers
from uring.client.schedules.writes import Writer
from uring.client.transactions import put_op
from uring.client.watches.followed_keys import FollowedKeys
from uring.errors import Conflict, UringError
from uring.recipes.schedules.keys import LIVE, RUN, STATE, WORKER, worker_key
from uring.recipes.schedules.state import Offer
from uring.runtime.base import Condition, Task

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


class Scheduler:
    """Runs from :meth:`add` of the first schedule to :meth:`remove` of the last one."""

    def __init__(self, context: Context, ttl: float) -> None:
        self.calls = context.lease_calls(ttl)
        self.writer = Writer(self.calls, context.runtime)
        self.keys: dict[str, Item] = {}
        self.revision = 0
        """The revision of ``keys``."""
        self.lease: HeldLease | None = None
        self.error: BaseException | None = None
        """Why no schedule can continue."""
        self._context, self._runtime, self._ttl = context, context.runtime, ttl
        self._state = context.state
        self._participants: dict[str, dict[Participant, bool]] = {}
        """By name, each with whether it still offers to run."""
        self._turns = Turns()
        self._joined_at = 0
        self._have_offers_changed = False
        self._is_published = False
        self._changed = Condition(self._runtime)
        self._tasks: list[Task[None]] = []

    # -- schedules -------------------------------------------------------------------------------

    def add(self, participant: Participant) -> None:
        self._participants.setdefault(participant.name, {})[participant] = True
        self._publish_soon()
        if not self._tasks:
            self._state.resources[self] = None
            for work in (self._follow(), self._stay_joined(), self._reorder()):
                self._tasks.append(self._runtime.start(work, self._check_tasks))
            self._check_tasks()

    def withdraw(self, participant: Participant) -> None:
        """Let other processes start the next runs."""
        if self._participants.get(participant.name, {}).get(participant):
            self._participants[participant.name][participant] = False
            self._publish_soon()

    async def remove(self, participant: Participant) -> None:
        self.withdraw(participant)
        del self._participants[participant.name][participant]
        if not self._participants[participant.name]:
            del self._participants[participant.name]
        if not self._participants:
            lease = self.lease
            await self._abandon()
            if lease is not None:
                with suppress(UringError, TimeoutError):  # then it is revoked later
                    await self._runtime.timeout(min(self._ttl, RELEASE_SECONDS), lease.end())

    async def _abandon(self) -> None:
        """Stop renewing the lease, but leave it to the jobs that have not ended yet."""
        self._close(self._runtime.Cancelled())

    def _close(self, error: BaseException) -> None:
        if self.error is not None:
            return
        self.error = error
        if self._state.shared(Scheduler).get(self._ttl) is self:
            del self._state.shared(Scheduler)[self._ttl]
        self._lose_lease("the client was closed")
        for task in self._tasks:
            task.cancel()
        self.writer.close()
        for each in self._all():
            each._wake()

    def _check_tasks(self) -> None:
        for task in self._tasks:
            if task.is_done:
                self._close(task.error or self._runtime.Cancelled())

    def _all(self) -> list[Participant]:
        return [each for named in self._participants.values() for each in named]

    @property
    def count(self) -> int:
        """The number of schedules."""
        return len(self._participants)

    # -- the order of the processes --------------------------------------------------------------

    def order(self, name: str) -> Order | None:
        """Return the order of the processes of a schedule; None until this one is among them."""
        return self._turns.order(name, self.key)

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
                if order is not None and order.is_more_urgent(each._order):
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
                names[key.removeprefix(STATE if key.startswith(STATE) else RUN)] = None
        self._check_key()
        for name in names:
            for each in list(self._participants.get(name, ())):
                each._check_run()
                if RUN + name not in self.keys:
                    each._wake()
        if self._have_offers_changed:
            self._changed.notify()

    # -- the lease -------------------------------------------------------------------------------

    @property
    def key(self) -> str:
        """The key with the offers of this client; empty while it has no lease."""
        return "" if self.lease is None else worker_key(self.lease.id)

    async def _stay_joined(self) -> None:
        has_failed = False
        while True:
            await self._changed.until(lambda: not self._is_published)
            try:
                await self._publish()
                has_failed = False
            except UringError as error:
                if not is_transient(error):
                    raise
                self._is_published = False
                if not has_failed:
                    self._runtime.log.warn("schedules wait for the cluster: {error}", error=error)
                has_failed = True
            # Further schedules that start meanwhile are then stored together.
            await self._runtime.sleep(RETRY_SECONDS)

    async def _publish(self) -> None:
        lease = self.lease
        if lease is None:
            witness = self._context.witness
            lease = HeldLease(self.calls, self._runtime, self._ttl, self._lose_lease, witness)
            await lease.begin()
            self.lease = lease
        self._is_published = True
        offers = {
            name: each._offer
            for name, named in self._participants.items()
            for each, is_offered in named.items()
            if is_offered
        }
        own_key = self.key, encode_offers(offers)
        put = put_op(*own_key, lease.id)
        try:
            revision = (await self.calls.txn(then=[put], repeatable=True)).revision
        except Conflict:
            self._lose_lease("the lease has ended")
            return
        lease.own_key = own_key
        if self.lease is lease and not self._joined_at:
            self._joined_at = revision
            self._check_key()

    def _publish_soon(self) -> None:
        self._is_published = False
        self._changed.notify()

    def _check_key(self) -> None:
        if 0 < self._joined_at <= self.revision and self.key not in self.keys:
            self._lose_lease("the lease has ended")

    def _lose_lease(self, reason: str) -> None:
        lease, self.lease, self._joined_at = self.lease, None, 0
        if lease is not None:
            if self.error is None:
                self._runtime.log.warn("schedules get a new lease: {reason}", reason=reason)
                lease.discard()
            lease.stop()
            for each in self._all():
                each._order = None
                each._check_run()
            self._publish_soon()
