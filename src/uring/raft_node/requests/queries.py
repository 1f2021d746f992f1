"""Queries of the present state, and computations for the APIs.  Slow ones run in a thread.

The work of a query is not known in advance.  So it begins in the reactor or in the reader's thread,
each with a small budget.  If that is not enough, it begins again at the next place, and finally in
the scanner's thread, where it delays only other long queries.

A thread that computes without a pause keeps the interpreter lock for 5 ms whenever the reactor
wants it, which is after every system call.  The switch interval is therefore shorter meanwhile.
"""

from __future__ import annotations

import sys
import threading
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import groupby
from typing import Any, TypeVar

from attrs import define, field
from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall
from twisted.python.failure import Failure

from uring.core.engine.callbacks import Check, Done, call_back
from uring.core.keyspace.commands import Op, Query, Range, RangeResult, Txn, TxnResult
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

T = TypeVar("T")
SWITCH_SECONDS = 0.0001
QUICK_KEYS = 100
"""Ranges with a higher limit are read in a thread, unless they stay within SMALL_BUDGET."""
QUICK_PARTS = 400
"""Transactions with more comparisons and operations always are."""
SMALL_BUDGET = Budget(keys=QUICK_KEYS, size=128 << 10)
"""A thread must wait until the pending changes are written, which a short list need not."""
REACTOR_BUDGET = Budget(keys=1000, size=2 << 20)
READER_BUDGET = Budget(keys=20_000, size=8 << 20)
SCANS_MAX = 256
"""Requests that wait for the scanner."""
KEYS_AT_ONCE = 64
"""Single keys are read together, until they are this many."""
TURN_BYTES = 8 << 20
"""After answers of this size, which the APIs encode at once, the reactor handles other events."""

REPLACED = "it is being replaced; try again"

USUAL_SECONDS = sys.getswitchinterval()

_lock = threading.Lock()
_users = 0
_is_allowed = False


def allow_short_switch_interval() -> None:
    """Allow changes of the interpreter's switch interval.  For a node with a process of its own."""
    global _is_allowed
    _is_allowed = True


@contextmanager
def short_switch_interval() -> Iterator[None]:
    """Let the threads of this process take short turns meanwhile."""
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
    """Tell whether a query is too much for the reactor, whichever keys exist."""
    if type(query) is Txn:
        ops = (*query.then, *query.otherwise)
        return count_parts(query) > QUICK_PARTS or any(map(_is_slow, ops))
    return type(query) is Range and query.revision > 0


def _is_open_ended(query: Query | Op) -> bool:
    """Tell whether a query visits many keys if they exist."""
    if type(query) is Txn:
        return any(map(_is_open_ended, (*query.then, *query.otherwise)))
    if type(query) is not Range or not query.end:
        return False
    return not 0 < query.limit <= QUICK_KEYS or query.count_all or query.count_only


def _reads_single_keys(read: WaitingRead) -> bool:
    """Tell whether each query reads the present record of one key, without options."""
    return not [each for each in read.queries if type(each) is not Range or each != Range(each.key)]


def _unreadable(queries: Sequence[Query], why: str) -> list[Any]:
    return [Unavailable(f"the state could not be read: {why}")] * len(queries)


def _finish(queries: Sequence[Query], done: Done, result: Any) -> None:
    if isinstance(result, Failure):  # the state was replaced meanwhile, or its disk failed
        result = _unreadable(queries, result.getErrorMessage())
    call_back(done, result)


def _size_of(answers: Sequence[Any]) -> int:
    """Return the size of the values in answers that are within the budget of the reactor."""
    size = 0
    for each in answers:
        if type(each) is RangeResult:
            for item in each.items:
                size += len(item.record)
        elif type(each) is TxnResult:
            size += _size_of(each.results)
        elif type(each) is tuple:  # a lease and its keys
            size += sum(map(len, each[1]))
    return size


def _groups(reads: Sequence[WaitingRead]) -> Iterator[list[WaitingRead]]:
    """Yield requests for single keys, which are read together, and each other request alone."""
    for is_plain, run in groupby(reads, _reads_single_keys):
        group = list[WaitingRead]()
        count = 0
        for read in run:
            group.append(read)
            count += len(read.queries)
            if count >= KEYS_AT_ONCE or not is_plain:
                yield group
                group = []
                count = 0
        if group:
            yield group


