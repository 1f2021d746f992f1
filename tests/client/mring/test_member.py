"""Ring members: their lease, and their connection to the cluster."""

import time
from typing import Any

from twisted.internet.defer import Deferred, succeed
from twisted.internet.task import Clock
from twisted.internet.testing import MemoryReactorClock
from twisted.trial.unittest import SynchronousTestCase

from tests.client.mring.recording_storage import Storage
from uring.client import Client, Reply
from uring.client.mring import member as member_module
from uring.client.ring import RingMember
from uring.client.witness.program import MARGIN
from uring.errors import UringError

TTL = 10.0


class Socket:
    """Answers every command with one reply."""

    def __init__(self, reply: Reply) -> None:
        self.reply = reply
        self.closed: Deferred[None] = Deferred()

    def listen(self, channel: str, listener: Any) -> None:
        """Ignore the channel."""

    def request_as(self, protocol: str, command: str, **fields: Any) -> Deferred[Reply]:
        return succeed(self.reply)

    def drop(self) -> None:
        """Do nothing."""

    def _drop_when_dead(self) -> None:
        """Send no pings."""


class ConnectionTests(SynchronousTestCase):
    """Errors after which a ring member connects to another node of the cluster."""

    def setUp(self) -> None:
        self.asked: list[str] = []
        self.client = Client("a:1", "b:1", reactor=Clock())
        self.client.connect_websocket = self.connect_websocket  # type: ignore[method-assign]
        vnodes: Any = None
        self.member = RingMember(self.client, "n1", "127.0.0.1", 0, "instance", vnodes)

    async def connect_websocket(self) -> Any:
        self.asked.append(self.client.address)
        return Socket(self.reply)

    def nodes_asked(self, status: int, code: str, detail: str) -> list[str]:
        """Send two commands that fail with this error; return the nodes that were asked."""
        self.asked.clear()
        self.member.stop()
        self.reply = Reply(1, status, None, {"code": code, "detail": detail})
        for _ in range(2):
            asking = Deferred.fromCoroutine(self.member._ask("FinishHandoff", vnode=1))
            self.assertEqual(str(self.failureResultOf(asking, UringError).value), detail)
        return self.asked

    def test_busy(self) -> None:
        """An error that every node would return keeps the connection, whatever its text."""
        for status, code in ((503, "overloaded"), (409, "conflict")):
            self.assertEqual(len(self.nodes_asked(status, code, "reworded")), 1, code)

    def test_cut_off(self) -> None:
        """After an error of the node itself, another node is asked, whatever the text."""
        for status, code in ((503, "no_leader"), (503, "not_member"), (504, "outcome_unknown")):
            asked = self.nodes_asked(status, code, "try again later")
            self.assertEqual(len(set(asked)), 2, code)


class LeaseTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.monotonic = 1000.0
        self.patch(time, "clock_gettime", lambda clock: self.monotonic)
        self.wall_clock = MemoryReactorClock()
        vnodes: Any = Storage()
        client = Client("a:1", reactor=self.wall_clock)
        client.connect_websocket = self.connect_websocket  # type: ignore[method-assign]
        self.member = RingMember(client, "n1", "127.0.0.1", 0, "instance", vnodes, ttl=TTL)
        self.successResultOf(Deferred.fromCoroutine(self.member.start()))

    async def connect_websocket(self) -> Any:
        nodes = [{"id": "n1", "ranges": [[4, 4]], "node": "n1", "address": "host:9001"}]
        return Socket(
            Reply(1, 200, {"lease": 7, "revision": 3, "nodes": nodes, "handoffs": [], "hold": True})
        )

    def test_wall_clock_is_set_back(self) -> None:
        """A member stops serving when its lease may be over, whatever the wall clock says."""
        self.wall_clock.rightNow -= 3600
        self.monotonic += TTL * (1 - MARGIN) - 0.1
        self.assertTrue(self.member.serves(4))
        self.monotonic += 0.2
        self.assertFalse(self.member.serves(4))

    def test_wall_clock_is_set_forward(self) -> None:
        """A member goes on serving while its lease is valid."""
        self.wall_clock.rightNow += 3600
        self.assertTrue(self.member.serves(4))


