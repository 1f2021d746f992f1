"""Coordinates schedules whose due times are computed by another scheduler, such as Celery beat.

There is no leader election.  Every process tries to claim each due run, and a transaction lets
exactly one succeed.  A process that dies or hangs therefore delays only the run that it has
claimed.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import NamedTuple

from attrs import evolve

from uring.client.context import Context
from uring.client.errors import RETRY_SECONDS, is_transient
from uring.client.jobs.batching import Operations
from uring.client.jobs.schedules.claim import ScheduleClaim, is_unchanged, put_history, put_state
from uring.client.jobs.schedules.claim_order import digest
from uring.client.jobs.schedules.session import ScheduleSession, check_offers, offer_bytes
from uring.client.results import Item
from uring.core.recipes.jobs.due_times import Timetable
from uring.core.recipes.jobs.retry_and_crash_rules import INTERRUPTED
from uring.core.recipes.jobs.schedules.history import all_keys
from uring.core.recipes.jobs.schedules.keys import REMOVED, RUN, STATE
from uring.core.recipes.jobs.schedules.state import Attempt, Offer, State, encode
from uring.core.recipes.transactions import delete_op, put_op
from uring.errors import UringError

WATCH_SECONDS = 1.0
"""How long to wait for the watch to report a change.  Waiting only saves requests.  It is safe to
continue with outdated data, because each transaction checks the revisions that it relies on."""
REMOVED_SECONDS = 3600
"""How long a removed schedule's state is kept, in case a process declares the schedule again."""


class Stored(NamedTuple):
    """A schedule's stored keys, as last reported by the watch."""

    item: Item | None
    """The key that holds the schedule's state."""
    claim: int
    """The revision of the current run's claim, or 0 if no run is claimed."""

    @property
    def state(self) -> State | None:
        return State.of(self.item)


class ExternalSchedules(ScheduleSession):
    """The schedules that this process runs on behalf of another scheduler, such as Celery beat.

    External schedules under ``prefix`` are removed once no process offers to run them.  If the
    lease is lost, another process retries the current run, even though this process cannot stop it.
    """

    def __init__(self, context: Context, prefix: str, ttl: float) -> None:
        super().__init__(context, ttl, None)
        self._prefix = prefix
        self._offered: dict[str, Offer] = {}

    async def offer(self, timetables: Mapping[str, Timetable]) -> None:
        """Announce that this process can run these schedules, until :meth:`close` is called."""
        check_offers(sum(map(offer_bytes, timetables)))
        offers = {}
        now = self.clock.now_ms()
        for name, timetable in timetables.items():
            new = Offer(digest(repr(timetable)), now)
            old = self._offered.get(name)
            offers[name] = old if old is not None and old.digest == new.digest else new
        self._offered = offers
        self.publish_soon()
        self.open()
        await self._changed.until(lambda: self.key in self.keys or self.error, WATCH_SECONDS)

    def _offers(self) -> dict[str, Offer]:
        return self._offered

    async def own(self) -> list[str]:
        """Return the names of the schedules for which this process has the newest timetable.

        The list is empty while the cluster is unreachable.  It is also empty while the local clock
        is wrong, because the external scheduler computes due times from that clock.  If the session
        has failed permanently, this method raises its error.
        """
        if self.error is not None:
            raise self.error
        if self.clock.is_wrong():
            return []
        orders = ((name, self.order(name)) for name in self._offered)
        return [name for name, it in orders if it and it.newest == self._offered[name].digest]

    def stored(self, name: str) -> Stored:
        """Return the stored keys of the schedule ``name``.  This method is thread-safe."""
        item = self.keys.get(STATE + name)
        claim = self.keys.get(RUN + name)
        return Stored(item, 0 if claim is None else claim.revision)

    # -- changes, which have no effect if another process was faster -----------------------------

    async def create(self, name: str, stored: Stored, state: State) -> None:
        """Create the schedule with ``state``, or restore its old state if it was just removed."""
        with _transient_errors_ignored():
            removed = State.of(await self.calls.get(REMOVED + name, detail=True))
            await self.change(name, stored, removed or state, [delete_op(REMOVED + name)])

    async def change(self, name: str, stored: Stored, state: State, also: Operations = ()) -> None:
        changes = [*put_state(name, state), *also]
        await self.writer.write_with_retries(name, is_unchanged(name, stored.item), changes)
        await self._await_change(name, stored)

    async def claim(
        self, name: str, stored: Stored, state: State, new: Attempt
    ) -> ScheduleClaim | None:
        """Claim the attempt ``new``, and return the ScheduleClaim, or None on failure."""
        if self.lease is None:
            return None
        begun = evolve(state, current=new, count=state.count + 1)
        also: Operations = ()
        if state.current is not None and state.current.ended is None:
            also = put_history(name, state, evolve(state.current, error=INTERRUPTED))
        claim = ScheduleClaim(self, name, begun, self.lease)
        is_acquired = await claim.acquire(stored.item, also, replaces=stored.claim)
        await self._await_change(name, stored)
        return claim if is_acquired else None

    async def record(
        self, name: str, claim: ScheduleClaim, ended: Attempt, is_retried: bool
    ) -> None:
        """Record how an attempt ended, unless another attempt has started since.

        If ``is_retried`` is True, the run stays pending.
        """
        stored = self.stored(name)
        history = put_history(name, claim.state, ended)
        await claim.release(lambda state: state.end(ended, is_retried), lambda _: history)
        if stored.claim == claim.token:
            await self._await_change(name, stored)

    async def _await_change(self, name: str, stored: Stored) -> None:
        """Wait until the watch shows a change from ``stored``, by this process or another one."""
        await self._changed.until(lambda: self.stored(name) != stored or self.error, WATCH_SECONDS)

    # -- schedules that no process has any more --------------------------------------------------

    async def _on_offers(self) -> None:
        with _transient_errors_ignored():
            for key in [each for each in self.keys if each.startswith(STATE + self._prefix)]:
                await self._remove_if_unoffered(key.removeprefix(STATE))
            return
        self._have_offers_changed = True
        await self.runtime.sleep(RETRY_SECONDS)

    async def _remove_if_unoffered(self, name: str) -> None:
        if name in self._offered or self.ranking.is_offered_by_others(name, self.key):
            return
        stored = self.stored(name)
        if (state := stored.state) is None or not state.external:
            return
        # Keep a copy of the state for a while, because the only process that declares the schedule
        # may just be restarting, as during a deployment.
        lease = await self.calls.grant(REMOVED_SECONDS)
        changes = [*map(delete_op, all_keys(name)), put_op(REMOVED + name, encode(state), lease)]
        done = await self.calls.txn(is_unchanged(name, stored.item), changes)
        if not done.succeeded:
            await self.calls.revoke(lease)


@contextmanager
def _transient_errors_ignored() -> Iterator[None]:
    try:
        yield
    except UringError as error:
        if not is_transient(error):
            raise
