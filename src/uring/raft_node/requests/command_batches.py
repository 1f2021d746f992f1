"""Queues the commands of this node's clients, batches them, and delivers their results.

A batch keeps its sequence number until it is applied or times out.  It can therefore be proposed
again after a lost message or a leader change, and the state machine applies it only once.

A batch includes the revision of the access tokens that its commands were checked against.  If the
tokens have changed by the time the batch is applied, it has no effect, and its commands are
rechecked and requeued.

Each log entry has a work budget.  If a batch exhausts that budget, the state machine postpones the
batch's remaining commands: it skips them, and this node requeues them.  To keep the order, it also
postpones the later batches that this node already has in flight, and any batch that overtakes an
earlier batch.  Commands are requeued in their original order, with one exception: the client that
exhausted the budget, called a slow client, moves to the back of the queue.
"""

import math
from bisect import insort
from collections import deque
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Any

from attrs import define, field
from msgspec import Struct
from msgspec.structs import replace

from uring.core.engine.callbacks import Check, Done, Retryable, call_back, one_by_one, with_refusals
from uring.core.engine.metrics import Measures
from uring.core.keyspace.batch_deduplication import WINDOW
from uring.core.keyspace.commands import Command, GrantUnused, Once, Txn, unwrapped
from uring.core.keyspace.entry_encoding import ProposalError, decode_commands, encode_commands, join
from uring.core.keyspace.limits import COMMAND_BYTES_MAX
from uring.core.keyspace.state_machine import Applied
from uring.core.keyspace.txn_validation import count_parts
from uring.errors import BadRequest, OutcomeUnknown, Overloaded, Unavailable, UringError
from uring.raft_node.settings import NodeSettings

BATCH_COMMANDS_MAX = 2048
"""The maximum number of commands in one log entry.  Applying that many takes about 10 ms."""
BATCH_PARTS_MAX = 4096
"""The maximum number of comparisons and operations in one log entry.

A transaction that has more than this gets a log entry of its own.
"""
BATCH_BYTES_MAX = 1024 * 1024
"""The maximum size of the commands in one log entry, in bytes.  A lone command may be larger."""
SINGLE_COMMANDS = 2
"""With at most this many commands waiting, the Raft loop favours low latency over batching.

The commands then probably come from a single client, because acquiring a lock takes two.
"""
REST_SECONDS = 1.0
"""The longest time for which a client that has exhausted a log entry's work budget is held back
while the store catches up with its disk writes, in seconds."""

type Complete = Callable[[Done, Sequence[Any]], None]
"""``complete(done, results)`` fills in missing values in ``results``, then calls ``done``.

Values are missing if the state machine omitted them when it applied the commands.
"""


class QueuedCommands(Struct, eq=False):
    """Commands of one request, which are proposed in the same batch."""

    data: bytes
    count: int
    done: Done
    deadline: float
    check: Check | None
    """A function that rechecks permissions.  None for internal commands, which need no token."""
    number: int
    """The request's arrival order, which gives it its old place in the queue if it is requeued."""
    client: object
    """Identifies the client.  Requests from the same client keep their order."""
    parts: int
    is_slow: bool = False
    """Whether the client has exhausted a log entry's work budget, and is likely to do so again."""
    is_repeatable: bool = False
    """Whether the client is still waiting, and can safely retry the request on another node."""


class Batch(Struct):
    """The commands of one log entry in flight.  ``deadline`` is the newest command's deadline."""

    sequence: int
    data: bytes
    requests: list[QueuedCommands]
    count: int
    size: int
    proposed: float
    deadline: float
    tokens: int
    """The revision of the access tokens that the commands were checked against."""
    repeated: bool = False
    """Whether the batch was proposed more than once.

    If so, a refusal does not prove that the batch failed, because another copy may have been
    accepted.
    """


