"""Writes with an idempotency key are applied once on etcd, also if their answer is lost."""

from twisted.internet.defer import Deferred, gatherResults
from twisted.protocols import portforward

from tests.core.engine.base import EtcdTestCase
from tests.core.engine.contract import turn
from tests.etcd_engine.secured import COMPACT
from tests.selection import slow
from uring.client import Client, compare, put_op
from uring.core.engine.requests import read, write
from uring.core.etcd_protocol import messages as m
from uring.core.keyspace.commands import Compare, DeleteRange, Once, Put, Range, Txn
from uring.errors import Conflict, IdempotencyKeyReused, OutcomeUnknown
from uring.etcd_engine.grpc import methods
from uring.etcd_engine.idempotency import KEEP_SECONDS, LEASE_MARKERS


class MarkerTests(EtcdTestCase):
    async def setUp(self):
        super().setUp()
        self.engine, self.other = await self.start_engine(), await self.start_engine()

    async def markers(self):
        prefix = self.engine.address.prefix
        request = m.RangeRequest(key=prefix + b"once/", range_end=prefix + b"once0")
        return (await self.engine.channel.call(methods.RANGE, request)).kvs

    @slow
    async def test_same_result(self):
        """Another process returns the result of the first attempt, and changes nothing."""
        ops = (Range(b"ka"), Put(b"ka", b"3"), Range(b"ka"), DeleteRange(b"kb"), Range(b"kb"))
        commands = [
            Put(b"ka", b"2"),
            Put(b"knew", b"2"),
            DeleteRange(b"ka", b"kc"),
            Txn((Compare(b"ka", "value", "=", b"1"),), ops, (Range(b"kb"),)),
            Txn((Compare(b"ka", "value", "=", b"later"),), ops, (Range(b"kb"),)),
        ]
        for number, command in enumerate(commands):
            await write(self.engine, Put(b"ka", b"1"), Put(b"kb", b"1"))
            first = await write(self.engine, Once(str(number), command))
            await write(self.engine, Put(b"ka", b"later"), Put(b"kb", b"later"))
            before = await read(self.engine, Range(b"k", b"l"))
            self.assertEqual(await write(self.other, Once(str(number), command)), first)
            self.assertEqual((await read(self.engine, Range(b"k", b"l")))[0].items, before[0].items)

    async def test_a_reused_idempotency_key_is_rejected(self):
        await write(self.engine, Once("a", Put(b"ka", b"1")))
        with self.assertRaises(IdempotencyKeyReused):
            await write(self.other, Once("a", Put(b"ka", b"2")))

    async def test_part_of_a_batch(self):
        """Requests that are repeated together with new ones are recognised."""
        one, two = Once("1", Put(b"ka", b"")), Once("2", Put(b"kb", b""))
        (first,) = await write(self.engine, one)
        again, new = await write(self.other, one, two)
        self.assertEqual(again, first)
        self.assertGreater(new.revision, first.revision)

    @slow
    async def test_markers_expire(self):
        """Each has a lease, and no lease has many of them."""
        for number in range(4):
            puts = (Once(f"{number}/{n}", Put(b"k%d" % n, b"")) for n in range(LEASE_MARKERS))
            await write(self.engine, *puts)
            await turn(0.02)
        leases = {each.lease for each in await self.markers()}
        self.assertGreater(len(leases), 1)
        for lease in leases:
            request = m.LeaseTimeToLiveRequest(ID=lease)
            found = await self.engine.channel.call(methods.TIME_TO_LIVE, request)
            self.assertEqual(found.grantedTTL, 2 * KEEP_SECONDS)

    async def test_revoked_lease(self):
        """If somebody revokes the lease of the markers, another one is granted."""
        await write(self.engine, Once("1", Put(b"ka", b"")))
        (marker,) = await self.markers()
        await self.engine.channel.call(methods.REVOKE, m.LeaseRequest(ID=marker.lease))
        await write(self.engine, Once("2", Put(b"ka", b"")))
        with self.assertRaises(Conflict):
            await write(self.engine, Once("3", Put(b"ka", b"", lease=12345)))


