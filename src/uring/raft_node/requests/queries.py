"""Runs queries against the local state, and computations for the APIs.  Slow ones use a thread.

A query's cost is not known in advance, so it starts in the reactor or in the reader thread, each of
which has a small work budget.  A query that exceeds the reactor's budget is restarted in the reader
thread.  If it exceeds that budget too, it is restarted in the scanner thread, where it delays only
other long queries.

The reactor releases the GIL for every system call, and a CPU-bound thread then keeps the GIL for 5
ms.  To keep the reactor responsive, the interpreter's switch interval is shortened while such a
thread runs.
"""

import sys
import threading
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from functools import partial
from itertools import groupby
from typing import Any

from attrs import define, field
from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall
from twisted.python.failure import Failure

from uring.core.engine.callbacks import Check, Done, IsWanted, always, call_back
from uring.core.keyspace.commands import GetLeases, Op, Query, Range, RangeResult, Txn, TxnResult
from uring.core.keyspace.omitted_values import complete, is_incomplete
from uring.core.keyspace.paging import Cursors
from uring.core.keyspace.queries import answer, answer_within
from uring.core.keyspace.txn_validation import count_parts
from uring.core.keyspace.work_budget import Budget, OverBudget
from uring.errors import OutcomeUnknown, Overloaded, Unavailable
from uring.raft_node.context import Context
from uring.raft_node.interfaces import Thread
from uring.raft_node.requests.linearizable_reads import WaitingRead
from uring.raft_node.store.failures import StoreFailed
from uring.raft_node.store.view import StateView

SWITCH_SECONDS = 0.0001
QUICK_KEYS = 100
"""A range read gets the full REACTOR_BUDGET only if it asks for at most this many keys."""
QUICK_PARTS = 400
"""A transaction with more comparisons and operations than this always runs in a thread."""
SMALL_BUDGET = Budget(keys=QUICK_KEYS, size=128 << 10)
"""The budget for trying a potentially large range read in the reactor before using a thread.

Most ranges turn out to be short.  A thread would be slower for them, because it can only read after
the pending changes have been written to the database.
"""
REACTOR_BUDGET = Budget(keys=1000, size=2 << 20)
READER_BUDGET = Budget(keys=20_000, size=8 << 20)
SCANS_MAX = 256
"""The maximum number of requests that may be queued for the scanner thread."""
KEYS_AT_ONCE = 64
"""The number of single-key reads to combine into one batch."""
TURN_BYTES = 8 << 20
"""Queries yield to the reactor after producing this many bytes of results.

Otherwise encoding the responses would block the reactor for too long.
"""
TURN_SECONDS = 0.01
"""Range reads also yield to the reactor after this time.

A range can be slow without producing results: a folder listing seeks once for each folder, and may
then move to a thread.  Each seek releases the GIL, which is slow to get back on a busy machine.
"""

REPLACED = "it is being replaced; try again"

USUAL_SECONDS = sys.getswitchinterval()

_lock = threading.Lock()
_users = 0
_is_allowed = False


def allow_short_switch_interval() -> None:
    """Enable :func:`short_switch_interval`.

    The switch interval is a global setting, so call this only if the node has the process to
    itself.
    """
    global _is_allowed
    _is_allowed = True


@contextmanager
def short_switch_interval() -> Iterator[None]:
    """Shorten the interpreter's thread switch interval for the duration of the block."""
    global _users
    if not _is_allowed:
        yield
        return
    with _lock:
        _users += 1
        sys.setswitchinterval(SWITCH_SECONDS)
    try:
        yield
    finally:
        with _lock:
            _users -= 1
            if not _users:
                sys.setswitchinterval(USUAL_SECONDS)


def _is_slow(query: Query | Op) -> bool:
    """Return whether a query is too expensive for the reactor, regardless of which keys exist."""
    if type(query) is Txn:
        ops = (*query.then, *query.otherwise)
        return count_parts(query) > QUICK_PARTS or any(map(_is_slow, ops))
    return type(query) is Range and query.revision > 0


def _is_open_ended(query: Query | Op) -> bool:
    """Return whether a query may visit many keys, depending on how many exist in its range."""
    if type(query) is Txn:
        return any(map(_is_open_ended, (*query.then, *query.otherwise)))
    if type(query) is GetLeases:
        return query.count > 1  # it seeks once for each lease, which costs more than visiting a key
    if type(query) is not Range or not query.end:
        return False
    return not 0 < query.limit <= QUICK_KEYS or query.count_all or query.count_only


def _has_range(query: Query | Op) -> bool:
    if type(query) is Txn:
        return any(map(_has_range, (*query.then, *query.otherwise)))
    return type(query) is GetLeases or (type(query) is Range and bool(query.end))


