"""Abuse of the port between nodes: invalid frames, false identities and forged messages.

The cases that involve secrets and certificates are in tests/raft_node/peers.
"""

import random
from collections.abc import Callable
from typing import Any

import msgspec
from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.peers.base import LIMIT, MeshHarness, Wire, hello
from tests.support.commands import put
from tests.support.node_harness import NodeHarness, make_harness
from uring.raft_node.peers.codec import decode_messages, encode_messages
from uring.raft_node.peers.hello import HelloRefused, encode_hello
from uring.raft_node.peers.limits import PeerLimits
from uring.raft_node.raft.encoding import DecodeError, seal
from uring.raft_node.raft.messages import (
    Append,
    AppendResponse,
    Heartbeat,
    InstallSnapshot,
    Message,
    TimeoutNow,
    Vote,
    VoteResponse,
)
from uring.raft_node.raft.types import ConfState, EntryKind, Snapshot, SnapshotMeta
from uring.utils.runtime.frames import encode_frame

BEAT = Heartbeat(to=1, from_=2, term=1)


class StreamTests(SynchronousTestCase):
    """Bytes that are no frames, or not those that should come."""

    def setUp(self) -> None:
        self.harness = MeshHarness()
        self.witness = self.harness.accept().greet(hello(3))
        self.harness.news.clear()

    def served(self) -> None:
        """Check that another node is heard."""
        beat = Heartbeat(to=1, from_=3, term=1)
        self.witness.say([beat])
        self.assertEqual(self.harness.news, [("got", 3, [beat])])
        self.harness.news.clear()

    def closed(self, name: str, data: bytes, ready: bool = False) -> Wire:
        wire = self.harness.accept()
        if ready:
            wire.greet(hello(2))
            self.harness.news.clear()
        wire.link.dataReceived(data)
        self.assertTrue(wire.closed, name)
        self.assertLess(len(wire.link._decoder.buffer), 1 << 16, name)
        self.harness.news = [each for each in self.harness.news if each != ("down", 2)]
        self.served()
        return wire

    def test_lengths(self) -> None:
        """A frame with an invalid length is refused after four bytes, and is not buffered."""
        for length in (0, 4097, 1 << 20, 2**31, 2**32 - 1):
            self.closed(f"length {length}", length.to_bytes(4))
        limit = PeerLimits().frame_bytes
        for length in (0, limit + 1, 2**31, 2**32 - 1):
            self.closed(f"ready, {length}", length.to_bytes(4) + b"x" * 1000, ready=True)

    def test_silence(self) -> None:
        """An unfinished hello or frame times out, even if its bytes keep trickling in."""
        limits = PeerLimits()
        early, late = self.harness.accept(), self.harness.accept().greet(hello(2))
        early.link.dataReceived((4000).to_bytes(4))
        late.link.dataReceived((1 << 20).to_bytes(4))
        for _ in range(int(max(limits.hello_seconds, limits.frame_seconds)) + 1):
            for wire in (early, late):
                wire.link.dataReceived(b"x")
            self.harness.clock.advance(1)
        self.assertTrue(early.closed and late.closed)

    def test_other_protocols(self) -> None:
        """A connection that speaks another protocol is closed, and no error is logged."""
        chance = random.Random(4)
        for name, data in {
            "HTTP": b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "TLS": b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
            "random": chance.randbytes(1000),
            "zeroes": bytes(1000),
            "msgpack of another": encode_frame(msgspec.msgpack.encode({"a": 1}), LIMIT),
            "deep": encode_frame(b"\x91" * 4000, LIMIT),
            "a list of a lie": encode_frame(b"\xdd\xff\xff\xff\xff", LIMIT),
            "a text of a lie": encode_frame(b"\xdb\xff\xff\xff\xff", LIMIT),
        }.items():
            self.closed(name, data)
            self.closed(f"ready, {name}", data, ready=True)
        self.assertEqual(self.flushLoggedErrors(), [])

    def test_messages_first(self) -> None:
        """A message before the hello closes the connection, and is not delivered."""
        self.closed("no hello", encode_frame(encode_messages([BEAT]), LIMIT))

    def test_hellos(self) -> None:
        """A hello of another version or with fields out of range is refused."""
        good = msgspec.msgpack.decode(encode_hello(hello(2)))
        for place, value in (
            (1, 0),
            (1, 255),
            (1, 256),
            (1, -1),
            (2, b"short"),
            (2, b"c" * 17),
            (3, 0),
            (3, -1),
            (3, 2**63),
            (3, 2.0),
            (3, "2"),
            (4, b""),
            (4, b"x" * 17),
            (5, ""),
            (5, "x" * 513),
            (5, b"\xff"),
            (6, -1),
            (6, 2**64 - 1),
            (7, b"x" * 33),
        ):
            changed = [*good[:place], value, *good[place + 1 :]]
            data = encode_frame(msgspec.msgpack.encode(changed), LIMIT)
            self.closed(f"field {place} {value!r}", data)
        self.closed("too few fields", encode_frame(msgspec.msgpack.encode(good[:3]), LIMIT))

    def test_unwanted(self) -> None:
        """A peer with the wrong cluster, ID or instance is refused, and is told the reason."""
        for code in ("cluster", "id", "instance", "self"):
            self.harness.refusal = HelloRefused(code, "go away")
            wire = self.harness.accept().greet(hello(2))
            self.assertEqual((wire.closed, wire.hellos()), (True, [self.harness.refusal]))
            self.served()

    def test_second_connection(self) -> None:
        """A node's second connection replaces its first, and the node is never reported as down."""
        old = self.harness.accept().greet(hello(2))
        new = self.harness.accept().greet(hello(2))
        self.assertEqual((old.closed, new.closed), (True, False))
        self.assertNotIn(("down", 2), self.harness.news)
        self.harness.clock.pump([1] * 30)
        self.assertFalse(new.closed)

    def test_names_of_others(self) -> None:
        """A message with the wrong sender or recipient closes the connection."""
        for wrong in (Heartbeat(to=1, from_=3, term=1), Heartbeat(to=2, from_=2, term=1)):
            self.closed(repr(wrong), encode_frame(encode_messages([wrong]), LIMIT), ready=True)

    def test_mutations(self) -> None:
        """A frame with corrupted bytes can close its own connection, but harms nothing else."""
        chance = random.Random(5)
        frames = [
            encode_messages([BEAT, Vote(to=1, from_=2, term=9, last_index=9, last_term=9)]),
            encode_messages(
                [
                    Append(
                        to=1,
                        from_=2,
                        term=1,
                        prev_index=0,
                        prev_term=0,
                        entries=(seal(1, 1, EntryKind.NORMAL, b"data"),),
                    )
                ]
            ),
            encode_hello(hello(2)),
        ]
        wire = self.harness.accept().greet(hello(2))
        for _ in range(3000):
            data = bytearray(encode_frame(chance.choice(frames), LIMIT))
            for _ in range(chance.randrange(1, 4)):
                data[chance.randrange(len(data))] = chance.randrange(256)
            if wire.closed:
                wire = self.harness.accept().greet(hello(2))
            wire.link.dataReceived(bytes(data))
        self.harness.news.clear()
        self.served()
        self.assertEqual(self.flushLoggedErrors(), [])


