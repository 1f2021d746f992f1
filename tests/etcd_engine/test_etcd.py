"""The engine on etcd: tokens of other processes, leases, members that fail, and errors."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.core.engine.base import EtcdTestCase
from tests.core.engine.contract import EventRecorder, turn
from tests.etcd_engine.scripted_channel import ScriptedChannel
from tests.etcd_engine.secured import COMPACT
from tests.selection import slow
from tests.support.etcd import running_etcd
from tests.support.waiting import until
from uring.core.auth import tokens
from uring.core.engine.requests import read, update, write
from uring.core.etcd_protocol import messages as m
from uring.core.keyspace.commands import (
    DeleteRange,
    GetLease,
    GetLeases,
    Grant,
    KeepAlive,
    Once,
    Put,
    Range,
    Revoke,
    Txn,
)
from uring.core.watch import Watch
from uring.errors import (
    Forbidden,
    NotSupported,
    OutcomeUnknown,
    Overloaded,
    TooLarge,
    Unavailable,
    UringError,
)
from uring.etcd_engine import engine as engines
from uring.etcd_engine import leases, watches
from uring.etcd_engine.cluster import Cluster
from uring.etcd_engine.grpc import methods
from uring.etcd_engine.grpc.errors import CallFailed, Refusal
from uring.etcd_engine.health import Health
from uring.etcd_engine.reads import Reads
from uring.etcd_engine.translation import Translation


class ScriptedTests(SynchronousTestCase):
    def setUp(self):
        self.channel = ScriptedChannel()
        self.cluster = Cluster(self.channel, Translation(b"/uring/"), lambda: 0.0)

    def test_newest_tokens(self):
        """Each caller gets the tokens of a read that began after its call, or an error at once."""
        first, *others = (self.cluster.catch_up() for _ in range(3))
        self.channel.answer(methods.RANGE)
        self.successResultOf(first)
        self.assertNoResult(others[0])
        others.append(self.cluster.catch_up())
        self.channel.calls.pop()[2].errback(Unavailable("no endpoint can serve"))
        for each in others:
            self.failureResultOf(each, Unavailable)
        self.assertEqual(self.channel.calls, [])

    def test_member_is_behind(self):
        """A stale read is not older than what the process has seen at another member."""
        self.cluster.note(m.Response(header=m.ResponseHeader(revision=9)))
        reading = Deferred.fromCoroutine(Reads(self.cluster, None).range(Range(b"ka"), None, True))
        self.assertTrue(self.channel.answer(methods.RANGE, revision=8).serializable)
        self.assertFalse(self.channel.answer(methods.RANGE, revision=9).serializable)
        self.assertEqual(self.successResultOf(reading).revision, 9)

    def renew(self):
        own = leases.Leases(self.cluster, Reads(self.cluster, Health(self.channel, None)))
        Deferred.fromCoroutine(own.grant(Grant(5000, 7)))
        self.channel.answer(methods.GRANT, TTL=5)
        return Deferred.fromCoroutine(own.keep_alive(7))

    def test_former_leader(self):
        """A renewal by a member that has lost the leadership does not count."""
        renewal = self.renew()
        self.channel.answer(methods.KEEP_ALIVE, term=1, TTL=5)
        self.channel.answer(methods.RANGE, term=2)
        for _ in range(2):
            self.channel.answer(methods.KEEP_ALIVE, term=2)
            self.channel.answer(methods.RANGE, term=2)
        self.assertFalse(self.successResultOf(renewal).alive)

    def test_leader_is_behind(self):
        """A lease is not given up because the leader has not applied its grant yet."""
        renewal = self.renew()
        for ttl in (0, 5):
            self.channel.answer(methods.KEEP_ALIVE, TTL=ttl)
            self.channel.answer(methods.RANGE)
        self.assertTrue(self.successResultOf(renewal).alive)


class SharedEtcdTests(EtcdTestCase):
    async def test_own_token(self) -> None:
        """A process knows a token as soon as it has confirmed its creation."""
        engine = await self.start_engine()
        token = tokens.Token("0" * 16, tokens.digest("secret"), "admin")
        await update(engine, tokens.QUERY, lambda found: tokens.add(found, token))
        self.assertIsNotNone(engine.access.find(f"{token.id}.secret"))

    async def test_tokens(self) -> None:
        """A request that was checked with older tokens is checked again, and has no effect."""
        engine, other = await self.start_engine(), await self.start_engine()
        token = tokens.Token("0" * 16, tokens.digest("secret"), "admin")
        await update(other, tokens.QUERY, lambda found: tokens.add(found, token))
        asked: list[Any] = []

        def check(requests: Sequence[Any]) -> list[UringError | None]:
            asked.extend(requests)
            return [Forbidden("a token is required") for _ in requests]

        requests: list[tuple[Any, Any]] = [
            (engine.submit, Put(b"ka", b"x")),
            (engine.query, Range(b"ka")),
        ]
        for ask, request in requests:
            # As if this engine had not seen the token yet.
            engine.access.revision = engine.etcd.tokens_valid_at = 0
            answers: Deferred[Sequence[Any]] = Deferred()
            ask([request], answers.callback, check=check)
            (result,) = await answers
            self.assertEqual((type(result), asked.pop()), (Forbidden, request))
        self.assertTrue(engine.access.required)
        (found,) = await read(other, Range(b"ka"))
        self.assertEqual(found.items, ())

    async def test_compacted(self) -> None:
        """A watch whose changes were compacted begins with the present keys, if it can."""
        engine = await self.start_engine()
        first, *_, last = await write(engine, *(Put(b"ka", b"%d" % n) for n in range(5)))
        request = m.CompactionRequest(revision=last.revision, physical=True)
        await engine.channel.call(COMPACT, request)
        recorder, other = EventRecorder(), EventRecorder()
        watch = Watch(
            prefix=b"ka", start=first.revision, read_snapshot=lambda view: iter([([1], True)])
        )
        engine.watch(watch, recorder)
        engine.watch(Watch(prefix=b"ka", start=first.revision), other)
        await until(lambda: recorder.snapshots and other.error)  # type: ignore[arg-type]
        self.assertEqual(recorder.compactions, [(last.revision, last.revision)])

    async def test_progress(self) -> None:
        """A client without events learns that its watch works, also for the channel uring."""
        engine = await self.start_engine()
        await write(engine, Put(b"ka", b""))
        recorders = [EventRecorder(), EventRecorder()]
        for prefix, recorder in zip((b"k", b""), recorders, strict=True):
            engine.watch(Watch(prefix=prefix, progress=1.0), recorder)
        await until(lambda: all(each.marks for each in recorders))
        for each in recorders:
            self.assertGreaterEqual(each.marks[0], each.begun)

    async def test_watch_from_the_future(self):
        """It ends as on a node, and names its revision.  A watch from the next revision goes on."""
        engine, recorder, other = await self.start_engine(), EventRecorder(), EventRecorder()
        self.patch(watches, "WAIT_SECONDS", 0.0)
        following = engine.etcd.header.revision + 1
        engine.watch(Watch(prefix=b"k", start=following), other)
        engine.watch(Watch(prefix=b"k", start=following + 10**6, progress=0.1), recorder)
        await until(lambda: recorder.error)
        self.assertIsInstance(recorder.error, Unavailable)
        self.assertIn(f"revision {following + 10**6}", str(recorder.error))
        self.assertEqual((recorder.marks, other.error), ([], None))

    async def test_watch_is_denied(self):
        """Denials end a watch only if a read is denied, too: its logins may have ended."""
        engine, recorder, denials = await self.start_engine(), EventRecorder(), [1, 2, 3, 4]
        channel, text = engine.channel, "etcdserver: permission denied"
        open_stream, call = channel.open_stream, channel.call

        async def deny_stream(method, request, stream):
            if denials:
                denials.pop()
                stream.on_message = lambda data: stream.on_end(CallFailed.of_status(7, text))
            return await open_stream(method, request, stream)

        def deny_read(method, request, **options):
            if request.key.endswith(b"secret"):
                raise Refusal(text)
            return call(method, request, **options)

        self.patch(watches, "PAUSE_SECONDS", 0.0)
        self.patch(channel, "open_stream", deny_stream)
        engine.watch(Watch(prefix=b"k"), recorder)
        await until(lambda: recorder.error or recorder.begun > 0)
        self.assertEqual((recorder.error, denials), (None, []))
        denials.append(1)
        self.patch(channel, "call", deny_read)
        engine.watch(Watch(prefix=b"ksecret"), recorder)
        await until(lambda: recorder.error)
        self.assertIsInstance(recorder.error, Forbidden)

    async def test_overload(self) -> None:
        """Requests beyond a limit are refused, and those before it are carried out."""
        engine = await self.start_engine()
        self.patch(engines, "REQUESTS_MAX", 3)
        writes = [Deferred.fromCoroutine(write(engine, Put(b"k%d" % n, b""))) for n in range(4)]
        await self.assertFailure(writes.pop(), Overloaded)
        for each in writes:
            await each
        await write(engine, Put(b"ka", b""))

    @slow
    async def test_waiting_writes(self) -> None:
        """Writes that have waited too long for others of the same key are all refused."""
        engine = await self.start_engine()
        self.patch(engines, "TIMEOUT_SECONDS", -1.0)
        writes = [Deferred.fromCoroutine(write(engine, Put(b"ka", b""))) for _ in range(900)]
        for each in writes:
            await self.assertFailure(each, Unavailable)

    async def test_not_supported(self) -> None:
        """Members and backups are refused with an error of their own."""
        engine = await self.start_engine()
        await self.assertFailure(engine.add_member(1, None), NotSupported)
        self.assertRaises(NotSupported, engine.begin_backup)

    @slow
    async def test_compacted_revision(self):
        """A watch from exactly that revision says so: etcd has lost deletions and old values."""
        engine = await self.start_engine()
        for change in (Put(b"ka", b"2"), DeleteRange(b"ka")):
            await write(engine, Put(b"ka", b"1"))
            unaware = await self.start_engine()
            (done,) = await write(engine, change)
            await engine.channel.call(
                COMPACT, m.CompactionRequest(revision=done.revision, physical=True)
            )
            for each in (unaware, engine):
                recorder = EventRecorder()
                each.watch(Watch(prefix=b"ka", start=done.revision), recorder)
                await until(lambda recorder=recorder: recorder.error)
                self.assertEqual(recorder.events, [])

    @slow
    async def test_quiet_watch(self):
        """Progress follows the changes of other keys, so that the watch outlives a compaction."""
        engine, recorder = await self.start_engine(), EventRecorder()
        engine.watch(Watch(prefix=b"kquiet", progress=0.5), recorder)
        await until(lambda: recorder.begun > 0)
        (done,) = await write(engine, Put(b"kother", b""))
        await until(lambda: recorder.marks and recorder.marks[-1] >= done.revision)

    @slow
    async def test_large_messages(self):
        """Requests and events can be larger than frames and windows, also for a slow client."""
        engine, recorder = await self.start_engine(), EventRecorder(full=True)
        done = await write(engine, *(Put(b"ka", bytes([n]) * 1_000_000) for n in range(6)))
        subscription = engine.watch(Watch(prefix=b"ka", start=done[0].revision), recorder)
        await until(lambda: recorder.events)
        await write(engine, Put(b"ka", b"last"))
        await turn(0.05)
        self.assertEqual(len(recorder.events), 6)
        recorder.full = False
        subscription.resume()
        await until(lambda: len(recorder.events) == 7)
        for size in (1_600_000, 2_200_000):  # beyond the limits of etcd, and of its gRPC
            writing = Deferred.fromCoroutine(write(engine, Put(b"ka", bytes(size))))
            await self.assertFailure(writing, TooLarge)

    async def test_lease_of_another_program(self):
        """It can be neither read, renewed nor revoked."""
        engine = await self.start_engine()
        lease = (await engine.channel.call(methods.GRANT, m.LeaseGrantRequest(TTL=60))).ID
        put = m.PutRequest(key=engine.address.prefix + b"other/kv/a", value=b"", lease=lease)
        await engine.channel.call(
            methods.TXN, m.TxnRequest(compare=(), success=(m.RequestOp(request_put=put),))
        )
        ((found, _),) = await read(engine, GetLease(lease))
        results = await write(engine, KeepAlive(lease), Revoke(lease))
        self.assertEqual([each.ttl_ms for each in (found, *results)], [0, 0, 0])
        self.assertTrue((await engine.channel.call(methods.RANGE, m.RangeRequest(key=put.key))).kvs)

    @slow
    async def test_last_second(self):
        """A lease exists until its end, and its ID is exact in JavaScript."""
        engine = await self.start_engine()
        (lease,) = await write(engine, Grant(2000))
        self.assertLess(lease.id, 2**53)
        request = m.LeaseTimeToLiveRequest(ID=lease.id)
        while (await engine.channel.call(methods.TIME_TO_LIVE, request)).TTL > 0:
            await turn(0.02)
        self.assertTrue((await read(engine, GetLease(lease.id)))[0][0].alive)

    async def test_leases_of_markers(self):
        """They are not listed."""
        engine = await self.start_engine()
        await write(engine, Once("a", Put(b"ka", b"")))
        (found,) = await read(engine, GetLeases(0x7572 << 48, 10))
        self.assertEqual([it for it in found.items if it.lease.id >> 48 == 0x7572], [])

    async def test_list_is_denied(self):
        """If etcd does not list its leases for this user, they are found by their keys."""
        engine = await self.start_engine()
        call = engine.channel.call

        def deny(method, request, **options):
            if method is methods.LEASES:
                raise Refusal("etcdserver: permission denied")
            return call(method, request, **options)

        self.patch(engine.channel, "call", deny)
        self.patch(leases, "SCAN_KEYS", 1)
        granted = await write(engine, Grant(60_000), Grant(60_000))
        await write(engine, Put(b"ka", b""), *(Put(b"k%d" % it.id, b"", it.id) for it in granted))
        (found,) = await read(engine, GetLeases(0, 10))
        self.assertEqual({it.lease.id for it in found.items}, {it.id for it in granted})

    async def test_grant_is_overtaken(self):
        """A transaction that is sent together with the grant of its lease can arrive first."""
        engine = await self.start_engine()
        call, refused = engine.channel.call, Deferred()

        async def delay_grant(method, request, **options):
            if method is methods.GRANT:
                await refused
            try:
                return await call(method, request, **options)
            except Refusal:
                refused.callback(None)
                raise

        self.patch(engine.channel, "call", delay_grant)
        lease = 2**52 + 77
        _, result = await write(engine, Grant(5000, lease), Txn((), (Put(b"ka", b"", lease),)))
        self.assertTrue(refused.called and result.succeeded)

    async def test_refusal_in_a_batch(self):
        """The refusal of one change does not concern those that were sent with it."""
        engine, answers = await self.start_engine(), Deferred()
        changes = [Once("same", Put(b"ka", b"")), Once("same", Put(b"kb", b""))]
        engine.submit([*changes, Once("other", Put(b"kc", b""))], answers.callback)
        kinds = [type(each).__name__ for each in await answers]
        self.assertEqual(kinds, ["PutResult", "IdempotencyKeyReused", "PutResult"])


class MemberFailureTests(EtcdTestCase):
    def setUp(self) -> None:
        running = running_etcd(Path(self.mktemp()).absolute(), 3)
        self.servers = running.__enter__()
        self.addCleanup(running.__exit__, None, None, None)

    @slow
    async def test_member_fails(self) -> None:
        """When the member in use fails, requests and watches continue at another one."""
        engine, recorder = await self.start_engine(), EventRecorder()
        engine.watch(Watch(prefix=b"k"), recorder)
        await until(lambda: recorder.begun > 0)
        written = []
        for number in range(40):
            if number == 20:
                used = engine.channel.endpoint
                next(each for each in self.servers if each.endpoint == used).kill()
            try:
                await write(engine, Put(b"k%02d" % number, b"x"))
                written.append(b"k%02d" % number)
            except OutcomeUnknown, Unavailable:
                pass
        (found,) = await read(engine, Range(b"k", b"l"))
        self.assertLessEqual({*written}, {item.name for item in found.items})
        await until(lambda: len(recorder.events) >= len(found.items))  # type: ignore[arg-type]
        self.assertEqual([each.name for each in recorder.events], [it.name for it in found.items])