def _reads_single_keys(read: WaitingRead) -> bool:
    """Return whether every query is a plain read of one key's current value, without options."""
    return not [each for each in read.queries if type(each) is not Range or each != Range(each.key)]


def _unreadable(queries: Sequence[Query], why: str) -> list[Any]:
    return [Unavailable(f"the state could not be read: {why}")] * len(queries)


def _finish(queries: Sequence[Query], done: Done, result: Any) -> None:
    # ``result`` is a Failure if a snapshot replaced the state during the read, or if the disk
    # failed.
    if isinstance(result, Failure):
        result = _unreadable(queries, result.getErrorMessage())
    call_back(done, result)


def _size_of(answers: Sequence[Any]) -> int:
    """Return the total bytes of the values in results that were read in the reactor."""
    size = 0
    for each in answers:
        if type(each) is RangeResult:
            for item in each.items:
                size += len(item.record)
        elif type(each) is TxnResult:
            size += _size_of(each.results)
        elif type(each) is tuple:  # The result of GetLease: a lease and its keys.
            size += sum(map(len, each[1]))
    return size


def _groups(reads: Sequence[WaitingRead]) -> Iterator[tuple[bool, list[WaitingRead]]]:
    """Group consecutive single-key requests into batches.  Yield any other request alone.

    Each group follows a flag that says whether it is such a batch.
    """
    for is_plain, run in groupby(reads, _reads_single_keys):
        group = list[WaitingRead]()
        count = 0
        for read in run:
            group.append(read)
            count += len(read.queries)
            if count >= KEYS_AT_ONCE or not is_plain:
                yield is_plain, group
                group = []
                count = 0
        if group:
            yield is_plain, group


