"""Tells one worker which partitions to start and to stop, and releases those that it confirms.

Only a confirmation releases a partition.  After a resume, the node cannot know whether the worker
has started one, so it asks for a confirmation even if it has sent no Start itself.
"""

from collections import OrderedDict
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.changes import Change
from uring.core.keyspace.commands import Range, Txn
from uring.core.keyspace.ranges import prefix_range
from uring.core.partitions.model import Owned, WorkerRecord, WorkerReport, load, stored
from uring.core.recipes.assignments import AssignmentKeys
from uring.core.recipes.partition_workers import Report, release_op
from uring.core.recipes.transactions import Transaction, compare
from uring.core.watch import Notification, Sink, Subscription, Watch
from uring.errors import Conflict, NotFound, Unavailable, UringError
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.encoding import replies
from uring.request_handlers.encoding.values import dumps
from uring.request_handlers.recipe_transactions import as_command
from uring.request_handlers.websocket.command_order import CommandOrder
from uring.request_handlers.websocket.work.failures import error_text, ownership_of, store_error
from uring.request_handlers.websocket.work.items import ItemSender
from uring.request_handlers.websocket.work.messages import (
    Drained,
    Failed,
    Join,
    Joined,
    Notice,
    Start,
    Stop,
)
from uring.request_handlers.websocket.work.reports import Reporter
from uring.request_handlers.websocket.work.reservation import Reservation
from uring.request_handlers.websocket.work.worker_keys import WorkerKeys, leave, register

_log = Logger(namespace="uring.websocket")


class _Order(NamedTuple):
    """The order to run or to stop one partition."""

    token: int
    stops: bool
    releases: bool
    """Whether a confirmation releases it.  If not, it stays reserved for the worker's restart."""


