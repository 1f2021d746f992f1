"""Linearizable reads using Raft's ReadIndex (thesis 6.4).

At most one ReadIndex request is in flight.  All reads that arrive meanwhile share the next one.
"""

import math
from collections.abc import Sequence

from attrs import define, field
from msgspec import Struct

from uring.core.engine.callbacks import Check, Done, IsWanted, always, call_back, with_refusals
from uring.core.keyspace.commands import Query
from uring.errors import Overloaded, Unavailable
from uring.raft_node.settings import NodeSettings


class WaitingRead(Struct):
    """The queries of one request.  ``deadline`` is in seconds on the node's clock."""

    queries: Sequence[Query]
    done: Done
    deadline: float
    check: Check | None = None
    is_wanted: IsWanted = always


@define
class Round:
    """The reads that share one ReadIndex request.  ``index`` is -1 until the leader replies."""

    context: bytes
    reads: list[WaitingRead]
    asked: float
    index: int = -1


@define
class LinearizableReads:
    settings: NodeSettings
    incarnation: int
    caught_up_at: float = field(default=float("-inf"), init=False)
    """The last time at which this node is known to have been up to date.

    Once the node has applied the log up to a read index, this is set to the time at which it
    requested that index.  The node then has everything that was committed before that time.
    """
    waiting: int = field(default=0, init=False)
    confirmations: int = field(default=0, init=False)
    """The number of read indexes that a leader has confirmed to this node."""
    _queue: list[WaitingRead] = field(factory=list, init=False)
    _asking: Round | None = field(default=None, init=False)
    _confirmed: list[Round] = field(factory=list, init=False)
    _rounds: int = field(default=0, init=False)

    def add(
        self,
        queries: Sequence[Query],
        done: Done,
        now: float,
        check: Check | None = None,
        is_wanted: IsWanted = always,
    ) -> None:
        """Queue ``queries`` for the next read index, or fail them all if too many are waiting."""
        if self.waiting + len(queries) <= self.settings.waiting_commands:
            self.waiting += len(queries)
            deadline = now + self.settings.request_timeout
            self._queue.append(WaitingRead(queries, done, deadline, check, is_wanted))
        else:
            error = Overloaded("too many reads are waiting on this node; try again later")
            call_back(done, [error] * len(queries))

    def tokens_changed(self) -> None:
        """Remove the waiting queries that the changed access tokens forbid.

        A removed query's error is delivered later, together with the results of the other queries
        in the same request.
        """
        asking = [] if self._asking is None else [self._asking]
        for reads in (self._queue, *[each.reads for each in (*asking, *self._confirmed)]):
            for read in reads:
                if read.check is not None:
                    problems = read.check(read.queries)
                    pairs = zip(read.queries, problems, strict=True)
                    allowed = [query for query, problem in pairs if not problem]
                    self.waiting -= len(read.queries) - len(allowed)
                    read.queries = allowed
                    read.done = with_refusals(problems, read.done)

    @property
    def is_index_needed(self) -> bool:
        """Whether any reads are waiting for a read index to be requested or confirmed."""
        return self._asking is not None or bool(self._queue)

    def next_context(self, now: float) -> bytes | None:
        """Return a unique ID (Raft's "context") for a ReadIndex request, or None if none is due."""
        asking = self._asking
        if asking is None:
            if not self._queue:
                return None
            asking = self._asking = Round(b"", self._queue, now)
            self._queue = []
        elif now - asking.asked < self.settings.election / 2:
            return None
        # Give each request a new context, so that a delayed reply to an earlier request cannot
        # serve a later read.
        self._rounds += 1
        asking.asked = now
        asking.context = b"%d.%d" % (self.incarnation, self._rounds)
        return asking.context

    def ask_again(self) -> None:
        """Make the request in flight due for a retry, after a leader change or a reconnect."""
        if self._asking is not None:
            self._asking.asked = float("-inf")

    def confirm(self, context: bytes, index: int) -> None:
        """Record the read index that the leader returned for the request ``context``."""
        asking = self._asking
        if asking is not None and asking.context == context:
            asking.index = index
            self.confirmations += 1
            self._confirmed.append(asking)
            self._asking = None

    def ready(self, applied: int) -> list[WaitingRead]:
        """Remove and return the reads whose read index is at most ``applied``."""
        if not self._confirmed:
            return []
        due: list[WaitingRead] = []
        later: list[Round] = []
        for round_ in self._confirmed:
            if round_.index <= applied:
                due.extend(round_.reads)
                self.caught_up_at = max(self.caught_up_at, round_.asked)
            else:
                later.append(round_)
        self._confirmed = later
        self.waiting -= _count(due)
        return due

    def tick(self, now: float) -> None:
        reason = "no leader confirmed the read in time; a majority of the members may be missing"
        self.fail(Unavailable(reason), now)

    def fail(self, error: Unavailable, now: float = math.inf) -> None:
        """Fail the reads whose deadline is ``now`` or earlier."""
        failed: list[WaitingRead] = []

        def keep(reads: list[WaitingRead]) -> list[WaitingRead]:
            failed.extend(read for read in reads if read.deadline <= now)
            return [read for read in reads if read.deadline > now]

        self._queue = keep(self._queue)
        for round_ in self._confirmed:
            round_.reads = keep(round_.reads)
        self._confirmed = [round_ for round_ in self._confirmed if round_.reads]
        if self._asking is not None:
            self._asking.reads = keep(self._asking.reads)
            if not self._asking.reads:
                self._asking = None
        self.waiting -= _count(failed)
        for read in failed:
            call_back(read.done, [error] * len(read.queries))


def _count(reads: Sequence[WaitingRead]) -> int:
    return sum([len(read.queries) for read in reads])