class _Answers(portforward.ProxyClient):
    def dataReceived(self, data):
        if not self.peer.is_cut:
            super().dataReceived(data)


class _AnswersFactory(portforward.ProxyClientFactory):
    protocol = _Answers


class _Requests(portforward.ProxyServer):
    """Passes on the next request with the value "lose", but not its answer."""

    clientProtocolFactory = _AnswersFactory
    is_cut = False

    def dataReceived(self, data):
        super().dataReceived(data)
        has_marker = b"/once/" in data
        if b"lose" in data and has_marker == self.factory.has_marker and self.factory.meanwhile:
            self.is_cut = True
            working = Deferred.fromCoroutine(self.factory.meanwhile.pop()())
            working.addCallback(lambda _: self.transport.abortConnection())


class LostAnswerTests(EtcdTestCase):
    async def setUp(self):
        from twisted.internet import reactor

        super().setUp()
        self.engine = await self.start_engine()
        self.proxy = portforward.ProxyFactory("127.0.0.1", self.servers[0].port)
        self.proxy.protocol, self.proxy.meanwhile = _Requests, []
        self.proxy.has_marker = True
        port = reactor.listenTCP(0, self.proxy, interface="127.0.0.1")
        self.addCleanup(port.stopListening)
        self.addCleanup(turn, 0.05)  # until the proxy has closed its connections
        self.client = Client(f"etcd://127.0.0.1:{port.getHost().port}/{self._testMethodName}")
        self.addCleanup(self.client.close)

    def lose_answer(self, compacts=False, has_marker=True):
        """Somebody overwrites the key "a" before the client can repeat its write."""

        async def meanwhile():
            while not (found := (await read(self.engine, Range(b"ka")))[0].items):
                await turn(0.005)
            self.applied_at = found[0].mod_revision
            (done,) = await write(self.engine, Put(b"ka", b"newer"))
            if compacts:
                await self.engine.channel.call(COMPACT, m.CompactionRequest(revision=done.revision))

        self.proxy.has_marker = has_marker
        self.proxy.meanwhile.append(meanwhile)

    async def test_a_put_is_not_applied_twice(self):
        self.lose_answer()
        self.assertEqual(await self.client.put("a", "lose"), self.applied_at)
        self.assertEqual(await self.client.get("a"), "newer")

    async def test_a_batch_of_puts_is_not_applied_twice(self):
        await self.client.get("a")
        self.lose_answer()
        puts = [self.client.put(key, "lose" if key == "a" else "") for key in "bcad"]
        await gatherResults(map(Deferred.fromCoroutine, puts))
        found = [
            (it.value, it.version) for it in (await read(self.engine, Range(b"k", b"l")))[0].items
        ]
        self.assertEqual(found, [(b"newer", 2), (b"", 1), (b"", 1), (b"", 1)])

    @slow
    async def test_compacted_meanwhile(self):
        """A put and a swap need no old value, so their results outlive a compaction."""
        self.lose_answer(compacts=True)
        self.assertEqual(await self.client.put("a", "lose"), self.applied_at)
        await self.client.delete("a")
        self.lose_answer(compacts=True)
        self.assertTrue((await self.client.cas("a", None, "lose")).stored)
        await self.client.delete("a")
        self.lose_answer(compacts=True)
        with self.assertRaises(OutcomeUnknown):
            await self.client.txn(then=[put_op("a", "lose")])
        self.assertEqual(await self.client.get("a"), "newer")

    @slow
    async def test_no_room(self):
        """The largest transaction is sent without a marker, and later writes have one again."""
        ops = [put_op(f"b{number}", "") for number in range(126)]
        absent = [compare("a", "created", 0)]
        self.assertTrue((await self.client.txn(absent, [*ops, put_op("c", "")])).succeeded)
        self.lose_answer(has_marker=False)
        with self.assertRaises(OutcomeUnknown):
            await self.client.txn(absent, [*ops, put_op("a", "lose")])
        await self.client.delete("a")
        await self.test_a_put_is_not_applied_twice()
