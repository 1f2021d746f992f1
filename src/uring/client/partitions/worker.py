"""A worker's membership in a partition set, which lasts as long as one lease."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Any

import msgspec
from attrs import define, field

from uring.client.context import Context
from uring.client.leases.abandoned import LeaseCalls
from uring.client.leases.renewal import RENEWALS, HeldLease
from uring.client.partitions.load_meter import LoadMeter
from uring.client.partitions.load_reports import LoadReporter
from uring.client.partitions.namesakes import report_namesake
from uring.client.partitions.partition import Partition
from uring.client.partitions.worker_options import WorkerOptions
from uring.client.partitions.worker_problems import WorkerProblems
from uring.client.results import Item
from uring.client.watches.followed_keys import FollowedKeys
from uring.core.recipes.assignments import holds_items
from uring.core.recipes.known_cluster import REPLACED
from uring.core.recipes.partition_workers import State, is_awaited, reserve_op
from uring.core.recipes.partitions import PartitionKeys
from uring.core.recipes.transactions import compare, delete_op, put_op
from uring.errors import NotFound, UringError
from uring.utils.runtime.base import Cancellable, Condition, Runtime

RETRY_SECONDS = 0.2
RELEASES_MAX = 100
"""The maximum number of partitions released in one transaction."""


@define(eq=False)
class Membership:
    """Tracks a worker's partitions, and releases each one once its work has stopped."""

    _context: Context
    _calls: LeaseCalls
    _partitions: str
    """The name of the partition set."""
    _worker: WorkerOptions
    _keeps_on: bool
    """The ``keep_on`` option: if True, work continues until a node confirms the lease is gone."""
    _on_part: Callable[[Partition], None]
    """Called with each partition that is assigned to this worker."""
    _problems: WorkerProblems
    _replaces: int = 0
    """The ID of this worker's previous lease, or 0.  It is published when the worker rejoins, so
    that the cluster does not mistake the lost lease for a crash."""
    is_drained: bool = False
    """Whether the worker was drained, by itself or an operator, and so receives no partitions."""
    parts: dict[int, Partition] = field(factory=dict, init=False)
    """The partitions whose work may still be running, by partition number."""
    _lease: HeldLease = field(init=False)
    _report: LoadReporter = field(init=False)
    _runtime: Runtime = field(init=False)
    _changed: Condition = field(init=False)
    """Notified when the membership ends, work finishes, or partitions are released."""
    has_ended: bool = field(default=False, init=False)
    error: Exception | None = field(default=None, init=False)
    """The exception that ended this membership, if it ended because a watch failed."""
    _is_leaving: bool = field(default=False, init=False)
    _keeps_parts: bool = field(default=False, init=False)
    """If True, partitions are not released when their work stops.  They are either reserved for
    this worker's restart, or the worker is leaving as if it had crashed."""
    _drained_at: int = field(default=0, init=False)
    """The revision at which ``is_drained`` was last updated.  Older updates are ignored."""
    _following: list[Cancellable] = field(factory=list, init=False)
    """The tasks that watch the worker's partitions and the worker's own key."""
    _renewing: Cancellable | None = field(default=None, init=False)
    """With ``keep_on``, the task that keeps trying to renew a lease that may have expired."""
    _explaining: Cancellable | None = field(default=None, init=False)
    """While a named worker has no partitions, the task that reports a newer worker of its name."""
    _to_release: dict[str, Partition] = field(factory=dict, init=False)
    """The partitions whose work has finished, but that are not released yet, by ownership key."""
    _is_releasing: bool = field(default=False, init=False)
    _successors: dict[int, Partition] = field(factory=dict, init=False)
    """The partitions that were assigned to this worker again while their previous work was still
    running.  The new work starts when the previous work has finished."""

    def __attrs_post_init__(self) -> None:
        self._runtime = self._context.runtime
        worker = self._worker
        self._changed = Condition(self._runtime)
        self._lease = HeldLease(
            self._calls,
            self._runtime,
            worker.ttl,
            self._lease_lost,
            self._context.witness,
            worker.silent_for,
            worker.on_stuck,
        )

    @property
    def _keys(self) -> PartitionKeys:
        return PartitionKeys(self._partitions)

    @property
    def id(self) -> int:
        return self._lease.id

    @property
    def _measures_load(self) -> bool:
        return self._worker.balance == "load" and not holds_items(self._partitions)

    async def join(self) -> None:
        try:
            await self._lease.begin()
            lease = self._lease.id
            self._report = LoadReporter(
                self._calls, self._runtime, f"{self._keys.reports}{lease}", lease
            )
            state: State = "drained" if self.is_drained else "active"
            joined = await self._store_worker(state, self._report.put_op())
        except UringError:
            with suppress(UringError):
                await self._lease.end()  # the failed request may still have stored the worker's key
            raise
        except BaseException:
            self._lease.discard()
            raise
        if self._measures_load:
            self._report.report_loads()
        self._following = [
            self._runtime.spawn(self._or_finish(partial(watch, joined)))
            for watch in (self._follow, self._follow_own_key)
        ]
        self._explain_idleness()

    async def until_over(self) -> None:
        """Wait until the lease is gone and all work has stopped."""
        await self._changed.until(lambda: self.has_ended)
        await self._until_idle(self._warn())

    async def _warn(self) -> None:
        """Log a warning if work is still running one TTL after the lease was lost."""
        await self._runtime.sleep(self._lease.ttl)
        self._runtime.log.warn(
            "this worker's lease has expired; it rejoins {name} when its work on these "
            "partitions has stopped: {numbers}",
            name=self._partitions,
            numbers=", ".join(map(str, sorted(self.parts))),
        )

    async def leave(self, grace: float) -> None:
        """Stop all work, and hand the partitions over to other workers.

        If this worker has a name, its partitions stay reserved for it for the next ``grace``
        seconds, even if the process is killed in the meantime.
        """
        self._is_leaving = True
        self._keeps_parts = is_awaited(self._worker.name, grace, self.is_drained)
        if not self.has_ended:
            try:
                if self._keeps_parts:
                    self._stop_all("the worker is stopping")
                    await self._store_stopped(grace)
                else:
                    # Each partition then moves as soon as its own work has finished.
                    await self._store_worker("leaving")
            except UringError as error:
                self._runtime.log.info(
                    "partitions move only when all work has stopped: {error}", error=error
                )
            finally:  # stop the work even if cancelled, because the lease will be given up
                self._stop_all("the worker is stopping")
        await self._until_idle(self._retire(grace))
        await self._lease.end()

    async def fail(self) -> None:
        """Stop all work and revoke the lease without a handover, as if this worker had crashed."""
        self._keeps_parts = True
        await self.stop_work()
        await self._lease.end()

    async def set_drained(self, is_drained: bool) -> None:
        if self._is_leaving or self.has_ended:
            self.is_drained = is_drained  # takes effect when the worker rejoins
            return
        key = f"{self._keys.workers}{self._lease.id}"
        text = self._worker.text("drained" if is_drained else "active", self._replaces)
        put = put_op(key, text, self._lease.id)
        done = await self._calls.txn([compare(key, "created", 0, ">")], [put], repeatable=True)
        self._know_drained(is_drained, done.revision)

    def _know_drained(self, is_drained: bool, revision: int) -> None:
        if revision >= self._drained_at:
            self.is_drained = is_drained
            self._drained_at = revision
            self._changed.notify()

    async def until_drained(self, timeout: float | None) -> None:
        """Wait until this worker has handed over all its partitions, or the drain is cancelled."""
        await self._changed.until(lambda: self.is_idle or not self.is_drained, timeout)

    @property
    def is_idle(self) -> bool:
        """Whether all work has stopped and all partitions have been released."""
        return not self.parts and not self._is_releasing

    async def stop_work(self) -> None:
        """Tell all work to stop, and wait until it has finished."""
        self._is_leaving = True
        self._stop_all("the worker is stopping")
        await self._changed.until(lambda: not self.parts)

    async def hand_back(self) -> None:
        """Free the partitions immediately, after the lease was lost and all work has stopped.

        Without this call, the partitions could stay reserved for another full TTL, because a new
        leader resets every lease's TTL.  Restoring a backup has the same effect (see
        ``uring.server.recovery.restored_owners``).
        """
        await self.leave(0.0)
        waiting = self._keys.former_worker(self._lease.id)
        await self._calls.txn(then=[delete_op(waiting)], repeatable=True)

    async def _store_stopped(self, grace: float) -> None:
        """Reserve this worker's partitions for ``grace`` seconds, so that it can restart.

        The reservation has its own lease, so it outlives the worker's lease.
        """
        waiting = await self._calls.grant(max(1.0, grace))
        reserve = reserve_op(self._keys, self._worker.name, self._lease.id, waiting)
        await self._calls.txn(then=[reserve], repeatable=True)

    async def _retire(self, grace: float) -> None:
        """End the reservation if some work is still running after ``grace`` seconds.

        The partitions whose work has already finished can then move to other workers.
        """
        while self._keeps_parts and not self.has_ended:
            await self._runtime.sleep(grace)
            try:
                await self._store_worker("leaving")
                return
            except UringError as error:
                self._runtime.log.info(
                    "could not end the wait for this worker, so its partitions will move later: "
                    "{error}",
                    error=error,
                )

    def discard(self) -> None:
        """Revoke the lease in the background, unless work is still running."""
        if not self.parts:
            self._lease.discard()

    def close(self) -> None:
        """Cancel all background tasks, and let the lease expire."""
        self._lease.stop()
        self._report.close()
        for running in (*self._following, self._renewing, self._explaining):
            if running is not None:
                running.cancel()

    # -- the lease -------------------------------------------------------------------------------

    async def _store_worker(self, state: State, *also: dict[str, Any]) -> int:
        """Store the worker's key, and return the revision at which the key was created.

        If the request was retried, an earlier attempt may have created the key, and the worker may
        have been assigned partitions since then.  The latest revision would be too late to see
        them.
        """
        key = f"{self._keys.workers}{self._lease.id}"
        text = self._worker.text(state, self._replaces)
        put = put_op(key, text, self._lease.id)
        done = await self._calls.txn(then=[put, *also], repeatable=True)
        self._lease.own_key = (key, text)
        before = done.results[0]
        return done.revision if before is None else before.created

    def is_valid(self) -> bool:
        """Return whether work may continue under this worker's lease.

        With ``keep_on``, work continues until the lease is known to have expired.
        """
        return not self.has_ended and (self._keeps_on or self._lease.seconds_left > 0)

    def _lease_lost(self, reason: str) -> None:
        if self._keeps_on and not self.has_ended and reason != REPLACED:
            self._runtime.log.warn(
                "the work on {name} is still running although {reason}",
                name=self._partitions,
                reason=reason,
            )
            self._renewing = self._runtime.spawn(self._or_finish(self._keep_on))
        else:
            self._finish(reason)

    async def _keep_on(self) -> None:
        """Keep trying to renew the lease until a node confirms that it no longer exists."""
        while not self.has_ended:
            await self._runtime.sleep(self._lease.ttl / RENEWALS)
            try:
                await self._calls.keep_alive(self._lease.id)
            except NotFound:
                self._finish("the lease expired or was revoked")
            except UringError as error:
                self._runtime.log.info("could not renew a lease: {error}", error=error)

    def _finish(self, reason: str) -> None:
        """End this membership and stop all work, because the lease or the worker's key is lost."""
        if self.has_ended:
            return
        self.has_ended = True
        if self.parts and not self._is_leaving:
            text = "the work on {name} is being stopped: {reason}"
            self._runtime.log.warn(text, name=self._partitions, reason=reason)
        self._report.close()
        for watching in self._following:
            watching.cancel()
        for part in self.parts.values():
            part._note_removal()
        self._stop_all(reason)
        self._explain_idleness()
        self._changed.notify()

    def _stop_all(self, reason: str) -> None:
        for part in list(self.parts.values()):
            part.stop(None, reason)

    # -- partitions ------------------------------------------------------------------------------

    async def _follow(self, joined: int) -> None:
        prefix = self._keys.owner(self._lease.id)
        # A worker that cannot watch must leave, or its new partitions would go unserved.
        async with FollowedKeys(self._context, prefix, joined + 1, raises="always") as changes:
            async for keys, changed in changes:
                if changes.has_gone_back:
                    # The restored keys have outdated tokens.  A new lease gets higher ones.
                    self._lease.is_outdated = True
                    self._finish("the cluster has gone back in time")
                    return
                for key in changed:
                    item = keys.get(key)
                    # Ignore keys created before we joined.  They belong to a worker that had the
                    # same lease ID in another cluster.
                    if item is None or item.created > joined:
                        self._update(int(key[len(prefix) :]), item)

    async def _follow_own_key(self, joined: int) -> None:
        """Watch the worker's own key, to notice when the worker is drained or the key is deleted.

        A deletion ends the membership, because a worker without a key is assigned no partitions.
        """
        key = f"{self._keys.workers}{self._lease.id}"
        async with FollowedKeys(self._context, key, joined, raises="always") as changes:
            async for keys, _ in changes:
                if key not in keys or keys[key].created != joined:
                    break
                about = msgspec.json.decode(keys[key].value)
                self._know_drained(bool(about.get("drained")), changes.revision)
        self._finish("this worker's key was deleted")

    async def _or_finish(self, work: Callable[[], Awaitable[None]]) -> None:
        """Run the essential background task ``work``, and end the membership if it fails."""
        try:
            await work()
        except self._runtime.Cancelled:
            raise
        except Exception as error:
            self._runtime.log.info("this worker is rejoining: {error}", error=error)
            self.error = error
            self._finish(f"its changes cannot be watched: {error}")

    def _update(self, number: int, item: Item | None) -> None:
        """Handle a change to a partition's ownership key.  ``item`` is None if it was deleted."""
        part = self._successors.get(number) or self.parts.get(number)
        if part is not None and (item is None or item.created != part.token):
            part._note_removal()
            part.stop(None, "it was assigned to another worker")
        if item is None:
            return
        about = msgspec.json.decode(item.value)
        releasing = self._to_release.get(item.key)
        if releasing is not None and releasing.token == item.created:
            releasing.next = about.get("next")  # already being released, so do not restart its work
        elif part is None or part.token != item.created:
            if not about.get("released"):
                self._add(number, item, about)
        elif about.get("next") and not about.get("released"):
            part.stop(about["next"])

    def _add(self, number: int, item: Item, about: dict[str, Any]) -> None:
        meter = LoadMeter(about.get("load")) if self._measures_load else None
        part = Partition(
            calls=self._calls,
            runtime=self._runtime,
            key=item.key,
            number=number,
            count=about["count"],
            token=item.created,
            is_valid=self.is_valid,
            lease=self._lease,
            on_end=self._ended,
            on_failing=self._report.set_failing,
            on_item_count=self._report.set_item_count,
            problems=self._problems,
            was_offered=bool(about.get("failed_on")),
            meter=meter,
        )
        part.next = about.get("next")
        self._report.received(part.token)
        if number in self.parts:
            self._successors[number] = part
        else:
            self._begin(part)

    def _begin(self, part: Partition) -> None:
        """Start work on a partition, or release the partition if this worker cannot keep it."""
        self.parts[part.number] = part
        self._explain_idleness()
        if part._meter is not None:
            self._report.meters[part.number] = part._meter
        if self._is_leaving or part.next or not part.is_held:
            part.stop(part.next, "the worker is stopping")
        else:
            self._on_part(part)

    def _ended(self, part: Partition) -> None:
        """Handle the end of a partition's work, and release the partition unless it is reserved."""
        if self.parts.get(part.number) is not part:
            return
        del self.parts[part.number]
        self._report.forget(part.number)
        waits = self._keeps_parts and part.next is None
        if not waits and not self.has_ended:
            self._to_release[part.key] = part
            if not self._is_releasing:
                self._is_releasing = True
                self._runtime.spawn(self._release())
        successor = self._successors.pop(part.number, None)
        if successor is not None:
            self._begin(successor)
        self._explain_idleness()
        self._changed.notify()

    def _explain_idleness(self) -> None:
        """Look for a newer worker with this one's name, but only while this one has no partitions.

        If all workers watched each other, a deployment would cause quadratic traffic.
        """
        is_wanted = self._worker.name and not (self.parts or self.has_ended or self._is_leaving)
        if is_wanted and self._explaining is None:
            problem = self._problems.replaced
            self._explaining = self._runtime.spawn(
                report_namesake(self._context, self._keys, self.id, self._worker.name, problem)
            )
        elif not is_wanted and self._explaining is not None:
            self._explaining.cancel()
            self._explaining = None

    async def _release(self) -> None:
        """Mark the stopped partitions as released, in batches, so that they can be reassigned."""
        try:
            await self._runtime.sleep(0)  # let other work finish, so that it joins the same batch
            while self._to_release and not self.has_ended:
                await self._release_some(list(islice(self._to_release.values(), RELEASES_MAX)))
        finally:
            self._problems.releasing.resolve()
            self._is_releasing = False
            self._changed.notify()

    async def _release_some(self, parts: list[Partition]) -> None:
        try:
            await self._release_all(parts)
        except UringError as error:
            log = self._runtime.log
            log.info("{parts} partitions not released: {error}", parts=len(parts), error=error)
            self._problems.releasing.report(f"cannot hand over its partitions: {error}")
            await self._runtime.sleep(RETRY_SECONDS)
            return
        for part in parts:
            if self._to_release.get(part.key) is part:
                del self._to_release[part.key]

    async def _release_all(self, parts: list[Partition]) -> None:
        fences = [part.fence for part in parts]
        ops = [part.release_op() for part in parts]
        done = await self._calls.txn(fences, ops, repeatable=True)
        # A batch fails if any partition already has a new owner, so release each separately.
        if not done.succeeded and len(parts) > 1:
            for fence, op in zip(fences, ops, strict=True):
                await self._calls.txn([fence], [op], repeatable=True)

    async def _until_idle(self, meanwhile: Awaitable[None]) -> None:
        """Wait until all work has finished and all partitions are released.

        ``meanwhile`` runs in the background, and is cancelled when the wait is over.
        """
        running = self._runtime.spawn(meanwhile)
        try:
            await self._changed.until(lambda: self.is_idle)
        finally:
            running.cancel()
