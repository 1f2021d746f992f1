"""Snapshots on their way, between two nodes that share nothing but messages."""

from collections import deque
from types import SimpleNamespace
from typing import Any

from msgspec.structs import force_setattr
from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.support.commands import get, put, values
from tests.support.node_harness import NodeHarness, make_harness
from uring.core.auth import tokens
from uring.core.auth.tokens import Token
from uring.core.keyspace.commands import RangeResult
from uring.errors import StillLearning
from uring.raft_node import snapshot_transfer
from uring.raft_node.members.cluster_version import VERSION
from uring.raft_node.peers.hello import Hello
from uring.raft_node.peers.limits import PeerLimits
from uring.raft_node.peers.messages import SnapshotAck, SnapshotChunk
from uring.raft_node.raft.messages import InstallSnapshot, ReadIndex
from uring.raft_node.store.snapshots import SnapshotReader, SnapshotWriter

RESERVE = 100 << 20


class TransferTestCase(SynchronousTestCase):
    """A leader with a compacted log, and a newcomer that needs its state."""

    def setUp(self) -> None:
        self.patch(snapshot_transfer, "CHUNK_BYTES", 500)
        self.leader = self.harness(1, log_entries_max=10, trailing_entries=2)
        for number in range(60):
            self.leader.submit(put(f"k{number:02}", "v" * 100))
            self.leader.settle()
        self.assertGreater(self.leader.node.engine.status()["first_index"], 10)
        self.free = RESERVE
        self.newcomer = self.harness(
            2, bootstrap=False, free_bytes=lambda: self.free, disk_reserve=RESERVE
        )
        instance = self.newcomer.directory.identity.instance_id
        hello = Hello(1, b"", 2, instance, "127.0.0.1:8082", cluster_version=VERSION)
        self.leader.node.admission.on_hello(hello)
        self.newcomer.node.admission.clusters[1] = b"c" * 16
        self.leader.node.membership.request("add", 2).addErrback(lambda failure: None)
        self.leader.settle()
        self.chunks = 0

    def harness(self, node_id: int, **options: Any) -> NodeHarness:
        harness = make_harness(self.mktemp(), node_id=node_id, **options)
        self.addCleanup(harness.close)
        harness.settle()
        return harness

    def exchange(self, drop: Any = lambda message: False) -> None:
        """Deliver everything that the two have for each other, but what ``drop`` takes."""
        for here, there in ((self.leader, self.newcomer), (self.newcomer, self.leader)):
            sent, here.mesh.sent = here.mesh.sent, []
            for _, message in sent:
                self.chunks += isinstance(message, SnapshotChunk)
                if not drop(message):
                    there.node.peers.receive(here.node.context.id, [message])
                    there.settle()
            here.settle()

    def pass_time(self, seconds: float, drop: Any = lambda message: False) -> None:
        for _ in range(int(seconds / 0.1)):
            for harness in (self.leader, self.newcomer):
                harness.pass_time(0.1)
                harness.settle()
            self.exchange(drop)

    def complete(self) -> None:
        """Check that the newcomer has everything, and votes."""
        for number in range(60):
            read = self.newcomer.query(get(f"k{number:02}"), stale=True)
            self.assertEqual(values(read), ["v" * 100])
        self.assertEqual(self.leader.node.raft.conf_state.voters, (1, 2))


@slow
class SmallDiskTests(TransferTestCase):
    """The newcomer's disk is full after a part of the snapshot, and has room again without it."""

    def setUp(self):
        super().setUp()
        self.received = self.newcomer.directory.path / "db.new"
        while self.chunks < 5:
            self.pass_time(0.1)
        self.free = 0
        self.patch(SnapshotWriter, "abort", self.freeing(SnapshotWriter.abort))
        while self.received.exists():
            self.pass_time(0.1)

    def freeing(self, abort):
        def abort_and_free(writer):
            abort(writer)
            self.free = RESERVE

        return abort_and_free

    def test_the_next_attempt_waits_ten_times_as_long_as_the_failed_one_took(self):
        self.pass_time(3)
        self.assertFalse(self.received.exists())
        self.pass_time(30)
        self.complete()

    def test_the_next_attempt_does_not_wait_once_the_disk_has_more_room(self):
        self.free = 2 * RESERVE
        self.pass_time(3)
        self.assertTrue(self.received.exists())