class RangeTests(SynchronousTestCase):
    """Messages whose fields cannot be."""

    def refused(self, name: str, message: Message, change: Callable[[list[Any]], None]) -> None:
        version, [fields] = msgspec.msgpack.decode(encode_messages([message]))
        change(fields)
        try:
            data = msgspec.msgpack.encode((version, [fields]))
        except OverflowError:  # not even an integer of msgpack
            return
        self.assertRaises(DecodeError, decode_messages, data)

    def test_terms(self) -> None:
        """A message is refused unless its terms and indexes are integers from 0 to 2^63-1."""
        append = Append(to=1, from_=2, term=1, prev_index=5, prev_term=1, commit=5)
        for message in (BEAT, append, AppendResponse(to=1, from_=2, term=1, index=3)):
            fields = msgspec.msgpack.decode(encode_messages([message]))[1][0]
            places = [n for n, each in enumerate(fields) if n and type(each) is int]
            for place in places:
                for value in (2**64 - 1, 2**63, -1, 1.0, 2**200, None, "1", True, [1]):

                    def change(fields: list[Any], place: int = place, value: Any = value) -> None:
                        fields[place] = value

                    self.refused(f"field {place} {value!r}", message, change)

    def test_entries(self) -> None:
        """Entries with a gap, a falling term, or a term above their leader's are refused."""

        def append(*entries: tuple[int, int], term: int = 3) -> Append:
            sealed = tuple(seal(each, index, EntryKind.NORMAL, b"") for each, index in entries)
            return Append(to=1, from_=2, term=term, prev_index=5, prev_term=2, entries=sealed)

        decode_messages(encode_messages([append((2, 6), (3, 7))]))
        for wrong in (
            append((2, 7)),
            append((2, 6), (2, 8)),
            append((2, 6), (2, 6)),
            append((2, 5)),
            append((1, 6)),
            append((3, 6), (2, 7)),
            append((4, 6)),
        ):
            self.assertRaises(DecodeError, decode_messages, encode_messages([wrong]))

    def test_damaged_entry(self) -> None:
        """An entry whose checksum is wrong is refused."""
        entry = seal(1, 1, EntryKind.NORMAL, b"data")
        append = Append(to=1, from_=2, term=1, prev_index=0, prev_term=0, entries=(entry,))
        data = encode_messages([append]).replace(b"data", b"Data")
        self.assertRaises(DecodeError, decode_messages, data)