@define
class CommandBatches:
    """This node's queued commands, and its batches that are proposed but not yet applied."""

    settings: NodeSettings
    incarnation: int
    """A nonzero number that distinguishes this process from earlier runs of the same node."""
    seconds: Callable[[], float]
    measures: Measures = field(factory=Measures)
    tokens: int = 0
    """The revision of the access tokens that this node has applied."""
    version: Callable[[], int] = lambda: 1
    """Returns the cluster version whose rules apply to new batches."""
    has_room: Callable[[], bool] = lambda: True
    """Returns whether the store has kept up with writing earlier changes."""
    complete: Complete = call_back
    _queue: deque[QueuedCommands] = field(factory=deque, init=False)
    _batches: dict[int, Batch] = field(factory=dict, init=False)
    """The batches in flight, by sequence number, in ascending order."""
    _sequence: int = field(default=0, init=False)
    _requests: int = field(default=0, init=False)
    _awaited: int = field(default=0, init=False)
    """No new batch is created until all batches up to this sequence number have completed."""
    _slow_clients: set[object] = field(factory=set, init=False)
    """The clients that exhausted a log entry's work budget.  They move to the back of the queue."""
    _rest_until: float = field(default=0.0, init=False)
    """Until this time, ``_slow_clients`` must wait if the store is behind with its writes."""
    waiting: int = field(default=0, init=False)
    waiting_bytes: int = field(default=0, init=False)

    @property
    def has_queued(self) -> bool:
        """Whether any commands are queued that are not part of a batch yet."""
        return bool(self._queue)

    def add(
        self,
        commands: Sequence[Command],
        done: Done,
        check: Check | None = None,
        client: object = None,
    ) -> None:
        """Queue ``commands`` in order: in one batch if possible, and otherwise individually.

        A command fails immediately if the queue is full, or if it is invalid or too large.
        """
        problem = self._enqueue(commands, done, check, client or done)
        if problem is None:
            return
        if len(commands) == 1:
            call_back(done, [problem])
        else:
            one_by_one(
                lambda command, each: self.add(command, each, check, client or done), commands, done
            )

    def _enqueue(
        self, commands: Sequence[Command], done: Done, check: Check | None, client: object
    ) -> UringError | None:
        count = len(commands)
        settings = self.settings
        assert count
        try:
            data = encode_commands(commands)
        except ProposalError as problem:
            return BadRequest(str(problem))
        if len(data) > (COMMAND_BYTES_MAX if count == 1 else BATCH_BYTES_MAX):
            return BadRequest(f"the command exceeds {COMMAND_BYTES_MAX} bytes")
        parts = _count_parts(commands)
        waiting = self.waiting + count
        size = self.waiting_bytes + len(data)
        is_full = waiting > settings.waiting_commands or size > settings.waiting_bytes
        if is_full or count > BATCH_COMMANDS_MAX or (count > 1 and parts > BATCH_PARTS_MAX):
            return Overloaded("too many commands are waiting on this node; try again later")
        self.waiting = waiting
        self.waiting_bytes = size
        deadline = self.seconds() + settings.request_timeout
        self._requests = number = self._requests + 1
        request = QueuedCommands(data, count, done, deadline, check, number, client, parts)
        request.is_repeatable = _is_repeatable(commands)
        self._queue.append(request)
        return None

    def next_batch(self) -> tuple[int, bytes] | None:
        """Create a batch from the queued commands, and return its sequence number and encoding.

        Return None if nothing is queued, or if the queue must wait for one of these reasons:

        - :data:`~uring.core.keyspace.batch_deduplication.WINDOW` batches are in flight, and the
          state machine cannot deduplicate more.
        - A batch in flight will be postponed, or refused because the tokens have changed.  That
          batch's commands must be retried before any newer commands.
        """
        if not self._queue:
            return None
        floor = next(iter(self._batches), self._sequence + 1)
        if self._sequence + 1 - floor >= WINDOW or floor <= self._awaited:
            return None
        if self._batches and self._batches[floor].tokens != self.tokens:
            return None
        if self._slow_clients:
            self._move_back_slow_clients()
            if self.has_room() or self.seconds() >= self._rest_until:
                self._slow_clients.clear()
            elif self._queue[0].client in self._slow_clients:
                # Hold back this slow client until the store has caught up with its writes.  If the
                # store fell further behind, all clients would have to wait.
                return None
        requests, count, size = self._dequeue()
        self._sequence = sequence = self._sequence + 1
        if requests[0].is_slow:
            # This client has exhausted a log entry's work budget before, and probably will again.
            # Any batches in flight behind this one would then be postponed, so create none until it
            # has completed.
            self._awaited = sequence
        commands = [each.data for each in requests]
        node_id = self.settings.node_id
        data = join(
            node_id, self.incarnation, sequence, floor, count, commands, self.tokens, self.version()
        )
        self._batches[sequence] = Batch(
            sequence=sequence,
            data=data,
            requests=requests,
            count=count,
            size=size,
            proposed=self.seconds(),
            deadline=requests[-1].deadline,
            tokens=self.tokens,
        )
        return sequence, data

    def _dequeue(self) -> tuple[list[QueuedCommands], int, int]:
        queue = self._queue
        taken = [queue.popleft()]
        count = taken[0].count
        size = len(taken[0].data)
        parts = taken[0].parts
        # A batch has a single deadline, that of its newest command.  Combine only commands with
        # similar deadlines, so that the oldest command does not time out much too late.
        latest = taken[0].deadline + self.settings.request_timeout / 10
        while queue and queue[0].deadline <= latest and queue[0].is_slow == taken[0].is_slow:
            more = count + queue[0].count
            larger = size + len(queue[0].data)
            parts += queue[0].parts
            if more > BATCH_COMMANDS_MAX or larger > BATCH_BYTES_MAX or parts > BATCH_PARTS_MAX:
                break
            taken.append(queue.popleft())
            count = more
            size = larger
        return taken, count, size

    def _move_back_slow_clients(self) -> None:
        """Move the commands of clients that exhausted a work budget to the back of the queue.

        The commands' timeouts restart, because this extra wait only serves to let other clients go
        first.
        """
        clients = self._slow_clients
        slow = [each for each in self._queue if each.client in clients]
        self._queue = deque(each for each in self._queue if each.client not in clients)
        for each in slow:
            self._requests = each.number = self._requests + 1
            each.deadline = self.seconds() + self.settings.request_timeout
            each.is_slow = True
        self._queue.extend(slow)

    def tokens_changed(self, revision: int) -> None:
        self.tokens = revision
        waiting, self._queue = self._queue, deque()
        allowed = [each for each in map(self._still_allowed, waiting) if each is not None]
        # Prepend to the queue instead of replacing it, because a refused command's callback may
        # have queued a new command.
        self._queue.extendleft(reversed(allowed))

    def _still_allowed(self, request: QueuedCommands) -> QueuedCommands | None:
        """Fail the commands that the current tokens forbid, and return the rest, or None."""
        if request.check is None:
            return request
        commands = decode_commands(request.count, request.data)
        problems = request.check(commands)
        allowed = [each for each, problem in zip(commands, problems, strict=True) if not problem]
        if len(allowed) == len(commands):
            return request
        data = encode_commands(allowed)
        self.waiting -= len(commands) - len(allowed)
        self.waiting_bytes -= len(request.data) - len(data)
        done = with_refusals(problems, request.done)
        if not allowed:
            call_back(done, ())
            return None
        return replace(request, data=data, count=len(allowed), done=done)

    def _requeue(self, request: QueuedCommands) -> None:
        """Requeue commands that had no effect, ahead of any requests that arrived later."""
        self.waiting += request.count
        self.waiting_bytes += len(request.data)
        allowed = self._still_allowed(request)
        if allowed is not None:
            insort(self._queue, allowed, key=attrgetter("number"))

    def resolve(self, applied: Applied) -> None:
        """Deliver the results of an applied batch, if this process proposed it."""
        if applied.proposer != self.settings.node_id or applied.incarnation != self.incarnation:
            return
        batch = self._remove(applied.sequence)
        if batch is None:
            return
        self.measures.commit.observe(self.seconds() - batch.proposed)
        results = applied.results
        if results is None or len(results) > batch.count:
            # This entry is a duplicate of a batch that was already applied.  This node received the
            # original only as part of a snapshot, so it does not know the results.
            reason = "this node installed a snapshot meanwhile; read before you write again"
            self._answer(batch.requests, OutcomeUnknown(reason))
            return
        if applied.is_postponed:
            self._awaited = self._sequence
        place = 0
        complete = self.complete if applied.has_omitted else call_back
        for each in batch.requests:
            found: list[Any] = results[place : place + each.count]
            place += each.count
            if not found:
                self._requeue(each)
                continue
            if applied.is_postponed and place >= len(results):
                self._slow_clients.add(each.client)
                self._rest_until = self.seconds() + REST_SECONDS
                if len(found) < each.count:
                    self._requeue(_rest_of(each, found, complete))
                    continue
            if len(found) < each.count:
                error = Unavailable("the tokens have changed meanwhile; nothing was done")
                found += [error] * (each.count - len(found))
            complete(each.done, found)

    def refuse(self, sequence: int, error: UringError) -> bool:
        """Fail the commands of a batch that the leader has refused, and return True.

        If the batch was proposed more than once, another copy may have been accepted.  In that
        case, keep the batch in flight and return False.
        """
        batch = self._batches.get(sequence)
        if batch is not None and batch.repeated:
            return False
        if batch is not None:
            self._remove(sequence)
            self._answer(batch.requests, error)
        return True

    def unanswered(self, sequence: int) -> bytes | None:
        """Return the encoding of a batch in flight, or None if the batch has completed."""
        batch = self._batches.get(sequence)
        return None if batch is None else batch.data

    def unresolved(self, older_than: float = 0.0) -> list[tuple[int, bytes]]:
        """Return the batches in flight that were last proposed at least ``older_than`` seconds ago.

        This also marks the batches as proposed again, so the caller must propose them.
        """
        now = self.seconds()
        again = [batch for batch in self._batches.values() if now - batch.proposed >= older_than]
        for batch in again:
            batch.proposed = now
            batch.repeated = True
        return [(batch.sequence, batch.data) for batch in again]

    def tick(self) -> None:
        """Fail timed-out commands: Unavailable if never proposed, otherwise OutcomeUnknown."""
        self._give_up(
            self.seconds(),
            Unavailable("the command could not be proposed in time, and was not carried out"),
            OutcomeUnknown(
                "the command was not committed in time, but may still take effect: read before "
                "you write again"
            ),
        )

    def answer_repeatable(self, reason: str) -> None:
        """Send OutcomeUnknown for all retryable requests, so that their clients try another node.

        The commands are not cancelled: they stay queued or in flight, because the same clients'
        later commands may depend on them.
        """
        error = OutcomeUnknown(f"{reason}; the command may still take effect")
        proposed = [each for batch in self._batches.values() for each in batch.requests]
        for each in [*proposed, *self._queue]:
            if each.is_repeatable:
                done = each.done
                each.done = lambda results: None
                each.is_repeatable = False
                call_back(done, [error] * each.count)

    def fail_all(self, reason: str) -> None:
        unknown = OutcomeUnknown(f"{reason}; the command may still take effect")
        self._give_up(math.inf, Unavailable(reason), unknown)

    def fail_queued(self, error: Unavailable) -> None:
        self._answer(self._drop_queued(math.inf), error)

    def _give_up(self, now: float, unproposed: Unavailable, unknown: OutcomeUnknown) -> None:
        """Fail the commands whose deadline is ``now`` or earlier."""
        queued = self._drop_queued(now)
        due = [batch for batch in self._batches.values() if batch.deadline <= now]
        for batch in due:
            self._remove(batch.sequence)
        self._answer(queued, unproposed)
        for batch in due:
            self._answer(batch.requests, unknown)

    def _drop_queued(self, now: float) -> list[QueuedCommands]:
        dropped = []
        while self._queue and self._queue[0].deadline <= now:
            oldest = self._queue.popleft()
            self.waiting -= oldest.count
            self.waiting_bytes -= len(oldest.data)
            dropped.append(oldest)
        return dropped

    def _remove(self, sequence: int) -> Batch | None:
        batch = self._batches.pop(sequence, None)
        if batch is not None:
            self.waiting -= batch.count
            self.waiting_bytes -= batch.size
        return batch

    def _answer(self, requests: Sequence[QueuedCommands], error: UringError) -> None:
        for each in requests:
            call_back(each.done, [error] * each.count)


