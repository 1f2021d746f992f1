"""The lease and the watch that all schedules of a client share.

Each client stores which schedules it offers to run.  From these offers, all clients compute the
same order for each schedule, in which they try to start a run.  The order only spreads the work and
saves requests: a transaction decides who runs.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from hashlib import blake2b
from itertools import islice
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

import msgspec

from uring.client.followed_keys import FollowedKeys
from uring.client.keyspace import Item, TxnResult
from uring.client.lease import HeldLease
from uring.client.locks import RELEASE_SECONDS
from uring.client.recipes import RETRY_SECONDS, is_transient, process_name
from uring.client.runtime.base import Cancellable, Condition, Task
from uring.client.schedules.state import LIVE, RUN, STATE, WORKER
from uring.errors import Conflict, UringError

if TYPE_CHECKING:
    from uring.client.core import CoreClient

TURN_SECONDS = 1.0
"""The time that each process has for starting a run, before the next one tries as well."""
STAND_INS_MAX = 20
"""How often within that time a process acts in place of others."""
REQUESTS_MAX = 16
"""More transactions at a time would only run into time-outs, and delay the renewals."""
FEW_SCHEDULES = 20
EARLY_MS_MIN, EARLY_MS_MAX = 3000, 15_000


class Offer(NamedTuple):
    """A process runs a schedule ``since`` some time, with the timetable that has this digest."""

    digest: str
    since: int


class Participant(Protocol):
    name: str
    _offer: Offer

    def _wake(self) -> None:
        """Look at the keys again."""

    def _check_run(self) -> None:
        """Notice whether the present run is lost."""


class Scheduler:
    """Runs from :meth:`add` of the first schedule to :meth:`remove` of the last one."""

    def __init__(self, client: CoreClient, ttl: float) -> None:
        self.calls = client._lease_calls(ttl)
        self.keys: dict[str, Item] = {}
        self.revision = 0
        """The revision of ``keys``."""
        self.lease: HeldLease | None = None
        self.error: BaseException | None = None
        """Why no schedule can continue."""
        self._client, self._runtime, self._ttl = client, client._runtime, ttl
        self._state = client._state
        self._participants: dict[str, dict[Participant, bool]] = {}
        """By name, each with whether it still offers to run."""
        self._contenders: dict[Participant, None] = {}
        """Those that wait for a change of the offers."""
        self._offers: dict[str, dict[str, Offer]] = {}
        """By the key of each process, and by the name of the schedule."""
        self._stand_ins, self._stand_ins_until = 0, 0.0
        self._requests: dict[Condition, None] = {}
        """The transactions in their order, of which the first ones are under way."""
        self._joined_at = 0
        self._reordering: Cancellable | None = None
        self._is_published = False
        self._changed = Condition(self._runtime)
        self._tasks: list[Task[None]] = []

    # -- schedules -------------------------------------------------------------------------------

    def add(self, participant: Participant) -> None:
        self._participants.setdefault(participant.name, {})[participant] = True
        self._publish_soon()
        if not self._tasks:
            self._state.resources[self] = None
            for work in (self._follow(), self._stay_joined()):
                self._tasks.append(self._runtime.start(work, self._check_tasks))
            self._check_tasks()

    def withdraw(self, participant: Participant) -> None:
        """Let other processes start the next runs."""
        if self._participants.get(participant.name, {}).get(participant):
            self._participants[participant.name][participant] = False
            self._publish_soon()

    async def remove(self, participant: Participant) -> None:
        self.withdraw(participant)
        self._contenders.pop(participant, None)
        del self._participants[participant.name][participant]
        if not self._participants[participant.name]:
            del self._participants[participant.name]
        if not self._participants:
            lease = self.lease
            await self._abandon()
            if lease is not None:
                with suppress(UringError, TimeoutError):  # then it expires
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
        for task in (*self._tasks, *filter(None, [self._reordering])):
            task.cancel()
        for each in self._all():
            each._wake()

    def _check_tasks(self) -> None:
        for task in self._tasks:
            if task.is_done:
                self._close(task.error or self._runtime.Cancelled())

    def _all(self) -> list[Participant]:
        return [each for named in self._participants.values() for each in named]

    async def txn(self, *parts: list[dict[str, Any]]) -> TxnResult:
        """Run a transaction that can be repeated, after those that have come earlier."""
        own, requests = Condition(self._runtime), self._requests
        requests[own] = None
        try:
            await own.until(lambda: own in islice(requests, REQUESTS_MAX))
            return await self.calls.txn(*parts, repeatable=True)
        finally:
            del requests[own]
            for last in list(islice(requests, REQUESTS_MAX - 1, REQUESTS_MAX)):
                last.notify()

    # -- the order of the processes --------------------------------------------------------------

    def offers(self, participant: Participant) -> dict[str, Offer]:
        """Return the offers for a schedule by process; none until that of this client is stored.

        The participant is woken when they change.
        """
        self._contenders[participant] = None
        name = participant.name
        if name not in self._offers.get(self.key, ()):
            return {}
        return {key: offers[name] for key, offers in self._offers.items() if name in offers}

    def early_ms(self, name: str) -> int:
        """Return how long before its due time a run should be claimed.

        Many runs are due at the full minute, and would have to wait for each other's transactions.
        """
        if len(self._participants) <= FEW_SCHEDULES:
            return 0
        return EARLY_MS_MIN + int(digest(name), 16) % (EARLY_MS_MAX - EARLY_MS_MIN)

    def wait_for_turn(
        self, name: str, offers: dict[str, Offer], late_ms: int, failures: int = 0
    ) -> float:
        """Return 0 if this process should act on a schedule now, or else the seconds to wait.

        The processes take turns in an order by rendezvous hashing, those with the newest timetable
        first.  A failed run goes to the next process.
        """
        newest = newest_digest(offers.values())
        order = sorted(offers, key=lambda key: (offers[key].digest != newest, digest(key + name)))
        rank = (order.index(self.key) - failures) % len(order)
        if not rank:
            return 0
        if (left := rank * TURN_SECONDS - late_ms / 1000) > 0:
            return left
        # If the cluster is only slow, requests of all processes for all runs would overwhelm it.
        now = self._runtime.seconds()
        if now >= self._stand_ins_until:
            self._stand_ins, self._stand_ins_until = 0, now + TURN_SECONDS
        self._stand_ins += 1
        return 0 if self._stand_ins <= STAND_INS_MAX else rank * TURN_SECONDS

    # -- the watch -------------------------------------------------------------------------------

    async def _follow(self) -> None:
        async with FollowedKeys(self._client, LIVE) as changes:
            async for self.keys, changed in changes:
                self.revision = changes.revision
                self._apply(changed)

    def _apply(self, changed: Iterable[str]) -> None:
        names, woken = dict[str, None](), dict[Participant, None]()
        have_offers_changed = False
        for key in changed:
            if key.startswith(WORKER):
                self._read_offers(key)
                have_offers_changed = True
            else:
                names[key.removeprefix(STATE if key.startswith(STATE) else RUN)] = None
        self._check_key()
        for name in names:
            for each in list(self._participants.get(name, ())):
                each._check_run()
                if RUN + name not in self.keys:
                    woken[each] = None
        for each in woken:
            each._wake()
        if self._reordering is not None and have_offers_changed:
            self._reordering.cancel()
        if have_offers_changed and len(self._contenders) > FEW_SCHEDULES:
            # Processes often start together, and the order of many schedules takes long to compute.
            self._reordering = self._runtime.call_later(TURN_SECONDS, self._wake_contenders)
        elif have_offers_changed:
            self._wake_contenders()

    def _wake_contenders(self) -> None:
        contenders, self._contenders = self._contenders, {}
        for each in contenders:
            each._wake()

    def _read_offers(self, key: str) -> None:
        self._offers.pop(key, None)
        if key in self.keys:
            with suppress(AttributeError, KeyError, TypeError, ValueError):  # a foreign key
                found = msgspec.json.decode(self.keys[key].value)["schedules"]
                self._offers[key] = {name: Offer(*each[:2]) for name, each in found.items()}

    # -- the lease -------------------------------------------------------------------------------

    @property
    def key(self) -> str:
        """The key with the offers of this client; empty while it has no lease."""
        return "" if self.lease is None else f"{WORKER}{self.lease.id:016x}"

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
            is_large = len(self._participants) > FEW_SCHEDULES
            await self._runtime.sleep(TURN_SECONDS if is_large else RETRY_SECONDS)

    async def _publish(self) -> None:
        lease = self.lease
        if lease is None:
            witness = self._client.witness
            lease = HeldLease(self.calls, self._runtime, self._ttl, self._lose_lease, witness)
            await lease.begin()
            self.lease = lease
        self._is_published = True
        offers = {
            name: tuple(each._offer)
            for name, named in self._participants.items()
            for each, is_offered in named.items()
            if is_offered
        }
        value = msgspec.json.encode({"process": process_name(), "schedules": offers}).decode()
        try:
            revision = await self.calls.put(self.key, value, lease=lease.id)
        except Conflict:
            self._lose_lease("the lease has ended")
            return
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
            lease.stop()
            for each in self._all():
                each._check_run()
            self._publish_soon()


def digest(text: str) -> str:
    return blake2b(text.encode(), digest_size=4).hexdigest()


def newest_digest(offers: Iterable[Offer]) -> str:
    """Return the digest of the timetable that has appeared last.

    Its oldest offer counts, so that the restart of one old process does not undo a deployment.
    """
    appeared: dict[str, int] = {}
    for each in offers:
        appeared[each.digest] = min(each.since, appeared.get(each.digest, each.since))
    return max(appeared, key=lambda each: (appeared[each], each))