class MemberTests(SynchronousTestCase):
    """Messages of a member that is wrong, or lies, to a whole node."""

    def setUp(self) -> None:
        self.harness = self.follower()

    def follower(self) -> NodeHarness:
        """Return node 1, no member yet, with three entries of node 2, two of them committed."""
        harness = make_harness(self.mktemp(), bootstrap=False)
        self.addCleanup(harness.close)
        harness.node.admission.clusters.update({2: b"c" * 16, 3: b"c" * 16})
        entries = tuple(seal(1, n, EntryKind.NORMAL, b"") for n in (1, 2, 3))
        append = Append(to=1, from_=2, term=1, prev_index=0, prev_term=0, entries=entries, commit=2)
        harness.node.peers.receive(2, [append])
        harness.settle()
        self.assertEqual(self.state(harness), (1, 3, 2))
        return harness

    def state(self, harness: NodeHarness) -> tuple[int, int, int]:
        status = harness.node.engine.status()
        return status["term"], status["last_index"], status["commit_index"]

    def take(self, *messages: Any) -> None:
        self.harness.node.peers.receive(messages[0].from_, messages)
        self.harness.settle()

    def test_previous_entry_that_is_not_there(self) -> None:
        """An append whose previous entry is not in the log is rejected, and changes nothing."""
        entry = seal(1, 10, EntryKind.NORMAL, b"")
        self.take(Append(to=1, from_=2, term=1, prev_index=9, prev_term=1, entries=(entry,)))
        self.assertEqual(self.state(self.harness), (1, 3, 2))
        answer = self.harness.mesh.sent[-1][1]
        assert isinstance(answer, AppendResponse)
        self.assertTrue(answer.reject)

    def test_commit_beyond_the_entries(self) -> None:
        """A follower does not commit beyond the end of its log, whatever the leader says."""
        self.take(Append(to=1, from_=2, term=1, prev_index=3, prev_term=1, commit=2**63 - 1))
        self.assertEqual(self.state(self.harness), (1, 3, 3))
        self.assertEqual(self.harness.stopped, [])

    def test_committed_entry_replaced(self) -> None:
        """A node keeps a committed entry that its leader would replace, and stops serving."""
        entries = (seal(2, 2, EntryKind.NORMAL, b"other"),)
        self.take(Append(to=1, from_=2, term=2, prev_index=1, prev_term=1, entries=entries))
        log = self.harness.directory.log
        self.assertEqual((log.term(2), log.last_index()), (1, 3))
        self.assertIn(
            "contradicts the entries that this node has committed", self.harness.stopped[0]
        )
        self.assertFalse(self.harness.node.context.runner.is_running)

    def test_votes_of_strangers(self) -> None:
        """Votes from a non-voter, duplicate votes and votes of an older term elect no leader."""
        self.take(
            VoteResponse(to=1, from_=9, term=1),
            VoteResponse(to=1, from_=9, term=1),
        )
        self.take(VoteResponse(to=1, from_=2, term=0))
        self.assertNotEqual(self.harness.node.engine.status()["role"], "Leader")
        self.assertEqual(self.state(self.harness), (1, 3, 2))

    def test_acknowledgement_beyond_the_log(self) -> None:
        """A leader ignores an acknowledgement of entries that are not in its log."""
        harness = make_harness(self.mktemp())
        self.addCleanup(harness.close)
        harness.settle()
        before = self.state(harness)
        term = before[0]
        harness.node.peers.receive(2, [AppendResponse(to=1, from_=2, term=term, index=2**62)])
        harness.settle()
        self.assertEqual(self.state(harness), before)
        self.assertEqual(harness.stopped, [])
        answers = harness.submit(put("k", "v"))
        harness.settle()
        self.assertEqual(len(answers), 1)

    def test_told_to_campaign_by_no_leader(self) -> None:
        """A node ignores a request to campaign if the term is old, or if it is not a voter."""
        self.take(TimeoutNow(to=1, from_=3, term=0))
        self.assertEqual(self.state(self.harness), (1, 3, 2))
        self.take(TimeoutNow(to=1, from_=2, term=1))  # it is no voter
        self.assertEqual(self.state(self.harness)[0], 1)

    def test_snapshots_that_are_none(self) -> None:
        """A snapshot that is not newer than the committed state changes nothing."""
        for index, conf in ((1, ConfState(voters=(1, 2))), (2, ConfState(voters=(1,)))):
            snapshot = Snapshot(SnapshotMeta(index, 1, conf))
            self.take(InstallSnapshot(to=1, from_=2, term=1, snapshot=snapshot))
            self.assertEqual(self.state(self.harness), (1, 3, 2))
        self.assertEqual(self.harness.stopped, [])
