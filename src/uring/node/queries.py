"""Queries of the present state, and computations for the APIs.  Slow ones run in a thread.

A thread that computes without a pause keeps the interpreter lock for 5 ms whenever the reactor
wants it, which is after every system call.  The switch interval is therefore shorter meanwhile.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import groupby, islice
from typing import Any, TypeVar

from attrs import define
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from uring.engine.callbacks import Done, call_back
from uring.errors import Unavailable
from uring.keyspace.commands import Query, Range
from uring.node.context import Context
from uring.node.reads import WaitingRead
from uring.store.failures import StoreFailed

T = TypeVar("T")
SWITCH_SECONDS = 0.0001
QUICK_KEYS = 100
"""Ranges with a higher limit are read in a thread."""
READS_AT_ONCE = 16
"""The number of requests whose values are in memory at the same time."""

USUAL_SECONDS = sys.getswitchinterval()

_lock = threading.Lock()
_users = 0


@contextmanager
def short_switch_interval() -> Iterator[None]:
    """Let the threads of this process take short turns meanwhile."""
    global _users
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


def _is_slow(query: Query) -> bool:
    if type(query) is not Range:
        return False
    return query.revision > 0 or (bool(query.end) and not 0 < query.limit <= QUICK_KEYS)


def _reads_single_keys(read: WaitingRead) -> bool:
    """Tell whether each query reads the present record of one key, without options."""
    return not [each for each in read.queries if type(each) is not Range or each != Range(each.key)]


def _unreadable(queries: Sequence[Query], why: str) -> list[Any]:
    return [Unavailable(f"the state could not be read: {why}")] * len(queries)


@define(eq=False)
class QueryRunner:
    context: Context

    def run_all(self, reads: Sequence[WaitingRead]) -> None:
        """Run the queries of several requests.  Single keys are read together."""
        for is_plain, run in groupby(reads, _reads_single_keys):
            if not is_plain:
                for read in run:
                    self.run(read.queries, read.done)
                continue
            while part := list(islice(run, READS_AT_ONCE)):
                self._get_keys(part)

    def _get_keys(self, reads: Sequence[WaitingRead]) -> None:
        machine, state = self.context.state_machine, self.context.directory.state
        queries: list[Any] = [query for read in reads for query in read.queries]
        try:
            answers = machine.get_keys(state.begin(), [query.key for query in queries])
        except StoreFailed as problem:  # the node stops with its next write
            answers = _unreadable(queries, str(problem))
        end = 0
        for read in reads:
            start, end = end, end + len(read.queries)
            call_back(read.done, answers[start:end])

    def run(self, queries: Sequence[Query], done: Done) -> None:
        """Run the queries of one request."""
        machine, state = self.context.state_machine, self.context.directory.state
        if not any(map(_is_slow, queries)):
            try:
                answers = [machine.query(state, query) for query in queries]
            except StoreFailed as problem:  # the node stops with its next write
                answers = _unreadable(queries, str(problem))
            call_back(done, answers)
            return

        def finished(result: Any) -> None:
            if isinstance(result, Failure):  # the state was replaced meanwhile, or its disk failed
                result = _unreadable(queries, result.getErrorMessage())
            call_back(done, result)

        if not self.read(lambda view: [machine.query(view, query) for query in queries], finished):
            call_back(done, _unreadable(queries, "it is being replaced; try again"))

    def read(self, work: Callable[[Any], Any], done: Callable[[Any], None]) -> bool:
        """Call ``work`` with a view of the state in a thread, then ``done`` with its result.

        The result may be a Failure.  Returns False, and does nothing, while the state is being
        replaced, or if its store has failed.
        """
        context = self.context
        if context.installing or context.directory.failed:
            return False
        opening = context.directory.state.open_view()

        def read() -> Any:
            view = opening.write()
            try:
                with short_switch_interval():
                    return work(view)
            finally:
                view.close()

        def finished(result: Any) -> None:
            opening.done()
            done(result)

        context.reader.submit(read, finished)
        return True

    def compute(self, work: Callable[[], T]) -> Deferred[T]:
        def compute() -> T:
            with short_switch_interval():
                return work()

        result: Deferred[T] = Deferred()
        self.context.background.submit(compute, partial(call_back, result.callback))
        return result
