"""Transfers of vnodes between ring members, with the storage of examples/counters."""

import json
from pathlib import Path
from typing import Any

from twisted.internet.endpoints import TCP4ServerEndpoint
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import TestCase

from examples.counters.store import CHUNK_ROWS, Store
from tests.selection import slow
from uring.client.mring.handoff import FRAME_BYTES_MAX, Receiver, Transfer, factory, send_vnode
from uring.errors import Unavailable


async def refuse_others(transfer: Transfer) -> str | None:
    return None if transfer.target in ("", "n2") else "this is n2"


class PeerTests(TestCase):
    async def setUp(self) -> None:  # type: ignore[override]
        from twisted.internet import reactor

        self.reactor: Any = reactor
        self.source, self.target = Store(Path(self.mktemp())), Store(Path(self.mktemp()))
        self.addCleanup(self.source.close)
        self.addCleanup(self.target.close)
        endpoint = TCP4ServerEndpoint(self.reactor, 0, interface="127.0.0.1")
        self.door = await endpoint.listen(factory(lambda: Receiver(self.target, refuse_others)))
        self.addCleanup(self.door.stopListening)

    async def send(self, began: int, address: str = "") -> None:
        where = address or f"127.0.0.1:{self.door.getHost().port}"
        await send_vnode(self.reactor, where, 5.0, self.source, Transfer(4, began, "n1", "n2"))

    @slow
    async def test_all_of_it(self) -> None:
        """A vnode of several chunks arrives whole, with the last increment of each client."""
        for number in range(CHUNK_ROWS + 20):
            self.source.add(4, f"counter {number}", "client", number)
        self.source.add(5, "of another vnode", "client", 1)
        await self.send(17)
        self.assertEqual(self.target.value(4, "counter 7"), 0)
        await self.target.opened(4)
        self.assertEqual(self.target.value(4, "counter 7"), 1)
        self.assertEqual(self.target.value(5, "of another vnode"), 0)
        self.assertEqual(self.target.add(4, "again", "client", CHUNK_ROWS + 19), 1)
        self.assertEqual(self.target.value(4, "again"), 0)
        self.assertRaises(ValueError, self.target.add, 4, "again", "client", 3)
        await self.source.closed(4)
        self.assertEqual(self.source.value(4, "counter 7"), 0)
        self.assertEqual(self.source.value(5, "of another vnode"), 1)

    @slow
    async def test_going_on(self) -> None:
        """An interrupted transfer continues with the missing chunk; a new one begins anew."""
        for number in range(CHUNK_ROWS):
            self.source.add(4, f"counter {number}", "client", number)
        first = await self.source.chunk(4, 0)
        assert first is not None
        self.assertEqual(await self.target.begin(4, "n1", 17), 0)
        await self.target.store(4, 17, 0, first)
        self.assertEqual(await self.target.begin(4, "n1", 17), 1)
        self.assertEqual(await self.target.begin(4, "n1", 18), 0)
        await self.send(18)
        await self.target.opened(4)
        self.assertEqual(self.target.value(4, "counter 7"), 1)

    async def test_what_arrived_before_counts_for_nothing(self) -> None:
        """A transfer that was complete, but not finished, is replaced by the next one."""
        self.source.add(4, "a", "client", 1)
        await self.send(17)
        self.source.add(4, "a", "client", 2)
        await self.send(21)
        await self.target.opened(4)
        self.assertEqual(self.target.value(4, "a"), 2)
        self.target.add(4, "a", "client", 3)
        await self.target.opened(4)
        self.assertEqual(self.target.value(4, "a"), 3)

    async def test_a_crash_loses_nothing(self) -> None:
        """After a restart, acknowledged increments and the name of the instance are still there."""
        directory = Path(self.mktemp())
        store = Store(directory)
        store.add(1, "a", "client", 1)
        again = Store(directory)
        self.assertEqual((again.value(1, "a"), again.instance), (1, store.instance))
        self.assertEqual(again.add(1, "a", "client", 1), 1)
        store.close()
        again.close()

    async def test_transfer_for_another_member_fails(self) -> None:
        address = f"127.0.0.1:{self.door.getHost().port}"
        with self.assertRaisesRegex(Unavailable, "this is n2"):
            await send_vnode(self.reactor, address, 5.0, self.source, Transfer(4, 1, "n1", "n3"))

    async def test_oversized_chunk_is_named_in_the_error(self) -> None:
        self.source.add(4, "x" * 1_500_000, "client", 1)
        with self.assertRaisesRegex(Unavailable, "chunk is too large; the limit is 1048576 bytes"):
            await self.send(1)

    async def test_nobody_there(self) -> None:
        """Sending fails if the target cannot be reached."""
        address = f"127.0.0.1:{self.door.getHost().port}"
        await self.door.stopListening()
        with self.assertRaises(Unavailable):
            await self.send(1, address)


class ReceiverTests(TestCase):
    def setUp(self) -> None:
        self.store = Store(Path(self.mktemp()))
        self.addCleanup(self.store.close)
        self.protocol, self.transport = Receiver(self.store, refuse_others), StringTransport()
        self.protocol.makeConnection(self.transport)

    def answer(self, data: bytes) -> Any:
        self.transport.clear()
        self.protocol.dataReceived(len(data).to_bytes(4) + data)
        return json.loads(self.transport.value()[4:])

    def test_out_of_order(self) -> None:
        """Chunks and ends of transfers that did not begin are refused."""
        data = b'{"HandoffData":{"vnode":1,"chunk":0,"data":"eA=="}}'
        start = b'{"HandoffStart":{"src":"n","dst":"n2","vnode":1,"began":2}}'
        finish = b'{"HandoffFinish":{"vnode":1}}'
        self.assertIn("error", self.answer(data))
        self.assertIn("error", self.answer(finish))
        self.assertEqual(self.answer(start), {"ack": "HandoffStart", "next": 0})
        self.assertEqual(self.answer(finish), {"ack": "HandoffFinish"})

    def test_no_message(self) -> None:
        """Invalid messages are refused; a message that is too long ends the connection."""
        for data in (b"", b"{}", b"[]", b'{"HandoffData":{"vnode":1,"chunk":0,"data":"*"}}'):
            self.assertIn("error", self.answer(data))
        self.protocol.dataReceived((FRAME_BYTES_MAX + 1).to_bytes(4))
        self.assertTrue(self.transport.disconnecting)
