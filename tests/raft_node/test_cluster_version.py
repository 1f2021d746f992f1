"""Rolling upgrades: programs of two versions in one cluster, until the last one is the newer."""

from pathlib import Path
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.membership_support import hello
from tests.selection import slow
from tests.server.command_line import parse
from tests.support.node_harness import NodeHarness, make_harness
from uring.core.keyspace.commands import Command, Compare, Grant, Range
from uring.errors import Unavailable
from uring.raft_node.fail_stop import ProgramTooOld
from uring.raft_node.members import bootstrap
from uring.raft_node.members.cluster_version import FLOOR, VERSION, ClusterVersion
from uring.raft_node.members.member import MemberRecord, encode_member
from uring.raft_node.raft.encoding import seal
from uring.raft_node.raft.membership import encode_conf_change
from uring.raft_node.raft.messages import Append, AppendResponse
from uring.raft_node.raft.types import (
    ConfChange,
    ConfChangeKind,
    ConfChangeSingle,
    EntryKind,
    HardState,
)
from uring.raft_node.store.directory import open_directory
from uring.server.recovery import recover as recover_module
from uring.server.recovery.recover import opened, recover
from uring.server.startup_checks import open_data

KINDS = Command.__args__  # type: ignore[attr-defined]
NEWER = VERSION + 1


class CommandTests(SynchronousTestCase):
    """The commands in the log, which other programs must be able to read."""

    def test_fields_never_change(self) -> None:
        """Every field is written, a default as well: an older program could decode none of them."""
        found = {kind.__name__: len(kind.__struct_fields__) for kind in KINDS}
        self.assertEqual(
            found,
            {
                "Put": 3,
                "DeleteRange": 2,
                "Txn": 4,
                "Grant": 2,
                "KeepAlive": 1,
                "Revoke": 1,
                "RevokeWithin": 2,
                "RaiseCounters": 2,
                "Expire": 2,
                "ExpireInTerm": 3,
                "Compact": 1,
                "Once": 2,
                "Stamped": 3,
                "Step": 3,
                "GrantUnused": 3,
            },
        )
        parts = {kind.__name__: len(kind.__struct_fields__) for kind in (Compare, Range)}
        self.assertEqual(parts, {"Compare": 5, "Range": 14})


class UpgradeTestCase(SynchronousTestCase):
    """A leader whose program is newer than the cluster version."""

    def setUp(self) -> None:
        # Until this is restored, the cluster version stays.
        self.older = self.patch(ClusterVersion, "propose_increase", lambda *arguments: None)
        self.harness = self.make(cluster_version=NEWER)
        self.node = self.harness.node
        self.admission = self.node.admission

    def make(self, **options: Any) -> NodeHarness:
        harness = make_harness(self.mktemp(), **options)
        self.addCleanup(harness.close)
        harness.settle()
        return harness

    def pass_time(self, *members: int) -> None:
        """Let ticks pass, and ``members`` acknowledge all they are sent."""
        for _ in range(6):
            self.harness.pass_time(0.1)
            self.harness.settle()
            sent, self.harness.mesh.sent = self.harness.mesh.sent, []
            for to, message in sent:
                if to in members and isinstance(message, Append):
                    last = message.prev_index + len(message.entries)
                    answer = AppendResponse(to=1, from_=to, term=message.term, index=last)
                    self.node.peers.receive(to, [answer])
            self.harness.settle()

    def add(self, node_id: int, version: int) -> None:
        """Add a voter before the leader raises the cluster version."""
        self.admission.on_hello(hello(node_id, cluster_version=version))
        done = self.node.membership.request("add", node_id)
        self.pass_time(node_id)
        self.assertIsNone(self.successResultOf(done))
        self.assertEqual(self.node.cluster_version.current, VERSION)
        self.older.restore()