@slow
class ProgressTests(TransferTestCase):
    def progress(self):
        return self.leader.node.engine.cluster()[1].get("snapshot")

    def step(self):
        self.leader.clock.advance(0.1)
        self.exchange()
        return self.progress()

    def test_the_progress_rises_to_the_snapshots_size_and_the_time_left_falls(self):
        seen = []
        while not self.progress():
            self.pass_time(0.1)
        self.assertIsNone(self.progress()["seconds_left"])
        while progress := self.step():
            seen.append(progress)
        sent = [each["sent_bytes"] for each in seen]
        self.assertEqual(sent, sorted(sent))
        self.assertGreater(sent[-1], 60 * 100)
        for each in seen:
            self.assertLess(abs(each["total_bytes"] - sent[-1]), sent[-1] / 2)
        times = [each["seconds_left"] for each in seen if each["seconds_left"] is not None]
        self.assertGreater(times[0], times[-1])
        self.pass_time(5)
        self.complete()
        self.assertIsNone(self.progress())

    def test_the_estimate_reads_no_record(self):
        while not self.progress():
            self.pass_time(0.1)
        database = self.leader.directory.state.database
        self.patch(database, "db", SimpleNamespace(approximate_size=database.db.approximate_size))
        self.assertGreater(self.progress()["total_bytes"], 60 * 100)