def _is_repeatable(commands: Sequence[Command]) -> bool:
    """Return whether the client can safely retry these commands on another node."""
    for each in commands:
        if isinstance(each, (Once, GrantUnused)):
            return True
    return isinstance(commands, Retryable)


def _count_parts(commands: Sequence[Command]) -> int:
    """Return the number of comparisons and operations in the transactions among ``commands``."""
    parts = 0
    for each in commands:
        change = unwrapped(each)
        if type(change) is Txn:
            parts += count_parts(change)
    return parts


def _rest_of(request: QueuedCommands, results: list[Any], complete: Complete) -> QueuedCommands:
    """Return a request for the remaining commands, given the ``results`` of the first ones."""
    rest = decode_commands(request.count, request.data)[len(results) :]
    answer = request.done
    # If the request was postponed before, unwrap its callback instead of wrapping it again.  One
    # level of nesting per postponement could overflow the stack.
    if isinstance(answer, _Continued):
        results = answer.results + results
        complete = answer.complete if complete is call_back else complete
        answer = answer.done
    done = _Continued(results, answer, complete)
    return replace(request, data=encode_commands(rest), count=len(rest), done=done)


class _Continued(Struct):
    """The callback for the remaining commands of a partly applied request.

    It calls the original callback with the earlier ``results``, followed by the remaining results.
    """

    results: list[Any]
    done: Done
    complete: Complete

    def __call__(self, others: Sequence[Any]) -> None:
        self.complete(self.done, [*self.results, *others])