class OwnershipTests(SynchronousTestCase):
    """Vnodes that a member gets, hands off, or loses without a handoff."""

    def setUp(self) -> None:
        self.owner, self.last = "n1", 4
        self.after_finish = 200, "n2"
        """The status of the reply to FinishHandoff, and the owner afterwards."""
        self.joined: list[bool] = []
        """For each Join, whether it would add the node."""
        self.storage = Storage()
        vnodes: Any = self.storage
        client = Client("a:1", reactor=Clock())
        client.connect_websocket = self.connect_websocket  # type: ignore[method-assign]
        self.member = RingMember(client, "n1", "127.0.0.1", 0, "instance", vnodes)
        self.member._running = True
        self.patch(member_module, "send_vnode", lambda *arguments: succeed(None))
        self.done(self.member._join())
        self.done(self.member._read_ring())
        self.storage.calls.clear()

    async def connect_websocket(self) -> Any:
        socket = Socket(Reply(1, 200, None))
        socket.request_as = self.request_as  # type: ignore[method-assign]
        return socket

    def request_as(self, protocol: str, command: str, **fields: Any) -> Deferred[Reply]:
        status = 200
        if command == "Join":
            self.joined.append(fields.get("add", True))
        if command == "FinishHandoff":
            status, self.owner = self.after_finish
        about = {"node": self.owner, "address": "host:9001"}
        nodes = [{"id": self.owner, "ranges": [[4, self.last]], **about}]
        data = {
            "lease": 7,
            "revision": 3,
            "nodes": nodes,
            "handoffs": [],
            "hold": True,
            "owner": self.owner,
        }
        return succeed(Reply(1, status, data, {"detail": "refused"}))

    def done(self, work: Any) -> None:
        self.successResultOf(Deferred.fromCoroutine(work))

    def hand_over(self) -> list[tuple[str, int]]:
        """Hand vnode 4 over to n2; return the calls of the storage."""
        handoff = {"vnode": 4, "address": "b:1", "began": 3, "joined": 2, "target": "n2"}
        self.done(self.member._hand_over(handoff))
        return self.storage.calls

    def test_taken_without_a_hand_off(self) -> None:
        """A vnode that has another owner is not served, and its data stays."""
        self.assertTrue(self.member.serves(4))
        self.owner = "n4"
        self.done(self.member._read_ring())
        self.assertFalse(self.member.serves(4))
        self.assertEqual(self.storage.calls, [])

    def test_cannot_open(self) -> None:
        """A vnode that cannot be opened is tried again, and does not affect others."""
        self.last, self.storage.broken = 6, {5}
        self.done(self.member._read_ring())
        self.assertEqual([self.member.serves(vnode) for vnode in (4, 5, 6)], [True, False, True])
        self.assertEqual(len(self.flushLoggedErrors(OSError)), 1)
        self.storage.broken.clear()
        self.done(self.member._read_ring())
        self.assertTrue(self.member.serves(5))

    def test_broken_disk(self) -> None:
        """A member that can open none of its vnodes does not start."""
        self.patch(self.member._client, "reactor", MemoryReactorClock())
        self.member._owned.clear()
        self.storage.broken = {4}
        starting = Deferred.fromCoroutine(self.member.start())
        self.failureResultOf(starting, RuntimeError)
        self.assertEqual(len(self.flushLoggedErrors(OSError)), 1)

    def test_handed_off(self) -> None:
        """The data is deleted when the vnode was handed off, also if the reply was lost."""
        for status in (200, 504):
            self.setUp()
            self.after_finish = status, "n2"
            self.assertEqual(self.hand_over(), [("frozen", 4), ("closed", 4)])
            self.assertFalse(self.member.serves(4))

    def test_joined_again(self) -> None:
        """A member that joins again does not add itself to the ring, from which it may be gone."""
        self.after_finish = 504, "n1"
        self.hand_over()
        self.assertEqual(self.joined, [True, False])

    def test_not_handed_off(self) -> None:
        """The data stays if the handoff was refused, or if a third node has the vnode."""
        for status, owner in ((409, "n1"), (409, "n2"), (504, "n1"), (200, "n3")):
            self.setUp()
            self.after_finish = status, owner
            self.assertEqual(self.hand_over(), [("frozen", 4)])
            self.assertEqual(self.member.serves(4), owner == "n1")
