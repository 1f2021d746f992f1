"""etcd's services Cluster and Maintenance."""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.server.api.etcd.base import EtcdTestCase, b64
from tests.support.fake_engine import FakeEngine
from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.http2_frames import END_STREAM, NUMBER, Kind, frame
from uring.errors import NoLeader
from uring.server.api.etcd.cluster import members, publish
from uring.server.api.etcd.server import Publication


class MemberTests(EtcdTestCase):
    async def test_add_and_remove(self) -> None:
        """A new member gets the next ID, with which it is then started."""
        await publish(self.engine, 1, "http://a:2379")
        added = await self.ask("cluster/member/add", {"peerURLs": ["http://b:8080"]})
        new = {"ID": "2", "peerURLs": ["http://b:8080"]}
        self.assertEqual(added["member"], new)
        urls = {"peerURLs": ["http://127.0.0.1:8081"], "clientURLs": ["http://a:2379"]}
        self.assertEqual(added["members"], [{"ID": "1", "name": "node-1", **urls}, new])
        removed = await self.ask("cluster/member/remove", {"ID": "2"})
        self.assertEqual([each["ID"] for each in removed["members"]], ["1"])

    async def test_errors(self) -> None:
        """Impossible changes are refused with etcd's errors."""
        for call, request, error in (
            ("add", {"peerURLs": []}, "given member URLs are invalid"),
            ("add", {"peerURLs": ["http://b"]}, "given member URLs are invalid"),
            ("remove", {"ID": 9}, "member not found"),
            ("update", {"ID": 9, "peerURLs": ["http://b:1"]}, "member not found"),
            ("update", {"ID": 1}, "given member URLs are invalid"),
            ("promote", {"ID": 9}, "member not found"),
            ("promote", {"ID": 1}, "can only promote a learner member"),
        ):
            found = await self.ask(f"cluster/member/{call}", request)
            self.assertEqual(found.get("error"), f"etcdserver: {error}", call)


class MaintenanceTests(EtcdTestCase):
    async def hash(self) -> Any:
        return (await self.ask("maintenance/hash", {})).get("hash")

    async def test_hash(self) -> None:
        """The checksum is that of all keys with their revisions, also of many large ones."""
        value = b64("x" * 100_000)
        for number in range(5):
            await self.ask("kv/put", {"key": b64(f"k{number}"), "value": value})
        before = await self.hash()
        self.assertEqual(await self.hash(), before)
        await self.ask("kv/put", {"key": b64("k4"), "value": value})
        self.assertNotEqual(await self.hash(), before)

    async def test_alarms(self) -> None:
        """The alarms of clients are listed until they are deactivated."""
        alarm = {"memberID": "1", "alarm": "CORRUPT"}
        for action, listed in (("ACTIVATE", [alarm]), ("DEACTIVATE", None)):
            changed = await self.ask("maintenance/alarm", {"action": action, **alarm})
            self.assertEqual(changed["alarms"], [alarm])
            self.assertEqual((await self.ask("maintenance/alarm", {})).get("alarms"), listed)

    async def test_move_leader(self) -> None:
        """Only a voter can become the leader."""
        self.engine.known[2] = "127.0.0.1:8082"
        await self.ask("maintenance/transfer-leadership", {"targetID": "2"})
        self.assertEqual(self.engine.leader, 2)
        found = await self.ask("maintenance/transfer-leadership", {"targetID": "3"})
        self.assertEqual(found["error"], "etcdserver: bad leader transferee")

    async def test_snapshot(self) -> None:
        """A snapshot is a backup, in parts."""
        client = await self.grpc()
        stream = client.open("Maintenance/Snapshot")
        client.send(stream, m.Empty(), END_STREAM)
        for number in (0, stream):
            client.write(frame(Kind.WINDOW_UPDATE, 0, number, NUMBER.pack(1 << 20)))
        self.assertEqual((await client.ended(stream))[0], 0)
        found = client.messages(stream, m.SnapshotResponse)
        self.assertEqual(b"".join(each.blob for each in found), b"head" + b"x" * 100_000 + b"end")
        self.assertEqual(self.engine.backup.closed, 1)

    async def test_metrics(self) -> None:
        """The metrics are at the same path as those of etcd."""
        self.assertIn(b"uring_has_leader", (await self.request("GET", "/metrics")).body)


class PublicationTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.engine = FakeEngine()
        self.publication = Publication(self.engine, 1, "http://a:2379")

    def test_retry(self) -> None:
        """The URL of a node is stored as soon as there is a leader; a list of members has it."""
        self.engine.error = NoLeader()
        self.publication.start()
        self.engine.error = None
        listed = Deferred.fromCoroutine(members(self.engine))
        self.assertNoResult(listed)
        self.engine.access.is_current = True
        (member,) = self.successResultOf(listed)
        self.assertEqual(member.clientURLs, ["http://a:2379"])

    def test_no_members(self) -> None:
        """The list is empty if there are no members, because the data is in an etcd cluster."""
        self.engine.known.clear()
        self.assertEqual(self.successResultOf(Deferred.fromCoroutine(members(self.engine))), ())

    def test_stop(self) -> None:
        """A node that stops does not try again, also if a request still has no response."""
        self.engine.holding = True
        self.publication.start()
        self.publication.stop()
        self.engine.error = NoLeader()
        self.engine.release()
        self.assertEqual(self.engine.access._waiting, [])