@define(eq=False)
class QueryRunner:
    context: Context
    cursors: Cursors = field(factory=lambda: Cursors(threading.Lock()), init=False)
    _answered: int = field(default=0, init=False)
    """The size of the results produced since queries last yielded to the reactor, in bytes."""
    _range_seconds: float = field(default=0.0, init=False)
    """The time that range reads have taken since then."""
    _later: deque[WaitingRead] = field(factory=deque, init=False)
    """The requests deferred to a later reactor iteration, by TURN_BYTES or TURN_SECONDS."""
    _call: IDelayedCall | None = field(default=None, init=False)
    _scans: int = field(default=0, init=False)

    def run(
        self,
        queries: Sequence[Query],
        done: Done,
        check: Check | None = None,
        is_wanted: IsWanted = always,
    ) -> None:
        """Run the queries of one request."""
        self.run_all([WaitingRead(queries, done, 0.0, check, is_wanted)])

    def run_all(self, reads: Sequence[WaitingRead]) -> None:
        """Run the queries of several requests."""
        for is_plain, group in _groups(reads):
            if self._answered >= TURN_BYTES:
                self._defer(group)
            elif is_plain or not any(map(_has_range, group[0].queries)):
                self._answered += self._run(group)
            elif self._range_seconds < TURN_SECONDS:
                self._run_timed(group)
            else:
                self._defer(group)

    def _run_timed(self, reads: Sequence[WaitingRead]) -> None:
        clock = self.context.clock
        began = clock.seconds()
        self._answered += self._run(reads)
        self._range_seconds += clock.seconds() - began
        if self._range_seconds >= TURN_SECONDS and self.context.runner.is_running:
            self._continue_later()  # so that the next iteration's requests are not deferred

    def _defer(self, reads: Sequence[WaitingRead]) -> None:
        for read in reads:
            if read.queries:
                self._later.append(replace(read, done=self._checked_again(read)))
            else:
                # The node's check that it is up to date must not wait for clients' reads, because
                # the next check starts only after this one.
                call_back(read.done, [])
        self._continue_later()

    def stop(self) -> None:
        if self._call is not None:
            self._call.cancel()
            self._call = None
        while self._later:
            read = self._later.popleft()
            call_back(read.done, _unreadable(read.queries, "the node is stopping"))

    def _continue_later(self) -> None:
        if self._call is None:
            self._call = self.context.clock.callLater(0, self._continue)

    def _continue(self) -> None:
        """Run deferred requests for TURN_BYTES or TURN_SECONDS, then yield to the reactor.

        New requests have limits of their own, so that they can still run immediately.
        """
        self._call = None
        self._answered = 0
        self._range_seconds = 0.0
        clock = self.context.clock
        end = clock.seconds() + TURN_SECONDS
        size = 0
        while self._later and size < TURN_BYTES and clock.seconds() < end:
            read = self._later.popleft()
            if self.context.installing:
                call_back(read.done, _unreadable(read.queries, REPLACED))
            else:
                size += self._run([read])
        if self._later:
            self._continue_later()

    def _checked_again(self, read: WaitingRead) -> Done:
        """Wrap the callback of a deferred read, to recheck its permissions if the tokens change.

        The recheck is needed because a deferred read sees a later state, in which the client's
        token may have been revoked.
        """
        access = self.context.access
        revision = self.context.access.revision

        def done(answers: Sequence[Any]) -> None:
            if read.check is not None and access.revision != revision:
                pairs = zip(read.check(read.queries), answers, strict=True)
                answers = [problem or each for problem, each in pairs]
            read.done(answers)

        return done

    # -- in the reactor --------------------------------------------------------------------------

    def _run(self, reads: Sequence[WaitingRead]) -> int:
        """Run a group of requests in the reactor, and return the size of the results in bytes.

        If the group is too expensive for the reactor, pass it to a thread and return 0.
        """
        machine = self.context.state_machine
        state = self.context.directory.state
        queries: list[Any] = [query for read in reads for query in read.queries]
        try:
            if len(reads) > 1 or _reads_single_keys(reads[0]):
                answers = machine.get_keys(state.begin(), [query.key for query in queries])
            elif any(map(_is_slow, queries)):
                raise OverBudget
            else:
                budget = SMALL_BUDGET if any(map(_is_open_ended, queries)) else REACTOR_BUDGET
                answers = answer_within(state, queries, budget, charges_values=True)
        except OverBudget:
            self._read_in_thread(queries, self._checked_again(reads[0]), reads[0].is_wanted)
            return 0
        # Fail only these queries.  The node will stop when it next writes to the failed store.
        except StoreFailed as problem:
            answers = _unreadable(queries, str(problem))
        end = 0
        for read in reads:
            start, end = end, end + len(read.queries)
            call_back(read.done, answers[start:end])
        return _size_of(answers)

    # -- in threads ------------------------------------------------------------------------------

    def _read_in_thread(self, queries: Sequence[Query], done: Done, is_wanted: IsWanted) -> None:
        def work(view: StateView) -> list[Any] | None:
            try:
                return answer_within(view, queries, READER_BUDGET, cursors=self.cursors)
            except OverBudget:
                return None

        def finished(result: Any) -> None:
            if result is None:
                self._scan(queries, done, is_wanted)
            else:
                _finish(queries, done, result)

        if not self.read(work, finished):
            call_back(done, _unreadable(queries, REPLACED))

    def _scan(self, queries: Sequence[Query], done: Done, is_wanted: IsWanted) -> None:
        def work(view: StateView) -> list[Any]:
            view.is_wanted = is_wanted
            return answer(view, queries, self.cursors)

        def finished(result: Any) -> None:
            self._scans -= 1
            _finish(queries, done, result)

        context = self.context
        if self._scans >= SCANS_MAX:
            problem = Overloaded("too many long reads are waiting on this node; try again later")
            call_back(done, [problem] * len(queries))
        elif context.runner.is_running and self.read(work, finished, context.scanner):
            self._scans += 1
        else:
            call_back(done, _unreadable(queries, REPLACED))

    def complete(self, done: Done, results: Sequence[Any]) -> None:
        """Fill in the values that the state machine omitted from ``results``, then call ``done``.

        The values are read in the planner thread, so that a write does not wait for long queries.
        """
        unknown = OutcomeUnknown("the transaction was carried out, but its result was lost")
        instead = [unknown if is_incomplete(each) else each for each in results]

        def work(view: StateView) -> list[Any]:
            return [complete(view, each) for each in results]

        def finished(found: list[Any] | Failure) -> None:
            call_back(done, instead if isinstance(found, Failure) else found)

        context = self.context
        is_needed = unknown in instead and context.runner.is_running
        if not (is_needed and self.read(work, finished, context.planner)):
            call_back(done, instead)

    def read[T](
        self,
        work: Callable[[StateView], T],
        done: Callable[[T | Failure], None],
        thread: Thread | None = None,
    ) -> bool:
        """Run ``work`` on a view of the state in a thread, then call ``done`` with its result.

        If ``work`` raises an exception, ``done`` receives a Failure.  Return False without doing
        anything if a snapshot is being installed, or if the store has failed.
        """
        context = self.context
        if context.installing or context.directory.failed:
            return False
        view = context.directory.state.view()

        def read() -> T:
            with closing(view), short_switch_interval():
                return work(view)

        (thread or context.reader).submit(read, done)
        return True

    def compute[T](self, work: Callable[[], T], is_plan: bool) -> Deferred[T]:
        def compute() -> T:
            with short_switch_interval():
                return work()

        result: Deferred[T] = Deferred()
        thread = self.context.planner if is_plan else self.context.reporter
        thread.submit(compute, partial(call_back, result.callback))
        return result