class FloorTests(SynchronousTestCase):
    """A leader has opened stored data whose cluster version is below the floor."""

    def setUp(self):
        self.patch(bootstrap, "VERSION", 3)
        self.stays = self.patch(ClusterVersion, "propose_increase", lambda *arguments: None)
        self.harness = make_harness(self.mktemp())
        self.addCleanup(self.harness.close)
        self.harness.settle()
        self.node = self.harness.node

    def raise_version(self):
        self.stays.restore()
        self.harness.pass_time(0.5)
        self.harness.settle()

    def test_writes_are_refused_and_the_node_is_not_current_until_the_increase(self):
        last_index = self.harness.directory.log.last_index()
        (refusal,) = self.harness.submit(Grant(5000))
        self.harness.settle()
        self.assertIsInstance(refusal, Unavailable)
        self.assertEqual(self.harness.directory.log.last_index(), last_index)
        self.assertFalse(self.node.engine.is_current())
        self.raise_version()
        answers = self.harness.submit(Grant(5000))
        self.harness.settle()
        self.assertTrue(answers[0].alive)
        self.assertTrue(self.node.engine.is_current())

    def test_reads_wait_for_the_increase_so_that_a_node_that_has_answered_is_current(self):
        answers = self.harness.query(Range(b"k"))
        caught_up = self.node.engine.catch_up()
        self.harness.settle()
        self.assertEqual(answers, [])
        self.assertNoResult(caught_up)
        self.raise_version()
        self.assertEqual([each.count for each in answers], [0])
        self.successResultOf(caught_up)
        self.assertTrue(self.node.engine.is_current())

    def test_a_peer_below_the_floor_is_refused_although_it_supports_the_stored_version(self):
        check = self.node.admission.check
        self.assertEqual(check(hello(2, cluster_version=FLOOR - 1)).code, "level")
        self.assertIsNone(check(hello(2, cluster_version=FLOOR)))

    def test_an_absent_member_does_not_hold_the_version_below_the_floor(self):
        self.node.admission.on_hello(hello(2, cluster_version=VERSION))
        self.node.membership.request("add", 2).addErrback(lambda failure: None)
        self.harness.pass_time(0.2)
        self.harness.settle()
        self.assertEqual(self.node.raft.conf_state.learners, (2,))
        self.patch(type(self.node.context), "connected_hellos", lambda context: {})
        self.raise_version()
        self.assertEqual(self.node.cluster_version.current, FLOOR)


class RaisingTests(UpgradeTestCase):
    """The cluster version follows the oldest member."""

    def test_new_cluster(self) -> None:
        """A new cluster has the version of its founder's program."""
        self.assertEqual(self.make().node.cluster_version.current, VERSION)

    def test_alone(self) -> None:
        """A cluster of one node has the version of its program."""
        self.older.restore()
        self.pass_time()
        self.assertEqual(self.node.cluster_version.current, NEWER)
        self.assertEqual(self.node.engine.status()["cluster_version_waits_for"], [])

    def test_stays_for_the_oldest(self) -> None:
        """The cluster version stays while one member is older."""
        self.add(2, VERSION)
        self.pass_time(2)
        self.assertEqual(self.node.cluster_version.current, VERSION)
        self.assertEqual(self.node.engine.status()["cluster_version_waits_for"], [2])

    def test_raised_when_all_are_upgraded(self) -> None:
        """When the last member supports it, an entry of the log raises the cluster version."""
        self.add(2, VERSION)
        self.admission.on_hello(hello(2, cluster_version=NEWER))
        before = self.node.raft.commit
        self.pass_time(2)
        self.assertEqual(self.node.cluster_version.current, NEWER)
        self.assertEqual(self.node.raft.commit, before + 1)

    def test_learner_counts(self) -> None:
        """A learner has the log, too: it must be able to read it."""
        self.admission.on_hello(hello(2, cluster_version=VERSION))
        self.node.membership.request("add", 2).addErrback(lambda failure: None)
        self.pass_time()
        self.assertEqual(self.node.raft.conf_state.learners, (2,))
        self.older.restore()
        self.pass_time()
        self.assertEqual(self.node.cluster_version.current, VERSION)

    def test_member_that_is_away(self) -> None:
        """The version of a disconnected member is unknown, whatever it reported before."""
        self.add(2, VERSION)
        self.admission.on_hello(hello(2, cluster_version=NEWER))
        self.harness.mesh.away.add(2)
        self.pass_time(2)
        self.assertEqual(self.node.cluster_version.current, VERSION)
        self.assertEqual(self.node.engine.status()["cluster_version_waits_for"], [2])
        shown = {
            each["id"]: each["cluster_version"] for each in self.node.engine.status()["members"]
        }
        self.assertEqual(shown, {1: NEWER, 2: None})

    def test_old_stranger_is_let_go(self) -> None:
        """A node that is too old now, and was connected before, has to say hello anew."""
        self.admission.on_hello(hello(7, cluster_version=VERSION))
        self.admission.on_hello(hello(8, cluster_version=NEWER))
        self.older.restore()
        self.pass_time()
        self.assertEqual(self.harness.mesh.renewed, [7])


