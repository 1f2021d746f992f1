"""The implementation of :class:`uring.engine.interface.Engine` on top of an etcd cluster.

Each request is one transaction, which compares the revision of the tokens.  If that has changed,
the request is checked against the new tokens, and sent again.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import suppress
from typing import Any, TypeVar

from attrs import define, field
from twisted.internet import defer
from twisted.internet.defer import Deferred, DeferredLock, succeed
from twisted.internet.threads import deferToThread
from twisted.logger import Logger
from twisted.python.failure import Failure

import uring
from uring.auth.permissions import Permission
from uring.auth.tokens import Access
from uring.client.reactor import monotonic_clock
from uring.client.tls import TlsTrust
from uring.client.transport import Limits
from uring.engine.callbacks import Check, Done, call_back
from uring.engine.interface import Position
from uring.engine.metrics import Measures
from uring.errors import InternalError, Overloaded, Unavailable, UringError
from uring.etcd_engine import leases, paging
from uring.etcd_engine.address import EtcdAddress
from uring.etcd_engine.batches import batches
from uring.etcd_engine.members import WithoutMembers, not_supported
from uring.etcd_engine.ordering import Ordering
from uring.etcd_engine.state import State
from uring.etcd_engine.translation import Translation
from uring.etcd_engine.transport import Calls, EtcdTransport, Refusal, to_refused
from uring.etcd_engine.watches import EtcdWatch
from uring.etcd_protocol import messages as m
from uring.keyspace.commands import (
    Command,
    Compact,
    Compare,
    DeleteRange,
    Once,
    Put,
    Query,
    Range,
    RangeResult,
    Txn,
    TxnResult,
)
from uring.keyspace.keys import AUTH
from uring.watch import Sink, Subscription, Watch

T = TypeVar("T")
TICK_SECONDS = 0.5
TIMEOUT_SECONDS, ATTEMPT_SECONDS = 5.0, 2.0
STOP_SECONDS = 1.0
CURRENT_SECONDS = 3.0
"""After this time without an answer of etcd, nothing is served from memory."""
REQUESTS_MAX = 1000
"""Each request that waits for etcd needs a connection."""
LIMITS = Limits(TIMEOUT_SECONDS, ATTEMPT_SECONDS, retry=True, wait_for_ready=True)
_log = Logger(namespace="uring.etcd")


def _ignore(failure: Failure) -> None:
    """The next tick tries again."""
    failure.trap(UringError)


@define(eq=False)
class EtcdEngine(WithoutMembers):
    address: EtcdAddress
    clock: Any
    transport: EtcdTransport
    node_id: int = 1
    warnings: Callable[[float], dict[str, Any]] = lambda last: {"since": last, "warnings": []}
    access: Access = field(factory=lambda: Access(is_current=False), init=False)
    measures: Measures = field(factory=Measures, init=False)
    locks: dict[str, DeferredLock] = field(factory=dict, init=False)
    seconds: Callable[[], float] = field(init=False)
    """Reads a monotonic clock."""
    calls: Calls = field(init=False)
    names: Translation = field(init=False)
    ordering: Ordering = field(init=False)
    watches: dict[EtcdWatch, None] = field(factory=dict, init=False)
    _header: m.ResponseHeader = field(factory=m.ResponseHeader, init=False)
    """That of the newest response."""
    _answered_at: float = field(default=float("-inf"), init=False)
    _waiting: list[Deferred[None]] = field(factory=list, init=False)
    """Callers of :meth:`catch_up` whose read has not begun."""
    _is_reading: bool = field(default=False, init=False)
    _under_way: int = field(default=0, init=False)
    """Requests that wait for etcd."""
    _tick_call: Any = field(default=None, init=False)
    _is_running: bool = field(default=False, init=False)

    @classmethod
    def connect(cls, address: EtcdAddress, reactor: Any, ca: str | None = None) -> EtcdEngine:
        """Return the engine for a cluster.  Raises ValueError for unusable files."""
        trust = TlsTrust(address.ca or ca, address.certificate)
        transport = EtcdTransport(address.endpoints, reactor, LIMITS, trust=trust)
        return cls(address, reactor, transport)

    def __attrs_post_init__(self) -> None:
        self.seconds = monotonic_clock(self.clock)
        self.calls = Calls(self.transport)
        self.names = Translation(self.address.prefix)
        self.ordering = Ordering(self.clock)

    # -- time ------------------------------------------------------------------------------------

    def start(self) -> None:
        self._is_running = True
        self._tick()

    async def stop(self) -> None:
        self._is_running = False
        if self._tick_call is not None:
            self._tick_call.cancel()
        for watch in list(self.watches):
            watch.end(Unavailable("this process is stopping; ask another one"))
        if self._is_reading:  # and uses a connection
            with suppress(UringError, defer.TimeoutError):
                await self.catch_up().addTimeout(STOP_SECONDS, self.clock)
        await self.transport.close()

    def _tick(self) -> None:
        """Read the tokens.  This also shows whether the present endpoint can serve."""
        self._tick_call = self.clock.callLater(TICK_SECONDS, self._tick)
        self.access.is_current = self.is_current()
        self.catch_up().addErrback(_ignore)
        for watch in list(self.watches):
            watch.tick()

    def is_current(self, elections: int = 1) -> bool:
        return self.seconds() - self._answered_at < elections * CURRENT_SECONDS

    def catch_up(self) -> Deferred[None]:
        """Read the tokens.  Calls during a read share the next one, which finds newer tokens."""
        waiter: Deferred[None] = Deferred()
        self._waiting.append(waiter)
        if not self._is_reading:
            Deferred.fromCoroutine(self._refresh())
        return waiter

    async def _refresh(self) -> None:
        self._is_reading = True
        while self._waiting:
            waiting, self._waiting = self._waiting, []
            result = await self._try(self._read_tokens())
            if isinstance(result, UringError):  # the next read would last as long, and fail, too
                waiting, self._waiting = waiting + self._waiting, []
            for waiter in waiting:
                if isinstance(result, UringError):
                    waiter.errback(result)
                else:
                    waiter.callback(None)
        self._is_reading = False

    async def _read_tokens(self) -> None:
        request = self.names.range(Range(AUTH))
        try:
            found = await self.calls.call("kv/range", request, m.RangeResponse, is_read=True)
        except Refusal as refusal:
            raise Unavailable(f"etcd does not show the tokens: {refusal}") from None
        self._load_tokens(found)

    def _load_tokens(self, found: m.RangeResponse) -> None:
        self._answered_at = self.seconds()
        self._header = found.header or self._header
        self.access.load(State.of(map(self.names.item, found.kvs)))
        self.access.is_current = True  # requests that wait for this need the tokens

    # -- requests --------------------------------------------------------------------------------

    def submit(
        self,
        commands: Sequence[Command],
        done: Done,
        check: Check | None = None,
        client: object = None,
    ) -> None:
        checked_at, deadline = self.access.revision, self.seconds() + TIMEOUT_SECONDS

        async def run() -> list[Any]:
            if self.seconds() > deadline:
                problem = Unavailable("earlier writes of the same keys took too long; try again")
                return [problem] * len(commands)
            results: list[Any] = []
            for batch in batches(commands):
                found = await self._try(self._apply(batch, checked_at, check))
                results += found if isinstance(found, tuple) else [found] * len(batch)
            return results

        self._run(lambda: self.ordering.run(commands, run), len(commands), done)

    def query(
        self, queries: Sequence[Query], done: Done, stale: bool = False, check: Check | None = None
    ) -> None:
        """See Engine.  Ranges of the present state have the same revision."""
        checked_at = self.access.revision

        def is_apart(query: Query) -> bool:
            """If one revision is not available, etcd refuses all reads that are sent with it."""
            if not isinstance(query, Range) or paging.is_paged(query):
                return True
            return query.revision > 0 and len(queries) > 1

        async def run() -> list[Any]:
            answers: Iterator[Any] = iter(())
            if together := [each for each in queries if not is_apart(each)]:
                reading = self._read_ranges(together, checked_at, check, together, stale)  # type: ignore[arg-type]
                found = await self._try(reading)
                answers = iter(found if isinstance(found, list) else [found] * len(together))
            return [
                await self._try(self._read(each, checked_at, check))
                if is_apart(each)
                else next(answers)
                for each in queries
            ]

        self._run(run, len(queries), done)

    def _run(
        self, work: Callable[[], Coroutine[Any, Any, Sequence[Any]]], count: int, done: Done
    ) -> None:
        """Pass ``count`` answers to ``done``."""
        if self._under_way >= REQUESTS_MAX:
            problem = Overloaded("too many requests wait for etcd; try again later")
            done([problem] * count)
            return

        def finished(answers: Sequence[Any]) -> None:
            self._under_way -= 1
            call_back(done, answers)

        self._under_way += 1
        Deferred.fromCoroutine(work()).addCallback(finished)

    async def _try(self, work: Coroutine[Any, Any, Any]) -> Any:
        """Return the result of ``work``, or its error."""
        try:
            return await work
        except Refusal as refusal:
            return to_refused(refusal)
        except UringError as error:
            return error
        except Exception:
            _log.failure("a request failed")
            return InternalError("the request failed unexpectedly, and the reason was logged")

    async def _apply(
        self, commands: Sequence[Command], checked_at: int, check: Check | None
    ) -> tuple[Any, ...]:
        """Return the results of one command, or of changes of different keys."""
        (command, *_) = commands
        if isinstance(command, Txn):
            return (await self._transact(command, checked_at, check, commands),)
        if isinstance(command, Put | DeleteRange):
            txn = Txn((), tuple(commands))  # type: ignore[arg-type]
            return (await self._transact(txn, checked_at, check, commands)).results
        if isinstance(command, Once):
            raise not_supported("idempotency keys are not supported")
        if isinstance(command, Compact):
            raise not_supported("compaction concerns all users of etcd; use `etcdctl compact`")
        return (await leases.change(self, command),)

    async def _read(self, query: Query, checked_at: int, check: Check | None) -> Any:
        if isinstance(query, Txn):
            return await self._transact(query, checked_at, check, (query,))
        if not isinstance(query, Range):
            return await leases.read(self, query)

        async def read_part(part: Range) -> RangeResult:
            (found,) = await self._read_ranges((part,), checked_at, check, (query,))
            return found

        return await paging.read(query, read_part)

    async def read_range(self, query: Range) -> RangeResult:
        """Return the keys of a range.  Raises Refusal and UringError."""
        (found,) = await self._read_ranges((query,), self.access.revision)
        return found

    async def _read_ranges(
        self,
        ranges: Sequence[Range],
        checked_at: int,
        check: Check | None = None,
        asked: Sequence[Any] = (),
        is_stale: bool = False,
    ) -> Sequence[RangeResult]:
        """Return the keys of several ranges; see :meth:`_transact` for the arguments.

        This does not compare the tokens, but reads their revision: a transaction with comparisons
        cannot read old revisions from our own nodes.
        """
        txn = Txn((), (*ranges, Range(AUTH, keys_only=True)))
        request = self.names.txn(txn, is_stale)
        while True:
            self._check_again(checked_at, check, asked)
            checked_at = self.access.revision
            response = await self.calls.call("kv/txn", request, m.TxnResponse, is_read=True)
            self._header = header = response.header or self._header
            *found, auth = self.names.txn_result(txn, response, header.revision).results
            assert isinstance(auth, RangeResult)
            present = max((item.mod_revision for item in auth.items), default=0)
            if checked_at == present or (is_stale and present < checked_at):
                return found  # type: ignore[return-value]
            await self._read_tokens()

    def _check_again(self, checked_at: int, check: Check | None, asked: Sequence[Any]) -> None:
        """Raise an error if the tokens have changed, and forbid one of the requests."""
        if checked_at != self.access.revision and check is not None:
            for problem in filter(None, check(asked)):
                raise problem

    async def _transact(
        self, txn: Txn, checked_at: int, check: Check | None, asked: Sequence[Any]
    ) -> TxnResult:
        """Return the result of ``txn``, which consists of the requests ``asked``.

        ``checked_at`` is the revision of the tokens with which they were checked.  Raises Refusal
        and UringError.
        """
        request = self.names.txn(txn)
        while True:
            self._check_again(checked_at, check, asked)
            checked_at = self.access.revision
            guarded = self._guarded(request, checked_at)
            response = await self.calls.call("kv/txn", guarded, m.TxnResponse)
            self._header = header = response.header or self._header
            if not response.succeeded:
                self._load_tokens(response.responses[0].response_range or m.RangeResponse(header))
                continue
            if txn.compares or txn.otherwise:
                response = response.responses[0].response_txn or m.TxnResponse()
            return self.names.txn_result(txn, response, header.revision)

    def _guarded(self, request: m.TxnRequest, checked_at: int) -> m.TxnRequest:
        """Return a transaction that does ``request`` only if the tokens have this revision."""
        unchanged = self.names.compare(Compare(AUTH, "mod", "=", checked_at))
        nested = (m.RequestOp(request_txn=request),)
        ops = nested if request.compare or request.failure else request.success
        return m.TxnRequest((unchanged,), ops, (self.names.op(Range(AUTH)),))

    def compute(self, work: Callable[[], T]) -> Deferred[T]:
        return deferToThread(work)

    def watch(self, watch: Watch, sink: Sink) -> Subscription:
        if not self._is_running:
            raise Unavailable("this process is stopping; ask another one")
        created = EtcdWatch(self, watch, sink)
        created.start()
        return created.subscription

    # -- information -----------------------------------------------------------------------------

    def require(self, permission: Permission) -> None:
        """See Engine.  The engine itself needs no token."""

    @property
    def is_member(self) -> bool:
        return True

    def position(self) -> Position:
        header = self._header
        identity = header.cluster_id.to_bytes(8)
        return Position(identity, self.node_id, header.raft_term, header.revision, 1)

    def status(self) -> dict[str, Any]:
        header, is_current = self._header, self.is_current()
        problem = None if is_current else "no endpoint of etcd can serve at the moment"
        return {
            "engine": "etcd",
            "id": self.node_id,
            "role": "Gateway",
            "unavailable": problem,
            "term": header.raft_term,
            "leader": header.member_id if is_current else None,
            "commit_index": 0,
            "applied_index": 0,
            "revision": header.revision,
            "members": [],
            "etcd": list(self.transport.endpoints),
            "prefix": self.address.prefix.decode(),
            "cluster": f"{header.cluster_id:016x}",
            "cluster_name": None,
            "faults": [],
            "fault_codes": [],
            "version": uring.__version__,
        }

    def history(self, last: float) -> dict[str, Any]:
        return {"node": self.node_id, "since": 0, "leader": None, "members": [], "events": []}

    def held_since(self, lease: int, lock: bytes | None) -> tuple[float, bool]:
        return 0.0, False

    def lease_seconds_left(self, lease: int) -> Deferred[float | None]:
        return succeed(None)
