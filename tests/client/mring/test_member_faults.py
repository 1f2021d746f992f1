"""Ring members in a cluster in memory, with failing handoffs, nodes and disks."""

import json
from collections import Counter
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.internet.testing import MemoryReactorClock, StringTransport
from twisted.trial.unittest import SynchronousTestCase

from tests.client.mring.recording_storage import Storage
from tests.selection import slow
from tests.support.memory_cluster import TICK, MemoryCluster
from uring.client.mring import member as member_module
from uring.client.ring import RingMember
from uring.core.recipes.problems import PREFIX, ProcessProblems
from uring.errors import PreconditionFailed, Unavailable
from uring.utils.runtime import twisted as twisted_runtime

SIZE = 16
TTL = 3.0


class ReceivingStorage(Storage):
    async def begin(self, vnode: int, source: str, began: int) -> int:
        self.calls.append(("begin", vnode))
        return 0


class MemberTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = MemoryReactorClock()
        # The client would otherwise take this for a real reactor, and use the system clock.
        self.patch(twisted_runtime, "monotonic_clock", lambda reactor: self.clock.seconds)
        self.cluster = MemoryCluster(self.clock)
        self.failing: set[int] = set()
        self.seconds_to_fail = 0.0
        self.sends: Counter[int] = Counter()
        self.patch(member_module, "send_vnode", self.send_vnode)
        self.ask("SetSize", size=SIZE)

    async def send_vnode(self, *arguments: Any) -> None:
        vnode = arguments[-1].vnode
        self.sends[vnode] += 1
        if vnode in self.failing:
            await deferLater(self.clock, self.seconds_to_fail)
            raise Unavailable("the transfer has failed")

    def advance(self, seconds: float) -> None:
        self.clock.pump([TICK] * round(seconds / TICK))

    def ask(self, command: str, **fields: Any) -> Any:
        socket = self.successResultOf(Deferred.fromCoroutine(self.cluster.connect_websocket()))
        reply = Deferred.fromCoroutine(socket.execute_as("MRing", command, **fields))
        self.advance(TICK)
        return self.successResultOf(reply)

    def member(self, name: str, instance: str = "first") -> RingMember:
        vnodes: Any = ReceivingStorage()
        member = RingMember(self.cluster.client(), name, "127.0.0.1", 9001, instance, vnodes, TTL)
        self.addCleanup(member.stop)
        return member

    def started(self, name: str) -> RingMember:
        member = self.member(name)
        starting = Deferred.fromCoroutine(member.start())
        self.advance(TICK)
        self.successResultOf(starting)
        return member

    def served(self, member: RingMember) -> list[int]:
        return [vnode for vnode in range(SIZE) if member.serves(vnode)]

    def connect(self) -> Any:
        """Connect to the member that was started last."""
        receiver = self.clock.tcpServers[-1][1].buildProtocol(None)
        receiver.makeConnection(StringTransport())
        return receiver

    def answer(self, receiver: Any, message: str, **fields: Any) -> dict[str, Any]:
        receiver.transport.clear()
        receiver.stringReceived(json.dumps({message: fields}).encode())
        self.advance(TICK)
        return json.loads(receiver.transport.value()[4:])

    def start_transfer(self, **fields: Any) -> dict[str, Any]:
        return self.answer(self.connect(), "HandoffStart", began=1, **fields)

    def receiver_of_pending_handoffs(self) -> Any:
        """Return the member "b", to which "a" has yet to send the vnodes 8 to 15."""
        self.failing = set(range(SIZE))
        self.started("a")
        return self.started("b")

    def test_transfer_that_is_not_due_from_its_source_is_not_stored(self) -> None:
        member = self.receiver_of_pending_handoffs()
        for source, vnode in ("a", 0), ("c", 15), ("b", 15):
            answer = self.start_transfer(src=source, dst="b", vnode=vnode)
            self.assertIn("expects no handoff", answer["error"])
        self.assertIn("cannot confirm", self.start_transfer(src="a", dst="b", vnode=SIZE)["error"])
        self.assertEqual(member.vnodes.calls, [])
        self.assertNotIn("error", self.start_transfer(src="a", dst="b", vnode=15))

    def test_transfer_of_a_members_own_vnode_is_refused(self) -> None:
        self.started("a")
        for source in "ab":
            self.assertIn("expects no", self.start_transfer(src=source, dst="a", vnode=0)["error"])

    def test_transfer_is_refused_once_the_vnode_has_arrived_by_another(self) -> None:
        member = self.receiver_of_pending_handoffs()
        late = self.connect()
        self.assertNotIn(
            "error", self.answer(late, "HandoffStart", src="a", dst="b", vnode=15, began=1)
        )
        self.failing.clear()
        self.advance(3)
        self.assertTrue(member.serves(15))
        for message in "HandoffData", "HandoffFinish":
            answer = self.answer(late, message, vnode=15, chunk=0, data="")
            self.assertIn("expects no handoff", answer["error"])

    def test_stopped_member_stores_nothing(self) -> None:
        self.receiver_of_pending_handoffs().stop()
        self.assertIn("has stopped", self.start_transfer(src="a", dst="b", vnode=15)["error"])

    def test_host_other_than_loopback_needs_plaintext(self) -> None:
        vnodes: Any = Storage()
        client = self.cluster.client()
        for host in "10.0.0.1", "0.0.0.0", "", "::", "fd00::1", "store-0":
            error = self.assertRaises(ValueError, RingMember, client, "a", host, 0, "i", vnodes)
            self.assertIn("plaintext=True", str(error))
            RingMember(client, "a", host, 0, "i", vnodes, plaintext=True)
        for host in "127.0.0.2", "::1", "localhost":
            RingMember(client, "a", host, 0, "i", vnodes)

    def test_transfer_for_another_member_is_refused(self) -> None:
        self.started("a")
        answer = self.start_transfer(src="a", dst="b", vnode=15)
        self.assertIn("leads to 'a' instead of 'b'", answer["error"])

    def test_transfer_that_names_no_cluster_is_checked_with_the_own_one(self) -> None:
        self.receiver_of_pending_handoffs()
        self.assertIn("error", self.start_transfer(src="c", dst="b", vnode=0))
        self.assertNotIn("error", self.start_transfer(src="a", dst="b", vnode=15))

    @slow
    def test_failing_handoffs_back_off_and_hold_up_no_others(self) -> None:
        self.failing = {8, 9}
        self.started("a")
        receiver = self.started("b")
        self.advance(60)
        self.assertEqual(self.served(receiver), list(range(10, 16)))
        self.assertLess(self.sends[8], 30)
        self.failing.clear()
        self.advance(31)
        self.assertEqual(self.served(receiver), list(range(8, 16)))

    def reported(self) -> str:
        """Return the problems that the doctor would read."""
        page = self.successResultOf(Deferred.fromCoroutine(self.cluster.client().page(PREFIX)))
        processes = filter(None, map(ProcessProblems.of, page.items))
        return "".join(report.text for each in processes for report in each.reports)

    @slow
    def test_failing_handoff_is_reported_until_it_succeeds(self) -> None:
        self.failing = {8}
        self.started("a")
        self.started("b")
        self.advance(10)
        self.assertIn("vnode 8 cannot be sent: the transfer has failed", self.reported())
        self.failing.clear()
        self.advance(31)
        self.assertEqual(self.reported(), "")

    @slow
    def test_hanging_handoff_is_reported_until_the_member_stops(self) -> None:
        self.failing = {8}
        self.seconds_to_fail = 1000
        sender = self.started("a")
        self.started("b")
        self.advance(70)
        self.assertIn("vnode 8 has been moving", self.reported())
        sender.stop()
        self.advance(1)
        self.assertEqual(self.reported(), "")

    def test_handoffs_that_fail_slowly_take_turns_with_the_others(self) -> None:
        self.failing = set(range(8, 15))
        self.seconds_to_fail = 2.0
        self.started("a")
        receiver = self.started("b")
        self.advance(25)
        self.assertEqual(self.served(receiver), [15])

    def test_lease_survives_a_node_that_hangs(self) -> None:
        sockets = []
        connect = self.cluster.connect_websocket

        async def connect_websocket() -> Any:
            sockets.append(await connect())
            return sockets[-1]

        self.patch(self.cluster, "connect_websocket", connect_websocket)
        member = self.started("a")
        sockets[0].observer = lambda reply: None  # no more replies arrive on this connection
        for _ in range(20):
            self.advance(0.5)
            self.assertTrue(member.serves(0))

    def test_member_rejoins_after_an_outage(self) -> None:
        member = self.started("a")
        self.cluster.leave()
        self.advance(2 * TTL)
        self.assertEqual(self.served(member), [])
        self.cluster.away = False
        self.advance(1)
        self.assertEqual(self.served(member), list(range(SIZE)))

    def test_member_without_its_data_does_not_start(self) -> None:
        self.started("a").stop()
        member = self.member("a", instance="second")
        starting = Deferred.fromCoroutine(member.start())
        self.advance(2 * TTL)
        self.failureResultOf(starting, PreconditionFailed)
        self.assertEqual(self.served(member), [])

    def test_member_waits_until_the_ring_has_a_size(self) -> None:
        self.cluster = MemoryCluster(self.clock)
        starting = Deferred.fromCoroutine(self.member("a").start())
        self.advance(1)
        self.assertNoResult(starting)
        self.ask("SetSize", size=SIZE)
        self.advance(1)
        self.successResultOf(starting)