class TransferTests(TransferTestCase):
    """Faults during a transfer."""

    @slow
    def test_newcomer_gets_the_state_in_chunks(self) -> None:
        """A newcomer that needs what the log no longer has gets the state, then the log."""
        self.pass_time(5)
        self.complete()
        self.assertGreater(self.chunks, 10)
        self.assertGreater(self.newcomer.node.engine.status()["first_index"], 10)

    @slow
    def test_read_after_the_snapshot(self) -> None:
        """A newcomer drops read indexes until it knows the members, and then asks again at once."""
        asked = []

        def note(message: Any) -> bool:
            if type(message) is ReadIndex and self.newcomer.directory.state.applied_index:
                asked.append(message)
            return False

        while not self.newcomer.directory.state.applied_index:
            self.pass_time(0.1, note)
        self.assertNotEqual(asked, [])

    def chunk_sizes(self, delay):
        """Return the sizes of the middle chunks, if each is acknowledged after ``delay``."""
        chunks = []

        def note(message):
            if isinstance(message, SnapshotChunk):
                chunks.append(message)

        while not chunks:
            self.pass_time(0.1, note)
        while not chunks[-1].last:
            self.leader.clock.advance(delay)
            self.exchange(note)
        self.pass_time(5)
        self.complete()
        return [len(each.data) for each in chunks[3:-1]]

    @slow
    def test_fast_link_gets_large_chunks(self):
        self.assertGreater(min(self.chunk_sizes(0.001)), 1500)

    @slow
    def test_slow_link_gets_small_chunks(self):
        self.assertLessEqual(max(self.chunk_sizes(0.1)), 500)

    @slow
    def test_next_chunk_is_read_before_the_acknowledgement(self):
        while not self.chunks:
            self.pass_time(0.1)
        (sent,) = [each for _, each in self.leader.mesh.sent if isinstance(each, SnapshotChunk)]
        read, positions = SnapshotReader.read, []

        def noting(reader, position, size):
            positions.append(position)
            return read(reader, position, size)

        self.patch(SnapshotReader, "read", noting)
        self.exchange()
        (chunk,) = [each for _, each in self.leader.mesh.sent if isinstance(each, SnapshotChunk)]
        (ahead,) = positions
        self.assertTrue(sent.position < chunk.position < ahead)

    @slow
    def test_connection_of_another_disk_stayed(self) -> None:
        """Connections are looked at again once a snapshot says which disk a member has."""
        wiped = Hello(
            1, b"c" * 16, 1, b"another disk....", "127.0.0.1:8081", cluster_version=VERSION
        )
        self.newcomer.node.admission.on_hello(wiped)
        self.newcomer.mesh.renewed.clear()
        self.pass_time(5)
        self.assertIn(1, self.newcomer.mesh.renewed)
        instance = self.leader.directory.identity.instance_id
        member = Hello(1, b"c" * 16, 1, instance, "127.0.0.1:8081", cluster_version=VERSION)
        self.newcomer.node.admission.on_hello(member)
        self.pass_time(5)
        self.complete()

    @slow
    def test_lost_chunks_and_acknowledgements(self) -> None:
        """Lost chunks are sent again, and none is stored twice."""
        count = 0

        def every_third(message: Any) -> bool:
            nonlocal count
            count += isinstance(message, SnapshotChunk | SnapshotAck)
            return isinstance(message, SnapshotChunk | SnapshotAck) and count % 3 == 0

        self.pass_time(120, every_third)
        self.complete()

    @slow
    def test_disk_that_fails_under_a_snapshot(self) -> None:
        """A receiver whose disk fails stops, instead of refusing one snapshot after the other."""
        while self.chunks < 2:
            self.pass_time(0.1)
        store = self.newcomer.directory.state.health
        store.fail(OSError("the disk fails"))
        self.pass_time(2)
        (reason,) = self.newcomer.stopped
        self.assertIn("the disk fails; check that the disk", reason)

    def test_disk_that_fails_after_an_acknowledgement(self):
        """The receiver stops, although the leader sends nothing more."""
        while not self.chunks:
            self.pass_time(0.1)
        health = self.newcomer.directory.state.health

        def fail(writer):
            with health:
                raise OSError("the disk fails")

        self.patch(SnapshotWriter, "_open", fail)
        self.exchange()
        (reason,) = self.newcomer.stopped
        self.assertIn("a snapshot could not be written", reason)

    @slow
    def test_disk_that_becomes_full(self) -> None:
        """A receiver without space removes what it has, and receives all of it later."""
        while self.chunks < 5:
            self.pass_time(0.1)
        received = self.newcomer.directory.path / "db.new"
        self.assertTrue(received.exists())
        self.free = RESERVE // 4
        self.chunks = 0
        self.pass_time(10)
        self.assertFalse(received.exists())
        self.assertLess(self.chunks, 10)
        self.free = RESERVE
        self.pass_time(10)
        self.complete()

    @slow
    def test_small_snapshot_was_refused(self) -> None:
        """A receiver uses a part of its reserve for a snapshot, which may free space."""
        self.free = RESERVE * 3 // 4
        self.pass_time(5)
        self.assertIn("space", self.newcomer.node.context.faults)
        self.complete()

    @slow
    def test_log_moves_on_meanwhile(self) -> None:
        """Entries written while the state travels are still there when it has arrived."""
        for _ in range(10):
            self.exchange()
        for number in range(60):
            self.leader.submit(put(f"k{number:02}", "v" * 100))
            self.leader.settle()
            if number % 10 == 0:
                self.exchange()
        self.pass_time(20)
        self.complete()

    @slow
    def test_state_that_was_changed_on_the_way(self) -> None:
        """An altered chunk is noticed at the end; the old state stands, and all is sent anew."""
        altered = 0

        def alter(message: Any) -> bool:
            nonlocal altered
            if isinstance(message, SnapshotChunk) and b"v" * 100 in message.data and not altered:
                altered += 1
                force_setattr(message, "data", message.data.replace(b"v" * 100, b"w" * 100))
            return False

        self.pass_time(60, alter)
        self.assertEqual(altered, 1)
        self.complete()
        self.flushLoggedErrors()

    @slow
    def test_receiver_is_restarted_halfway(self) -> None:
        """A receiver that has forgotten what it got begins at the beginning."""
        while self.chunks < 5:
            self.pass_time(0.1)
        self.newcomer.node.transfers._abandon()
        self.pass_time(30)
        self.complete()

    @slow
    def test_follower_that_is_still_behind_gets_another(self) -> None:
        """If the log was compacted past the snapshot meanwhile, another snapshot is sent."""
        self.patch(snapshot_transfer.SnapshotTransfers, "held_from", lambda self, now: 1 << 63)
        for _ in range(10):
            self.exchange()
        for number in range(60):
            self.leader.submit(put(f"k{number:02}", "v" * 100))
            self.leader.settle()
        self.pass_time(30)
        self.complete()

    @slow
    def test_request_timed_out_while_a_snapshot_was_installed(self) -> None:
        """The core knows the members in a snapshot before the node knows their addresses."""
        node, last = self.newcomer.node, list[SnapshotChunk]()

        def is_last(message: Any) -> bool:
            if isinstance(message, SnapshotChunk) and message.last:
                last.append(message)
            return bool(last)

        while not last:
            self.pass_time(0.1, is_last)
        node.peers.receive(1, last[:1])
        self.newcomer.background.run_all()
        asked = node.membership.request("add", 2)
        self.newcomer.clock.advance(0)
        self.assertEqual((node.raft.conf_state.learners, node.context.members), ((2,), {}))
        self.newcomer.pass_time(5.1)
        self.failureResultOf(asked, StillLearning)
        self.assertEqual(self.newcomer.stopped, [])

    @slow
    def test_old_snapshot_is_no_news(self) -> None:
        """A snapshot of what a node has already is answered and not taken."""
        self.pass_time(5)
        self.complete()
        message = InstallSnapshot(
            to=2,
            from_=1,
            term=self.leader.node.raft.term,
            snapshot=self.leader.directory.log.snapshot(),
        )
        before = self.newcomer.node.engine.status()["applied_index"]
        self.leader.node.transfers.send(message)
        self.pass_time(5)
        self.assertGreaterEqual(self.newcomer.node.engine.status()["applied_index"], before)
        self.complete()


