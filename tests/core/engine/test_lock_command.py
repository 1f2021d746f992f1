"""The commands Lock and Unlock of the WebSocket, with a real node and with etcd."""

from tests.core.engine.base import EtcdTestCase, NodeTestCase
from tests.selection import slow
from tests.server.api.multiplexed_peer import Peer
from tests.support.waiting import until
from uring.core.engine.requests import write
from uring.core.keyspace.commands import Grant, Put, Revoke
from uring.etcd_engine.engine import EtcdEngine
from uring.request_handlers.auth.authorization import Guard

FIRST, SECOND = 2**52 + 9, 2**52 + 1


class LockContract:
    def connect(self, engine):
        self.peer, self.connected = Peer(Guard(engine)), engine
        self.addCleanup(self.peer.session.close)

    async def receive(self):
        await until(lambda: self.peer.sent)
        return self.peer.sent.pop(0)

    async def ask(self, command, **fields):
        self.peer.send(command, name="jobs", **fields)
        return (await self.receive())["data"]

    async def test_unlock_hands_the_lock_to_the_next_waiter(self):
        first = await self.ask("Lock", rid=1, lease=FIRST, ttl=60)
        second = await self.ask("Lock", rid=2, lease=SECOND, ttl=60)
        self.assertEqual((first["ahead"], second["ahead"]), (0, 1))
        self.peer.send("Cancel", rid=1)
        again = await self.ask("Lock", rid=3, lease=FIRST, ttl=60)
        self.assertEqual((again["token"], again["ahead"]), (first["token"], 0))
        self.peer.send("Cancel", rid=3)
        self.peer.send("Unlock", rid=4, name="jobs", lease=FIRST, token=first["token"])
        messages = await self.receive(), await self.receive()
        self.assertIn({"rid": 4, "code": 200, "data": {"held": True}}, messages)
        self.assertEqual([each["Acquired"]["rid"] for each in messages if "rid" not in each], [2])
        self.assertIsNone(await self.ask("Lock", rid=5, lease=FIRST))

    async def test_negative_lease_and_data(self):
        lease = 2**64 - 0xCD
        await write(self.connected, Grant(60_000, lease))
        await write(self.connected, Put(b"kjobs/2026122600000017", b"data"))
        await write(self.connected, Put(b"kjobs/-cd", b"", lease))
        self.assertEqual((await self.ask("Lock", rid=1, lease=FIRST + 1, ttl=60))["ahead"], 1)
        await write(self.connected, Revoke(lease))
        self.assertIn("Acquired", await self.receive())

    async def test_lost_at_once(self):
        """A holder learns of a loss that comes before its watch has begun."""
        await self.ask("Lock", rid=1, lease=FIRST, ttl=60)
        self.peer.send("Revoke", rid=2, lease=FIRST)
        messages = await self.receive(), await self.receive()
        self.assertEqual([each["Lost"]["rid"] for each in messages if "rid" not in each], [1])

    async def test_revoke_does_not_overtake(self):
        """A client that gives up before the reply leaves nothing behind."""
        self.peer.send("Lock", rid=1, name="jobs", lease=FIRST, ttl=60)
        self.peer.send("Cancel", rid=1)
        self.peer.send("Revoke", rid=2, lease=FIRST)
        self.assertEqual((await self.receive())["code"], 200)
        self.assertEqual((await self.ask("Lock", rid=3, lease=SECOND, ttl=60))["ahead"], 0)


class NodeTests(LockContract, NodeTestCase):
    async def setUp(self):
        self.connect((await self.start_node()).engine)


@slow
class EtcdTests(LockContract, EtcdTestCase):
    async def setUp(self):
        super().setUp()
        self.connect(await self.start_engine())

    async def test_queue_comes_with_the_key(self):
        """A short queue needs no request of its own."""
        self.patch(EtcdEngine, "query", lambda *arguments: self.fail("the queue was read again"))
        # Leases are not below the prefix of a test, so the others would meet these.
        first = await self.ask("Lock", rid=1, lease=FIRST + 100, ttl=60)
        second = await self.ask("Lock", rid=2, lease=SECOND + 100, ttl=60)
        self.assertEqual((first["ahead"], second["ahead"]), (0, 1))