@define(eq=False)
class Membership(Sink):
    _engine: Engine
    _order: CommandOrder
    _clock: Any
    _limits: Limits
    _given: Join
    _send: Callable[[bytes], None]
    is_full: Callable[[], bool]
    _on_reply: Callable[[], None]
    """Called exactly once, when the Join is answered or is known to get no reply."""
    _on_end: Callable[[], None]
    keys: WorkerKeys = field(init=False)
    _token: int = field(default=0, init=False)
    """The create revision of the worker's key."""
    _about: WorkerRecord = field(factory=WorkerRecord, init=False)
    _owned: dict[int, Owned] = field(factory=dict, init=False)
    """The partitions that the worker has not released."""
    _sent: dict[int, _Order] = field(factory=dict, init=False)
    _unsent: OrderedDict[int, None] = field(factory=OrderedDict, init=False)
    """The partitions whose order may have changed.  A slow worker gets only the latest one."""
    _watches: list[Subscription] = field(factory=list, init=False)
    _reporter: Reporter | None = field(default=None, init=False)
    """None until the Join is answered."""
    _items: ItemSender | None = field(default=None, init=False)
    _reservation: Reservation | None = field(default=None, init=False)
    _is_lost: bool = field(default=False, init=False)
    _is_closed: bool = field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        self.keys = WorkerKeys.of(self._given)

    @property
    def rid(self) -> int:
        return self._given.rid

    def start(self) -> None:
        joining = Deferred.fromCoroutine(self._join())
        joining.addErrback(self.fail)
        joining.addCallback(lambda result: self._on_reply())

    def close(self) -> None:
        """Stop sending messages.  The worker keeps its partitions."""
        if self._is_closed:
            return
        self._is_closed = True
        for each in self._watches:
            each.close()
        if self._items is not None:
            self._items.close()
        if self._reservation is not None:
            self._reservation.close()
        if self._reporter is not None:
            self._reporter.close(is_registered=not self._is_lost)

    def resume(self) -> None:
        if self._reporter is not None:
            self._reporter.set_unread(False)
            self._send_orders()
        if self._items is not None:
            self._items.resume()

    # -- the worker's commands -------------------------------------------------------------------

    async def _join(self) -> None:
        engine, keys = self._engine, self.keys
        keys.require_access(engine)
        self._token = self._given.token or await register(engine, self._order, keys, self._given)
        owners = keys.of_set.owner(keys.lease)
        # This read waits until the node has caught up.  A lagging node could start a partition that
        # the worker has already confirmed as stopped.
        singles = (Range(stored(each)) for each in (keys.of_set.count, keys.worker, keys.report))
        results = await read(engine, prefix_range(owners), *singles)
        found = load(keys.name, (item for each in results for item in each.items))
        own = found.worker_keys.get(keys.lease)
        if own is None or own.create_revision != self._token:
            raise NotFound(
                f"{keys.name!r} has no worker with this lease and the token of its Join's reply; "
                "if those are right, stop all work, and join with a new lease ID"
            )
        if self._is_closed:
            return
        revision = results[0].revision
        for prefix in (owners, keys.worker, keys.report):
            watch = Watch(prefix=stored(prefix), start=revision + 1)
            self._watches.append(engine.watch(watch, self))
        self._about = found.workers[keys.lease]
        self._owned = {each.number: each for each in filter(found.is_served, found.owned)}
        self._unsent = OrderedDict.fromkeys(self._owned)
        self._begin_reports(found.reports.get(keys.lease, WorkerReport()))
        tokens = {number: each.token for number, each in self._owned.items()}
        data = Joined(self._token, revision, found.count, bool(self._about.drained), tokens)
        self._send(replies.reply(self._given.rid, 200, data))
        self.resume()
        self._follow_reservation()

    def _follow_reservation(self) -> None:
        about = self._about
        is_reserved = about.is_restarting and not about.is_leaving
        if is_reserved and self._reservation is None and not self._is_closed:
            self._reservation = Reservation(self._engine, self.keys, about.name, self.fail)
            self._reservation.start()

    def _begin_reports(self, last: WorkerReport) -> None:
        report = Report(last.seen, loads=dict(last.loads), unread_since=last.unread_since)
        report.failing = self._owned.keys() & last.failing
        report.errors = {n: text for n, text in last.errors.items() if n in report.failing}
        self._reporter = Reporter(self._engine, self._clock, self.keys, self._token, report)
        if self.keys.assignments is not None:
            # Until a partition is counted again, it keeps its load.
            report.item_counts = {n: round(it) for n, it in last.loads.items() if n in self._owned}
            keys = AssignmentKeys(self.keys.assignments)
            backlog = self._limits.backlog_bytes
            self._items = ItemSender(self._engine, self._clock, keys, backlog, self)

    def confirm(self, number: int, token: int) -> Txn | None:
        """Return the transaction that releases a stopped partition, or None if it stays reserved.

        Raises Conflict unless the worker was told to stop it.
        """
        self._require_reply()
        order = self._order_for(number)
        if order is None or order.token != token:
            raise not_owned(number, token)
        # A confirmation can be delayed.  If the worker could give a partition up by itself, a
        # resume could start it again before that confirmation releases it.
        if not order.stops:
            raise Conflict(f"partition {number} was not told to stop; to stop all, send Leave")
        if not order.releases:
            return None
        ownership = self._owned[number].ownership
        key = self.keys.of_set.owner(self.keys.lease, number)
        release = release_op(key, ownership.count, ownership.next, False)
        return as_command(Transaction([compare(key, "created", token)], [release]))

    def note_failure(self, given: Failed) -> Txn | None:
        """Record a partition's error, or return the transaction that stores an item's."""
        self._require_reply()
        assert self._reporter is not None
        owned = ownership_of(given, self._owned)
        if given.item is not None:
            return store_error(self.keys, owned, given.item, given)
        self._reporter.set_error(owned.number, error_text(given))
        return None

    async def leave(self, grace: float) -> None:
        self._require_reply()
        await leave(self._engine, self.keys, self._about, grace)

    def _require_reply(self) -> None:
        if self._reporter is None:
            raise Unavailable("the Join has not been answered yet; try again after its reply")

    # -- messages to the worker ------------------------------------------------------------------

    def _order_for(self, number: int) -> _Order | None:
        owned = self._owned.get(number)
        if owned is None:
            return None
        releases = owned.ownership.next is not None or self._about.is_leaving
        return _Order(owned.token, releases or self._about.is_restarting, releases)

    def _send_orders(self) -> None:
        while self._unsent and not (self._is_closed or self._note_if_full()):
            number, _ = self._unsent.popitem(last=False)
            before = self._sent.pop(number, None)
            order = self._order_for(number)
            if order is not None:
                self._sent[number] = order
            if order == before:
                continue
            if before and not before.stops and (order is None or order.token != before.token):
                self._send_stop(number, before.token)  # someone has edited the ownership
            if order is not None and order.stops:
                self._send_stop(number, order.token)
            elif order is not None:
                self._send_start(self._owned[number])

    def _send_start(self, owned: Owned) -> None:
        assert self._reporter is not None
        fence = compare(self.keys.of_set.owner(owned.worker, owned.number), "created", owned.token)
        start = Start(self._given.rid, owned.number, owned.ownership.count, owned.token, [fence])
        self._reporter.report.seen = max(self._reporter.report.seen, owned.token)
        self._reporter.store_soon()
        if self._items is not None:
            self._items.start(start)
        self.send(start)

    def _send_stop(self, number: int, token: int) -> None:
        assert self._reporter is not None
        self._reporter.report.item_counts.pop(number, None)
        if self._items is not None:
            self._items.stop(number)
        self.send(Stop(self._given.rid, number, token))

    def send(self, notice: Notice) -> None:
        if not self._is_closed:
            self._send(dumps({type(notice).__name__: notice}))
            self._note_if_full()

    def _note_if_full(self) -> bool:
        if (is_full := self.is_full()) and self._reporter is not None:
            self._reporter.set_unread(True)
        return is_full

    def count_items(self, number: int, items: int) -> None:
        assert self._reporter is not None
        self._reporter.report.item_counts[number] = items
        self._reporter.store_soon()

    def fail(self, failure: Failure) -> None:
        error = failure.value
        if not isinstance(error, UringError):
            _log.failure("unexpected error while serving a worker", failure=failure)
            error = replies.INTERNAL
        rid = self._given.rid
        if self._reporter is None:
            self._end(replies.refusal(rid, error))
        else:
            ended = {"rid": rid, "code": error.status, "error": replies.problem(error)}
            self._end(dumps({"Ended": ended}))

    def _end(self, message: bytes) -> None:
        if not self._is_closed:
            self.close()
            self._on_end()
            self._send(message)

    # -- the watches -----------------------------------------------------------------------------

    @property
    def full(self) -> bool:
        """Always False, because the changes replace one entry for each partition."""
        return False

    def on_events(self, batch: Sequence[Notification]) -> None:
        for change in (event for each in batch for event in each.events if type(event) is Change):
            self._apply(change)
        self._send_orders()

    def _apply(self, change: Change) -> None:
        assert self._reporter is not None
        lease = self.keys.lease
        now = load(self.keys.name, filter(None, [change.kv]))
        if change.name == stored(self.keys.worker):
            self._update_worker(now.workers.get(lease), change.revision)
        elif report := now.reports.get(lease):
            self._reporter.note_stored(report.unread_since)
        else:
            previous = load(self.keys.name, filter(None, [change.previous])).owned
            for each in previous:
                self._owned.pop(each.number, None)
                self._unsent[each.number] = None
            for each in now.owned:
                # An older key belongs to a worker that had the same lease ID in another cluster.
                if each.token > self._token and not each.ownership.released:
                    self._owned[each.number] = each
                    self._unsent[each.number] = None
            for each in previous:
                if each.number not in self._owned:
                    self._reporter.set_error(each.number, None)

    def _update_worker(self, about: WorkerRecord | None, revision: int) -> None:
        rid = self._given.rid
        if about is None:
            self._is_lost = True
            self._end(dumps({"Lost": {"rid": rid, "revision": revision}}))
            return
        before, self._about = self._about, about
        self._unsent |= dict.fromkeys(self._owned)
        if bool(about.drained) != bool(before.drained) and not about.is_leaving:
            self.send(Drained(rid, bool(about.drained)))
        self._follow_reservation()

    def ended(self, error: UringError, resume: int | None) -> None:
        self.fail(Failure(error))


def not_owned(number: int, token: int) -> Conflict:
    return Conflict(
        f"this worker does not own partition {number} with the token {token}, so there is nothing "
        "to confirm"
    )
