"""etcd applies the writes that exceed its quota, and answers them with an error."""

from twisted.internet.defer import Deferred

from tests.core.engine.base import EtcdTestCase
from uring.core.engine.requests import read, write
from uring.core.keyspace.commands import (
    Compare,
    DeleteRange,
    Grant,
    Once,
    Put,
    PutResult,
    Range,
    Txn,
)
from uring.errors import DiskFull, OutcomeUnknown, Unavailable
from uring.etcd_engine.grpc import methods
from uring.etcd_engine.grpc.errors import Refusal


class FullTests(EtcdTestCase):
    async def setUp(self):
        super().setUp()
        self.engine = await self.start_engine()
        self.call = self.engine.channel.call

    def fill(self, full, is_applied, can_read=True):
        """Let etcd answer the calls of the method ``full`` with NO_SPACE."""

        async def call(method, request, **options):
            if method is methods.RANGE and not can_read:
                raise Unavailable("no member of etcd can serve")
            if method is not full:
                return await self.call(method, request, **options)
            if is_applied:
                await self.call(method, request, **options)
            raise Refusal("etcdserver: mvcc: database space exceeded")

        self.patch(self.engine.channel, "call", call)

    async def kinds(self, *commands):
        answers = Deferred()
        self.engine.submit(commands, answers.callback)
        return [type(each) for each in await answers]

    async def test_applied(self):
        """No kind of write is reported as without effect, or is sent a second time."""
        await write(self.engine, Put(b"kold", b""))
        self.fill(methods.TXN, is_applied=True)
        creation = Txn((Compare(b"kd", "create", "=", 0),), (Put(b"kd", b""),))
        for commands in (
            [Put(b"ka", b"")],
            [Put(b"kb", b""), Put(b"kc", b"")],
            [creation],
            [DeleteRange(b"kold")],
        ):
            self.assertEqual(await self.kinds(*commands), [OutcomeUnknown] * len(commands))
        (found,) = await read(self.engine, Range(b"k", b"l"))
        self.assertEqual([each.version for each in found.items], [1] * 4)

    async def test_not_applied(self):
        """The error is definite if the revision of etcd is the same as before."""
        self.fill(methods.TXN, is_applied=False)
        self.assertEqual(await self.kinds(Put(b"ka", b"")), [DiskFull])

    async def test_writes_that_a_full_etcd_applied_return_their_results(self):
        self.fill(methods.TXN, is_applied=True)
        puts = [Once(name, Put(b"k" + name.encode(), b"")) for name in "ab"]
        self.assertEqual(await self.kinds(*puts), [PutResult] * 2)

    async def test_without_reads(self):
        """Without a read of the marker, the revision or the lease, the outcome is unknown."""
        for method, command in (
            (methods.TXN, Once("a", Put(b"ka", b""))),
            (methods.TXN, Put(b"kb", b"")),
            (methods.GRANT, Grant(5000)),
        ):
            self.fill(method, is_applied=True, can_read=False)
            self.assertEqual(await self.kinds(command), [OutcomeUnknown])

    async def test_a_grant_on_a_full_etcd_reports_whether_it_may_exist(self):
        for is_applied, kind in ((True, OutcomeUnknown), (False, DiskFull)):
            self.fill(methods.GRANT, is_applied)
            self.assertEqual(await self.kinds(Grant(5000)), [kind])
