"""The lease and the watch that all schedules of a client share.

Each client stores which schedules it offers to run.  From these offers, all clients compute the
same order for each schedule, in which they try to start a run.  The order only spreads the work and
saves requests: a transaction decides who runs.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from hashlib import blake2b
from typing import TYPE_CHECKING, NamedTuple, Protocol

import orjson

from uring.client.followed_keys import FollowedKeys
from uring.client.keyspace import Item
from uring.client.lease import HeldLease
from uring.client.locks import RELEASE_SECONDS
from uring.client.recipes import RETRY_SECONDS, is_transient, process_name
from uring.client.runtime.base import Condition, Task
from uring.client.schedules.state import LIVE, RUN, STATE, WORKER
from uring.errors import Conflict, UringError

if TYPE_CHECKING:
    from uring.client.base import BaseClient

PUBLISH_SECONDS = 0.1
"""The least time between two changes of the offers, so that many schedules start together."""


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

    def __init__(self, client: BaseClient, ttl: float) -> None:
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
        self._joined_at = 0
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
        if self._state.schedulers.get(self._ttl) is self:
            del self._state.schedulers[self._ttl]
        self._lose_lease("the client was closed")
        for task in self._tasks:
            task.cancel()
        for each in self._all():
            each._wake()

    def _check_tasks(self) -> None:
        for task in self._tasks:
            if task.is_done:
                self._close(task.error or self._runtime.Cancelled())

    def _all(self) -> list[Participant]:
        return [each for named in self._participants.values() for each in named]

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

    def rank(self, name: str, offers: dict[str, Offer], failures: int) -> int:
        """Return how many processes come before this one, by rendezvous hashing.

        Those with the newest timetable come first.  A failed run goes to the next process.
        """
        newest = newest_digest(offers.values())
        order = sorted(offers, key=lambda key: (offers[key].digest != newest, digest(key + name)))
        return (order.index(self.key) - failures) % len(order)

    # -- the watch -------------------------------------------------------------------------------

    async def _follow(self) -> None:
        async with FollowedKeys(self._client, LIVE) as changes:
            async for self.keys, changed in changes:
                self.revision = changes.revision
                self._apply(changed)

    def _apply(self, changed: Iterable[str]) -> None:
        names, woken = dict[str, None](), dict[Participant, None]()
        for key in changed:
            if key.startswith(WORKER):
                self._read_offers(key)
                woken |= self._contenders
                self._contenders = {}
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

    def _read_offers(self, key: str) -> None:
        self._offers.pop(key, None)
        if key in self.keys:
            with suppress(AttributeError, KeyError, TypeError, ValueError):  # a foreign key
                found = orjson.loads(self.keys[key].value)["schedules"]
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
            await self._runtime.sleep(RETRY_SECONDS if has_failed else PUBLISH_SECONDS)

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
        value = orjson.dumps({"process": process_name(), "schedules": offers}).decode()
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