@define(eq=False)
class QueryRunner:
    context: Context
    cursors: Cursors = field(factory=lambda: Cursors(threading.Lock()), init=False)
    _answered: int = field(default=0, init=False)
    """The size of the answers since the reactor was last given a pause."""
    _later: deque[WaitingRead] = field(factory=deque, init=False)
    """The requests that have come when that was too much."""
    _call: IDelayedCall | None = field(default=None, init=False)
    _scans: int = field(default=0, init=False)

    def run(self, queries: Sequence[Query], done: Done, check: Check | None = None) -> None:
        """Run the queries of one request."""
        self.run_all([WaitingRead(queries, done, 0.0, check)])

    def run_all(self, reads: Sequence[WaitingRead]) -> None:
        """Run the queries of several requests."""
        for group in _groups(reads):
            if self._answered < TURN_BYTES:
                self._answered += self._run(group)
                continue
            for read in group:
                self._later.append(replace(read, done=self._checked_again(read)))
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
        """Run some of the requests that wait.  New ones need not wait for the others."""
        self._call = None
        self._answered = 0
        size = 0
        while self._later and size < TURN_BYTES:
            read = self._later.popleft()
            if self.context.installing:
                call_back(read.done, _unreadable(read.queries, REPLACED))
            else:
                size += self._run([read])
        if self._later:
            self._continue_later()

    def _checked_again(self, read: WaitingRead) -> Done:
        """Return the callback for answers from a later state, in which the token may be gone."""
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
        """Answer a group of requests, or pass it to a thread.  Return the size of the answers."""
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
            self._read_in_thread(queries, self._checked_again(reads[0]))
            return 0
        except StoreFailed as problem:  # the node stops with its next write
            answers = _unreadable(queries, str(problem))
        end = 0
        for read in reads:
            start, end = end, end + len(read.queries)
            call_back(read.done, answers[start:end])
        return _size_of(answers)

    # -- in threads ------------------------------------------------------------------------------

    def _read_in_thread(self, queries: Sequence[Query], done: Done) -> None:
        def work(view: StateView) -> list[Any] | None:
            try:
                return answer_within(view, queries, READER_BUDGET, cursors=self.cursors)
            except OverBudget:
                return None

        def finished(result: Any) -> None:
            if result is None:
                self._scan(queries, done)
            else:
                _finish(queries, done, result)

        if not self.read(work, finished):
            call_back(done, _unreadable(queries, REPLACED))

    def _scan(self, queries: Sequence[Query], done: Done) -> None:
        def finished(result: Any) -> None:
            self._scans -= 1
            _finish(queries, done, result)

        context = self.context
        work = partial(answer, queries=queries, cursors=self.cursors)
        if self._scans >= SCANS_MAX:
            problem = Overloaded("too many long reads are waiting on this node; try again later")
            call_back(done, [problem] * len(queries))
        elif context.runner.is_running and self.read(work, finished, context.scanner):
            self._scans += 1
        else:
            call_back(done, _unreadable(queries, REPLACED))

    def complete(self, done: Done, results: Sequence[Any]) -> None:
        """Answer with the results of commands, after reading the values that they lack."""
        unknown = OutcomeUnknown("the transaction was carried out, but its result was lost")
        instead = [unknown if is_incomplete(each) else each for each in results]

        def work(view: StateView) -> list[Any]:
            return [complete(view, each) for each in results]

        def finished(found: list[Any] | Failure) -> None:
            call_back(done, instead if isinstance(found, Failure) else found)

        context = self.context
        is_needed = unknown in instead and context.runner.is_running
        if not (is_needed and self.read(work, finished, context.scanner)):
            call_back(done, instead)

    def read(
        self,
        work: Callable[[StateView], T],
        done: Callable[[T | Failure], None],
        thread: Thread | None = None,
    ) -> bool:
        """Call ``work`` with a view of the state in a thread, then ``done`` with its result.

        The result may be a Failure.  Returns False, and does nothing, while the state is being
        replaced, or if its store has failed.
        """
        context = self.context
        if context.installing or context.directory.failed:
            return False
        view = context.directory.state.view()

        def read() -> T:
            try:
                with short_switch_interval():
                    return work(view)
            finally:
                view.close()

        (thread or context.reader).submit(read, done)
        return True

    def compute(self, work: Callable[[], T]) -> Deferred[T]:
        def compute() -> T:
            with short_switch_interval():
                return work()

        result: Deferred[T] = Deferred()
        self.context.background.submit(compute, partial(call_back, result.callback))
        return result
