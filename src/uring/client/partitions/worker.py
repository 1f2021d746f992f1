"""A worker's membership in a partition set, which lasts as long as one lease."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any

import msgspec
from attrs import define, field

from uring.client.abandoned_leases import LeaseCalls
from uring.client.lease_renewal import RENEWALS, HeldLease
from uring.client.partitions.load_meter import LoadMeter
from uring.client.partitions.load_reports import Report
from uring.client.partitions.partition import Partition
from uring.client.partitions.worker_options import State, WorkerOptions
from uring.client.partitions.worker_problems import WorkerProblems
from uring.client.results import Item
from uring.client.transactions import compare, delete_op, put_op
from uring.client.watches.followed_keys import FollowedKeys
from uring.core.recipes.partitions import Keys
from uring.errors import NotFound, UringError
from uring.utils.runtime.base import Cancellable, Condition, Runtime

if TYPE_CHECKING:
    from uring.client.context import Context

RETRY_SECONDS = 0.2
RELEASES_MAX = 100
"""The maximum number of partitions released in one transaction."""


@define(eq=False)
class Membership:
    """Tracks a worker's partitions, and releases each one once its work has stopped."""

    _context: Context
    _calls: LeaseCalls
    _partitions: str
    """The name of the partitions."""
    _worker: WorkerOptions
    _keeps_on: bool
    """Whether the work continues until a node confirms that the lease has ended."""
    _on_part: Callable[[Partition], None]
    """Called with each partition that this worker gets."""
    _problems: WorkerProblems
    _replaces: int = 0
    """The lease of this worker's previous membership, which shows that it has not crashed."""
    is_drained: bool = False
    """Whether the worker was drained, by itself or an operator, and so gets no partitions."""
    parts: dict[int, Partition] = field(factory=dict, init=False)
    """The partitions whose work may be running."""
    _lease: HeldLease = field(init=False)
    _report: Report = field(init=False)
    _runtime: Runtime = field(init=False)
    _changed: Condition = field(init=False)
    """Notified when the lease has ended, and when work has ended or was released."""
    has_ended: bool = field(default=False, init=False)
    error: Exception | None = field(default=None, init=False)
    """The reason why this membership has ended, if a watch has failed."""
    _is_leaving: bool = field(default=False, init=False)
    _keeps_parts: bool = field(default=False, init=False)
    """Whether the partitions are not released, because they wait for this worker, or it fails."""
    _drained_at: int = field(default=0, init=False)
    """The revision from which ``is_drained`` is known."""
    _following: list[Cancellable] = field(factory=list, init=False)
    """The watches of the worker's partitions, and of its own key."""
    _renewing: Cancellable | None = field(default=None, init=False)
    """The renewal of a lease that may have ended, with ``keep_on``."""
    _to_release: dict[str, Partition] = field(factory=dict, init=False)
    """The partitions whose work has ended and that must still be released, by their keys."""
    _is_releasing: bool = field(default=False, init=False)
    _successors: dict[int, Partition] = field(factory=dict, init=False)
    """The partitions that this worker got again before their former work had ended."""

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
    def _keys(self) -> Keys:
        return Keys(self._partitions)

    @property
    def id(self) -> int:
        return self._lease.id

    async def join(self) -> None:
        try:
            await self._lease.begin()
            lease = self._lease.id
            self._report = Report(self._calls, self._runtime, f"{self._keys.reports}{lease}", lease)
            state: State = "drained" if self.is_drained else "active"
            joined = await self._store_worker(state, self._report.put_op())
        except UringError:
            with suppress(UringError):
                await self._lease.end()  # a node may have stored the key
            raise
        except BaseException:
            self._lease.discard()
            raise
        if self._worker.balance == "load":
            self._report.report_loads()
        self._following = [
            self._runtime.spawn(self._or_finish(partial(watch, joined)))
            for watch in (self._follow, self._follow_own_key)
        ]

    async def until_over(self) -> None:
        """Wait until the lease is gone and all work has stopped."""
        await self._changed.until(lambda: self.has_ended)
        await self._until_idle(self._warn())

    async def _warn(self) -> None:
        """Name the work that continues although other workers may have got its partitions."""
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
        self._keeps_parts = bool(self._worker.name and grace and not self.is_drained)
        if not self.has_ended:
            try:
                if self._keeps_parts:
                    self._stop_all("the worker is stopping")
                    await self._store_stopped(grace)
                else:
                    await self._store_worker("leaving")  # each partition moves when its work ends
            except UringError as error:
                self._runtime.log.info(
                    "partitions move only when all work has stopped: {error}", error=error
                )
            finally:  # also if this call is cancelled, because the lease then ends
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
            self.is_drained = is_drained  # for the next lease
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
        ``uring.server.restored_owners``).
        """
        await self.leave(0.0)
        waiting = self._keys.former_worker(self._lease.id)
        await self._calls.txn(then=[delete_op(waiting)], repeatable=True)

    async def _store_stopped(self, grace: float) -> None:
        """Let the partitions wait for this worker after its lease has ended."""
        waiting = await self._calls.grant(max(1.0, grace))
        text = msgspec.json.encode({"worker": self._lease.id}).decode()
        key = self._keys.stopped + self._worker.name
        await self._calls.txn(then=[put_op(key, text, waiting)], repeatable=True)

    async def _retire(self, grace: float) -> None:
        """After ``grace`` seconds, let partitions move although other work has not ended."""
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
        """Stop all requests, and let the lease expire."""
        self._lease.stop()
        self._report.close()
        for running in (*self._following, self._renewing):
            if running is not None:
                running.cancel()

    # -- the lease -------------------------------------------------------------------------------

    async def _store_worker(self, state: State, *also: dict[str, Any]) -> int:
        """Store the key of the worker, and return its create revision.

        A request that was repeated may have stored the key twice.  The worker may have got
        partitions in the meantime.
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
        if self._keeps_on and not self.has_ended:
            self._runtime.log.warn(
                "the work on {name} is still running although {reason}",
                name=self._partitions,
                reason=reason,
            )
            self._renewing = self._runtime.spawn(self._or_finish(self._keep_on))
        else:
            self._finish(reason)

    async def _keep_on(self) -> None:
        """Renew the lease, however long that takes, until a node answers that it has ended."""
        while not self.has_ended:
            await self._runtime.sleep(self._lease.ttl / RENEWALS)
            try:
                await self._calls.keep_alive(self._lease.id)
            except NotFound:
                self._finish("the lease expired or was revoked")
            except UringError as error:
                self._runtime.log.info("could not renew a lease: {error}", error=error)

    def _finish(self, reason: str) -> None:
        """Stop all work, because the lease has ended, or the key of the worker is gone."""
        if self.has_ended:
            return
        self.has_ended = True
        self._report.close()
        for watching in self._following:
            watching.cancel()
        self._stop_all(reason)
        self._changed.notify()

    def _stop_all(self, reason: str) -> None:
        for part in list(self.parts.values()):
            part.stop(None, reason)

    # -- partitions ------------------------------------------------------------------------------

    async def _follow(self, joined: int) -> None:
        prefix = self._keys.owner(self._lease.id)
        async with FollowedKeys(self._context, prefix, joined + 1) as changes:
            async for keys, changed in changes:
                for key in changed:
                    item = keys.get(key)
                    # An older key belonged to another worker with this ID, in another cluster.
                    if item is None or item.created > joined:
                        self._update(int(key[len(prefix) :]), item)

    async def _follow_own_key(self, joined: int) -> None:
        """Finish when the key of the worker is gone: without it, the worker gets no partitions."""
        key = f"{self._keys.workers}{self._lease.id}"
        async with FollowedKeys(self._context, key, joined) as changes:
            async for keys, _ in changes:
                if key not in keys or keys[key].created != joined:
                    break
                about = msgspec.json.decode(keys[key].value)
                self._know_drained(bool(about.get("drained")), changes.revision)
        self._finish("this worker's key was deleted")

    async def _or_finish(self, work: Callable[[], Awaitable[None]]) -> None:
        """Await work without which this worker cannot go on."""
        try:
            await work()
        except self._runtime.Cancelled:
            raise
        except Exception as error:
            self._runtime.log.info("this worker is rejoining: {error}", error=error)
            self.error = error
            self._finish(f"its changes cannot be watched: {error}")

    def _update(self, number: int, item: Item | None) -> None:
        """Handle a change of the key of a partition; ``item`` is None if it was deleted."""
        part = self._successors.get(number) or self.parts.get(number)
        if part is not None and (item is None or item.created != part.token):
            part.stop(None, "it was assigned to another worker")
        if item is None:
            return
        about = msgspec.json.decode(item.value)
        releasing = self._to_release.get(item.key)
        if releasing is not None and releasing.token == item.created:
            releasing.next = about.get("next")  # its work must not begin again
        elif part is None or part.token != item.created:
            if not about.get("released"):
                self._add(number, item, about)
        elif about.get("next") and not about.get("released"):
            part.stop(about["next"])

    def _add(self, number: int, item: Item, about: dict[str, Any]) -> None:
        meter = None
        if self._worker.balance == "load":
            meter = LoadMeter(self._runtime.seconds(), about.get("load"))
        part = Partition(
            calls=self._calls,
            runtime=self._runtime,
            key=item.key,
            number=number,
            count=about["count"],
            token=item.created,
            is_valid=self.is_valid,
            check_lease=self._lease.check,
            killed_after=self._lease.killed_after,
            on_end=self._ended,
            on_failing=self._report.set_failing,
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
        """Let the work on a partition begin, or release it if this worker cannot keep it."""
        self.parts[part.number] = part
        if part._meter is not None:
            self._report.meters[part.number] = part._meter
        if self._is_leaving or part.next or not part.is_held:
            part.stop(part.next, "the worker is stopping")
        else:
            self._on_part(part)

    def _ended(self, part: Partition) -> None:
        """Release a partition whose work has ended."""
        if self.parts.get(part.number) is not part:
            return
        del self.parts[part.number]
        self._report.meters.pop(part.number, None)
        self._report.set_failing(part.number, False)
        waits = self._keeps_parts and part.next is None
        if not waits and not self.has_ended:
            self._to_release[part.key] = part
            if not self._is_releasing:
                self._is_releasing = True
                self._runtime.spawn(self._release())
        successor = self._successors.pop(part.number, None)
        if successor is not None:
            self._begin(successor)
        self._changed.notify()

    async def _release(self) -> None:
        """Tell the keeper which work has ended, in few transactions if many partitions move."""
        try:
            await self._runtime.sleep(0)  # work that ends now is released together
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
        if not done.succeeded and len(parts) > 1:  # one of them already has another owner
            for fence, op in zip(fences, ops, strict=True):
                await self._calls.txn([fence], [op], repeatable=True)

    async def _until_idle(self, meanwhile: Awaitable[None]) -> None:
        """Wait until all work has ended, and is released; then cancel ``meanwhile``."""
        running = self._runtime.spawn(meanwhile)
        try:
            await self._changed.until(lambda: self.is_idle)
        finally:
            running.cancel()
