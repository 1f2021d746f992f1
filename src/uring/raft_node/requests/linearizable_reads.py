"""Linearizable reads: reads that wait share one ReadIndex request at a time (thesis 6.4)."""

from __future__ import annotations

import math
from collections.abc import Sequence

from attrs import define, field
from msgspec import Struct

from uring.core.engine.callbacks import Check, Done, call_back, with_refusals
from uring.core.keyspace.commands import Query
from uring.errors import Overloaded, Unavailable
from uring.raft_node.settings import NodeSettings


class WaitingRead(Struct):
    """The queries of one request.  ``deadline`` is in seconds of the node's clock."""

    queries: Sequence[Query]
    done: Done
    deadline: float
    check: Check | None = None


@define
class Round:
    """Reads that share one ReadIndex request; ``index`` is set by the leader's answer."""

    context: bytes
    reads: list[WaitingRead]
    asked: float
    index: int = -1


@define
class LinearizableReads:
    settings: NodeSettings
    incarnation: int
    caught_up_at: float = field(default=float("-inf"), init=False)
    """A time up to which this node has applied all that was committed: when the newest read index
    was requested that it has reached."""
    waiting: int = field(default=0, init=False)
    confirmations: int = field(default=0, init=False)
    """How many read indexes a leader has confirmed."""
    _queue: list[WaitingRead] = field(factory=list, init=False)
    _asking: Round | None = field(default=None, init=False)
    _confirmed: list[Round] = field(factory=list, init=False)
    _rounds: int = field(default=0, init=False)

    def add(
        self, queries: Sequence[Query], done: Done, now: float, check: Check | None = None
    ) -> None:
        """Let ``queries`` wait for the next read index, if there is room for all of them."""
        if self.waiting + len(queries) <= self.settings.waiting_commands:
            self.waiting += len(queries)
            deadline = now + self.settings.request_timeout
            self._queue.append(WaitingRead(queries, done, deadline, check))
        else:
            error = Overloaded("too many reads are waiting on this node; try again later")
            call_back(done, [error] * len(queries))

    def tokens_changed(self) -> None:
        """Refuse the queries that the new tokens forbid; they are answered with the others."""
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
        """Whether reads wait for a read index that was not requested, or not confirmed yet."""
        return self._asking is not None or bool(self._queue)

    def next_context(self, now: float) -> bytes | None:
        """Return the context of the ReadIndex request to send now, or None if none is needed."""
        asking = self._asking
        if asking is None:
            if not self._queue:
                return None
            asking = self._asking = Round(b"", self._queue, now)
            self._queue = []
        elif now - asking.asked < self.settings.election / 2:
            return None
        # A delayed answer to an earlier request must not serve a later read.
        self._rounds += 1
        asking.asked = now
        asking.context = b"%d.%d" % (self.incarnation, self._rounds)
        return asking.context

    def ask_again(self) -> None:
        """Repeat the current request at once, because the leader or its connection is new."""
        if self._asking is not None:
            self._asking.asked = float("-inf")

    def confirm(self, context: bytes, index: int) -> None:
        """Take the read index: everything that was committed before the request is up to it."""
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
