"""Claims and releases the records that say who owns each key of a router.

Any request can take effect late or twice, and any reply can get lost.  These rules keep two
lifespans of a key from overlapping, and keep a key from staying blocked:

1. A claim succeeds only if there is no record, and attaches the record to the worker's lease.
2. A successful claim counts only if the worker still has the lease under which it was sent.
3. The lifespan ends before the release is sent, and the release names the revision to delete.
4. A *leftover* is a record on the worker's own lease for a key that it does not serve, as from a
   late claim.  The worker deletes it, even while it takes no new keys, and never serves under it.
5. The worker looks for a leftover only while it does nothing else with the key.
"""

from contextlib import suppress
from functools import partial

from uring.client.context import Context, process_name
from uring.client.leases.renewal import HeldLease
from uring.client.problems import LapsingProblem
from uring.client.results import Item
from uring.client.routers.capacity import Capacity
from uring.client.routers.key_table import KeyTable
from uring.client.routers.live_key import LiveKey
from uring.client.routers.membership import Membership
from uring.client.routers.refusal import NO_CLUSTER, STOPPING, Refusal
from uring.client.routers.releases import Releases, delete_records
from uring.client.routers.stages import Stage
from uring.core.recipes.routers import key_of, record_of, worker_subject
from uring.core.recipes.transactions import compare, get_op, put_op
from uring.errors import Conflict, UringError
from uring.utils.runtime.base import Condition

SWEEP_SECONDS = 30.0
"""How often a worker checks that its records in the cluster match the keys that it serves."""
DOUBT_SECONDS = 1.0
"""How soon after a failed claim or deletion a worker looks for records that it has left behind."""
FULL = Refusal("full", "all workers are full")
NOT_JOINED = Refusal("busy", "the worker has not joined the router; see its log")


class Records:
    def __init__(
        self, context: Context, name: str, membership: Membership, table: KeyTable
    ) -> None:
        self._runtime = context.runtime
        self._name = name
        self._membership = membership
        self._calls = membership.calls
        self._table = table
        self._process = process_name()
        # Keys normally end after `idle`, so this evicts idle ones only with keeps_idle_keys.
        self._capacity = Capacity(table.shared, min_idle=table.shared.options.idle)
        self._releases = Releases(membership, self._note_failure)
        self._has_doubts = False
        self._doubted = Condition(context.runtime)
        self._failing = LapsingProblem(context, worker_subject(name), kind="cluster", grace=3)

    def withdraw_problems(self) -> None:
        self._failing.resolve()

    async def operate(
        self,
        live: LiveKey,
        may_claim: bool,
        is_explicit: bool = False,
        evict_until: float | None = None,
    ) -> Refusal | None:
        """Claim a key, serve it until it ends, and delete its record.  Or return a refusal.

        ``is_explicit`` is true for the application's own ``claim``, which a drain does not refuse.
        With ``evict_until``, a full worker evicts a key, and waits until then for its place.
        """
        lease = self._membership.held
        if lease is None:
            return NOT_JOINED
        try:
            if refusal := self._objection(may_claim, is_explicit):
                return await self._look_up(live.key, lease) or refusal
            if not self._capacity.take(live):
                refusal = await self._look_up(live.key, lease)
                refusal = refusal or await self._make_room(live, evict_until)
            return refusal or await self._own(live, lease)
        except UringError as error:
            self._note_failure(error)
            return NO_CLUSTER
        finally:
            self._capacity.remove(live)

    def _objection(self, may_claim: bool, is_explicit: bool) -> Refusal | None:
        shared = self._table.shared
        if not may_claim:
            return Refusal("free", "the key has just moved")
        if shared.is_stopping or (self._membership.defers_to_successors and not is_explicit):
            return STOPPING
        if self._membership.is_restoring:
            return Refusal("unavailable", "the cluster was restored, and its old leases are ending")
        return None

    async def _look_up(self, key: str, lease: HeldLease) -> Refusal | None:
        record = await self._calls.get(record_of(self._name, key), detail=True)
        return await self._defer_to(record, lease)

    async def _make_room(self, live: LiveKey, evict_until: float | None) -> Refusal | None:
        if evict_until is None:
            if await self._capacity.can_make_room():
                return Refusal("full", FULL.text, can_evict=True)
        elif await self._capacity.make_room(live, evict_until):
            return None
        self._table.shared.report_full()
        return FULL

    async def _own(self, live: LiveKey, lease: HeldLease) -> Refusal | None:
        outcome = await self._claim(live.key, lease)
        if isinstance(outcome, Refusal):
            return outcome
        if self._membership.held is not lease:
            return NOT_JOINED
        if not self._table.shared.is_stopping:
            await live.serve(lease, outcome)
        await self._releases.release(record_of(self._name, live.key), outcome, lease)
        return None

    async def _claim(self, key: str, lease: HeldLease) -> int | Refusal:
        """Create the key's record, and return its revision, or a refusal that names the owner."""
        record = record_of(self._name, key)
        while self._membership.held is lease:
            try:
                done = await self._calls.txn(
                    [compare(record, "created", 0)],
                    [put_op(record, self._process, lease.id)],
                    [get_op(record)],
                )
            except Conflict:
                if self._membership.lease is lease:
                    self._membership.lose_lease("the lease expired or was revoked")
                break
            self._failing.resolve()
            if done.succeeded:
                return done.revision
            if refusal := await self._defer_to(done.results[0], lease):
                return refusal
        return NOT_JOINED

    async def _defer_to(self, record: Item | None, lease: HeldLease) -> Refusal | None:
        """Return a refusal if a key's record is another worker's.  Delete it if it is orphaned."""
        if record is None:
            return None
        if not record.lease:
            # Only a restore or a person writes such a record, and no worker would release it.
            await delete_records(self._calls, {record.key: record.revision})
        elif record.lease != lease.id:
            return Refusal("moved", "the key's owner does not respond", record.lease)
        elif self._membership.held is lease:  # a new cluster can reuse the ID
            await delete_records(self._calls, {record.key: record.revision})
        return None

    def _note_failure(self, error: UringError) -> None:
        self._failing.report(f"cannot claim or release keys: {error}")
        self._has_doubts = True
        self._doubted.notify()

    # -- sweeping ----------------------------------------------------------------------------------

    async def keep_sweeping(self) -> None:
        while True:
            if await self._doubted.until(lambda: self._has_doubts, SWEEP_SECONDS):
                await self._runtime.sleep(DOUBT_SECONDS)
            self._has_doubts = False
            if (lease := self._membership.held) is not None:
                with suppress(UringError):
                    await self._sweep(lease)
                    continue
            self._has_doubts = True  # the sweep is still due

    async def _sweep(self, lease: HeldLease) -> None:
        """Delete this worker's records of keys that it lacks, and end keys that lack a record."""
        table = self._table
        served = [live for live in table.keys.values() if live.stage is Stage.LIVE]
        records = await self._calls.lease_keys(lease.id)
        recorded = dict.fromkeys(key_of(self._name, each) for each in records)
        for key in recorded:
            if key is not None and key not in table.keys:
                table.start(LiveKey(table.shared, key), partial(self.operate, may_claim=False))
        for live in served:
            if live.key not in recorded and live.stage is Stage.LIVE:
                record = await self._calls.get(record_of(self._name, live.key), detail=True)
                if record is None or record.revision != live.token:
                    live.lose()
