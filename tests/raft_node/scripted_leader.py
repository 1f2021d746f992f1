"""A follower in a harness, whose leader is played by the test."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.support.commands import get, put
from tests.support.node_harness import NodeHarness, make_harness
from tests.support.watch_harness import Recorder
from uring.core.keyspace.entry_encoding import Proposal, encode
from uring.core.keyspace.records import CLIENT
from uring.core.watch import Watch
from uring.errors import Unavailable
from uring.raft_node.members.cluster_version import VERSION
from uring.raft_node.members.member import MemberRecord, encode_member
from uring.raft_node.raft.encoding import seal
from uring.raft_node.raft.membership import encode_conf_change
from uring.raft_node.raft.messages import Append, Heartbeat, Message, ReadIndex, ReadIndexResponse
from uring.raft_node.raft.types import (
    ConfChange,
    ConfChangeKind,
    ConfChangeSingle,
    Entry,
    EntryKind,
)

OTHERS = {
    1: MemberRecord("127.0.0.1:8081", b"1" * 16),
    2: MemberRecord("127.0.0.1:8082", b"2" * 16),
}


def change(kind: ConfChangeKind, node_id: int, member: MemberRecord | None = None) -> bytes:
    context = b"" if member is None else encode_member(node_id, member, VERSION)
    return encode_conf_change(ConfChange((ConfChangeSingle(kind, node_id),), context=context))


class Follower:
    """Node 3 in a harness, and a leader, node 1, whose log the test writes."""

    def __init__(self, path: str, **settings: Any) -> None:
        self.harness: NodeHarness = make_harness(path, bootstrap=False, node_id=3, **settings)
        self.node = self.harness.node
        self.node.admission.clusters[1] = b"c" * 16
        self.log: list[Entry] = []
        self.sequence = 0
        own = MemberRecord("127.0.0.1:8083", self.harness.directory.identity.instance_id)
        for node_id, member in {**OTHERS, 3: own}.items():
            self.write(change(ConfChangeKind.ADD_NODE, node_id, member), EntryKind.CONF_CHANGE_V2)

    def write(self, data: bytes, kind: EntryKind = EntryKind.NORMAL) -> None:
        """Append to the leader's log what is committed at once."""
        self.log.append(seal(1, len(self.log) + 1, kind, data))

    def do(self, *commands: Any, tokens: int = 0) -> None:
        """Let another node's batch be in the log."""
        self.sequence += 1
        batch = Proposal(2, 1, self.sequence, self.sequence, list(commands), tokens)
        self.write(encode(batch))

    def receive(self, *messages: Message) -> None:
        self.node.peers.receive(1, messages)
        self.harness.settle()

    def replicate(self, count: int | None = None) -> None:
        """Send the log, or its first ``count`` entries, and say that so much is committed."""
        count = len(self.log) if count is None else count
        entries = tuple(self.log[self.node.raft.last_index : count])
        last = self.node.raft.last_index
        append = Append(
            to=3, from_=1, term=1, prev_index=last, prev_term=min(last, 1), entries=entries
        )
        self.receive(append, Heartbeat(to=3, from_=1, term=1, commit=count))

    def confirm(self) -> None:
        """Answer what was asked for a read index."""
        while self.harness.mesh.sent:
            sent, self.harness.mesh.sent = self.harness.mesh.sent, []
            for _, message in sent:
                if isinstance(message, ReadIndex):
                    context, index = message.context, len(self.log)
                    answer = ReadIndexResponse(to=3, from_=1, term=1, index=index, context=context)
                    self.receive(answer)

    def serve(self) -> None:
        """Let the node be a member that has caught up."""
        self.replicate()
        self.confirm()


class ServingTestCase(SynchronousTestCase):
    def follower(self, **settings: Any) -> Follower:
        follower = Follower(self.mktemp(), **settings)
        self.addCleanup(follower.harness.close)
        return follower

    def refused(self, follower: Follower, *parts: str) -> None:
        """See that nothing is served, with a reason that has these parts."""
        node = follower.node
        answers = follower.harness.submit(put("k", "v"))
        answers += follower.harness.query(get("k")) + follower.harness.query(get("k"), stale=True)
        for serve in (
            lambda: node.engine.watch(Watch(prefix=CLIENT), Recorder()),
            node.engine.begin_backup,
        ):
            answers.append(self.assertRaises(Unavailable, serve))
        self.assertEqual(len(answers), 5)
        for answer in answers:
            self.assertIsInstance(answer, Unavailable)
            for part in parts:
                self.assertIn(part, str(answer))