class RefusalTests(UpgradeTestCase):
    """A cluster whose version was raised."""

    def setUp(self) -> None:
        super().setUp()
        self.older.restore()
        self.pass_time()

    def test_old_program_is_refused(self) -> None:
        """The hello of an older program is refused, and the reason says what to do."""
        refusal = self.admission.check(hello(2, cluster_version=VERSION))
        assert refusal is not None
        self.assertEqual(refusal.code, "level")
        self.assertIn("start the newer uring", refusal.reason)
        self.assertIsNone(self.admission.check(hello(2, cluster_version=NEWER)))
        self.assertIsNone(self.admission.check(hello(2, cluster_version=NEWER + 1)))


class OldProgramTests(SynchronousTestCase):
    """A program that is older than the cluster version."""

    def test_entry_that_raises_the_version(self) -> None:
        """The program stops before it applies this entry; a newer program continues there."""
        path = self.mktemp()
        self.patch(bootstrap, "VERSION", NEWER)
        harness = make_harness(path)
        harness.settle()
        (reason,) = harness.stopped
        self.assertIn("start the newer uring", reason)
        self.assertEqual(harness.directory.state.applied_index, 0)
        harness.close()
        newer = make_harness(path, cluster_version=NEWER)
        self.addCleanup(newer.close)
        newer.settle()
        self.assertEqual(newer.node.cluster_version.current, NEWER)
        self.assertTrue(newer.node.raft.is_leader)

    def test_directory(self) -> None:
        """A node does not start, and is not recovered, with the data of a newer cluster."""
        path = self.mktemp()
        harness = make_harness(path, cluster_version=NEWER)
        harness.settle()
        harness.pass_time(0.1)
        harness.settle()
        self.assertEqual(harness.node.cluster_version.current, NEWER)
        harness.close()
        for start in (lambda: open_data(parse("-d", path)), opened(Path(path), 1).__enter__):
            text = str(self.assertRaises(ProgramTooOld, start))
            self.assertIn("start the newer uring", text)

    @slow
    def test_recovery(self) -> None:
        """A recovery adopts the cluster version in the log, and requires a program for it."""
        directory = open_directory(Path(self.mktemp()), 1)
        self.addCleanup(directory.close)
        directory.set_cluster_id(b"c" * 16)
        change = ConfChange(
            changes=(ConfChangeSingle(ConfChangeKind.UPDATE_NODE, 1),),
            context=encode_member(1, MemberRecord("127.0.0.1:8081"), NEWER),
        )
        entry = seal(1, 1, EntryKind.CONF_CHANGE_V2, encode_conf_change(change))
        batch = directory.log.prepare(HardState(term=1), [entry])
        batch.write()
        batch.done()
        self.assertRaises(ProgramTooOld, recover, directory, "127.0.0.1:8081")
        self.assertEqual(directory.state.applied_index, 0)
        self.patch(recover_module, "VERSION", NEWER)
        recover(directory, "127.0.0.1:8081")
        self.assertEqual(directory.state.cluster_version, NEWER)