@slow
class LargeRecordTests(TransferTestCase):
    """The state has a record that does not fit in a message."""

    def harness(self, node_id, **options):
        self.patch(snapshot_transfer, "PART_BYTES", 1000)
        self.patch(snapshot_transfer, "PeerLimits", lambda: PeerLimits(frame_bytes=5000))
        harness = super().harness(node_id, **options)
        if node_id == 1:
            harness.submit(put("large", "x" * 9000))
            harness.settle()
        return harness

    def complete(self):
        super().complete()
        self.assertEqual(values(self.newcomer.query(get("large"), stale=True)), ["x" * 9000])

    def test_sent_in_parts(self):
        """The record arrives, although every seventh message is lost and others are repeated."""
        count = 0

        def drop(message):
            nonlocal count
            if not isinstance(message, SnapshotChunk | SnapshotAck):
                return False
            count += 1
            if isinstance(message, SnapshotChunk):
                self.assertLessEqual(len(message.data), 1000)
                if count % 5 == 0:
                    self.newcomer.node.peers.receive(1, [message])
            return count % 7 == 0

        self.pass_time(100, drop)
        self.complete()


class SlowLinkTests(TransferTestCase):
    """The link carries so little that a full chunk takes longer than the timeout for a retry."""

    RATE = 150

    def harness(self, node_id, **options):
        self.patch(snapshot_transfer, "PART_BYTES_MIN", 10)
        return super().harness(node_id, **options)

    @slow
    def test_snapshot_arrives_with_few_duplicates(self):
        link, clock, sizes = deque(), self.leader.clock, []
        reader = self.leader.directory.state.snapshot_reader()
        size = len(reader.read(b"", 1 << 20)[0])
        reader.close()

        def delay(message):
            if not isinstance(message, SnapshotChunk):
                return False
            begin = link[-1][0] if link else clock.seconds()
            link.append((begin + len(message.data) / self.RATE, message))
            sizes.append(len(message.data))
            return True

        while not self.newcomer.directory.state.applied_index:
            self.assertLess(sum(sizes), 1.3 * size)
            self.pass_time(0.1, delay)
            while link and link[0][0] <= clock.seconds():
                self.newcomer.node.peers.receive(1, [link.popleft()[1]])
        self.pass_time(5)
        self.complete()
        self.assertLessEqual(max(sizes[10:]), self.RATE)  # heartbeats wait for less than a second

    @slow
    def test_duplicate_acknowledgement_requests_nothing(self):
        positions = []

        def duplicate(message):
            if isinstance(message, SnapshotChunk):
                self.assertNotIn(message.position, positions)
                positions.append(message.position)
            elif isinstance(message, SnapshotAck):
                self.leader.node.peers.receive(2, [message])
                self.leader.settle()

        self.pass_time(5, duplicate)
        self.complete()


@slow
class TokenTests(TransferTestCase):
    """Tokens that a node never saw being made."""

    def harness(self, node_id: int, **options: Any) -> NodeHarness:
        harness = super().harness(node_id, **options)
        if node_id == 1:
            token = Token("a" * 16, bytes(32), "admin", name="first of all")
            harness.submit(tokens.add(RangeResult(1, (), 0), token))
            harness.settle()
        return harness

    def test_with_a_snapshot(self) -> None:
        """A node that got its state from another asks for tokens from then on."""
        self.assertTrue(self.leader.node.engine.access.required)
        self.assertFalse(self.newcomer.node.engine.access.required)
        self.pass_time(20)
        self.complete()
        self.assertTrue(self.newcomer.node.engine.access.required)

    def test_after_a_restart(self) -> None:
        """A node that starts again asks for tokens before it serves anybody."""
        path = self.leader.directory.path
        self.leader.close()
        again = make_harness(str(path))
        self.addCleanup(again.close)
        self.assertTrue(again.node.engine.access.required)
