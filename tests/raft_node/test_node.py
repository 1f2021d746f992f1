"""The Raft loop: the order of sending, writing, applying and answering."""

from typing import Any

from twisted.internet.defer import Deferred

from tests.raft_node.base import NodeTestCase
from tests.selection import slow
from tests.support.commands import get, put, values
from tests.support.node_harness import ELECTION, TICK, NodeHarness, make_harness
from tests.support.watch_harness import Recorder
from uring.core.keyspace.commands import Grant, Put, Range
from uring.core.keyspace.entry_encoding import Proposal, encode
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT
from uring.core.keyspace.work_budget import Budget
from uring.core.watch import Watch
from uring.errors import OutcomeUnknown, Overloaded, Unavailable
from uring.raft_node import raft_loop
from uring.raft_node.fail_stop import DISK_REMEDY
from uring.raft_node.members.member import MemberRecord
from uring.raft_node.members.membership import MembershipChanges
from uring.raft_node.node import ANSWER_SECONDS
from uring.raft_node.peers.messages import Forward, ForwardRefused, Report
from uring.raft_node.raft.messages import Append, Heartbeat
from uring.raft_node.raft_loop import RaftLoop
from uring.raft_node.requests import queries
from uring.raft_node.store.failures import StoreFailed
from uring.raft_node.store.state import StateStore
from uring.raft_node.store.state_writer import DatabaseWriter


class AnswerTests(NodeTestCase):
    """When a client is told what."""

    def test_founder_leads_without_waiting_for_a_time_out(self) -> None:
        """The only voter campaigns when it starts: no time has to pass before the first write."""
        harness = self.harness()
        harness.settle()
        answers = harness.submit(put("beep", "boop"))
        harness.settle()
        self.assertEqual((values(answers), harness.clock.seconds()), ([None], 0.0))

    def test_nothing_is_answered_before_it_is_durable(self) -> None:
        """A put has no answer, and a read does not see it, until the log's write has finished."""
        harness = self.leader()
        answers = harness.submit(put("beep", "boop"))
        harness.clock.advance(0)
        harness.clock.advance(0)
        self.assertEqual(answers, [])
        self.assertEqual(values(harness.query(get("beep"), stale=True)), [None])
        harness.disk.run_one()
        harness.clock.advance(0)
        self.assertEqual(values(answers), [None])
        self.assertEqual(values(harness.query(get("beep"), stale=True)), ["boop"])

    def test_commands_of_one_turn_share_one_write(self) -> None:
        """However many commands come in one turn, the disk has one job."""
        harness = self.leader()
        answers = [harness.submit(put(f"k{i}", "v")) for i in range(100)]
        harness.clock.advance(0)
        self.assertEqual(harness.disk.pending, 1)
        harness.settle()
        self.assertEqual([values(each) for each in answers], [[None]] * 100)

    def test_commit_index_alone_is_no_write(self) -> None:
        """One put is one write: that it is committed is written with what comes next."""
        harness = self.leader()
        writes = []
        for number in range(10):
            harness.submit(put(f"k{number}", "v"))
            harness.clock.advance(0)
            while harness.disk.pending:
                writes.append(harness.disk.pending)
                harness.disk.run_one()
                harness.clock.advance(0)
        self.assertEqual(writes, [1] * 10)

    def test_time_out_says_that_the_outcome_is_unknown(self) -> None:
        """A command that is not applied in time is answered by OutcomeUnknown, never as failed."""
        harness = self.leader(request_timeout=0.5)
        answers = harness.submit(put("beep", "boop"))
        harness.pass_time(0.6)
        (answer,) = answers
        self.assertIsInstance(answer, OutcomeUnknown)
        harness.settle()
        self.assertEqual(len(answers), 1)
        self.assertEqual(values(harness.query(get("beep"), stale=True)), ["boop"])

    def test_stranger_answers_at_once(self) -> None:
        """A node that is no member refuses commands and reads at once, and shows its status."""
        harness = self.harness(bootstrap=False)
        (answer,) = harness.submit(put("beep", "boop"))
        self.assertIsInstance(answer, Unavailable)
        self.assertIn("POST /node/1", str(answer))
        self.assertIsInstance(harness.query(get("beep"))[0], Unavailable)
        self.assertIsInstance(harness.query(get("beep"), stale=True)[0], Unavailable)
        status = harness.node.engine.status()
        self.assertEqual((status["members"], status["leader"]), ([], None))

    def test_bound_on_waiting_commands_has_an_answer(self) -> None:
        """Beyond the bound a command is refused as Overloaded; the others are not harmed."""
        harness = self.leader(waiting_commands=2)
        answers = [harness.submit(put(f"k{i}", "v")) for i in range(3)]
        self.assertIsInstance(answers[2][0], Overloaded)
        harness.settle()
        self.assertEqual([values(each) for each in answers[:2]], [[None]] * 2)

    def test_together(self) -> None:
        """Commands and reads that come together are answered together, or all told why not."""
        harness = self.leader(waiting_commands=3)
        answers: list[Any] = []
        harness.node.engine.submit([put("a", "1"), put("a", "2")], answers.append)
        harness.settle()
        harness.node.engine.query([get("a"), get("b")], answers.append)
        harness.settle()
        self.assertEqual([values(each) for each in answers], [[None, "1"], ["2", None]])
        harness.node.engine.query([get("a")] * 4, answers.append)
        harness.settle()
        self.assertEqual([type(each) for each in answers[2]], [Overloaded] * 4)
        harness.node.engine.query([get("a")] * 2, answers.append)
        harness.node.stop()
        harness.node.engine.query([get("a")], answers.append)
        harness.node.engine.submit([put("a", "3")] * 3, answers.append)
        kinds = [[type(answer) for answer in each] for each in answers[3:]]
        self.assertEqual(kinds, [[Unavailable] * count for count in (2, 1, 3)])

    def test_stopping_answers_everything(self) -> None:
        """Waiting requests get an answer when the node stops."""
        harness = self.leader()
        first = harness.submit(put("beep", "boop"))
        harness.clock.advance(0)
        late, read = harness.submit(put("late", "v")), harness.query(get("beep"))
        harness.node.stop()
        self.assertIsInstance(first[0], OutcomeUnknown)
        self.assertIsInstance(late[0], Unavailable)
        self.assertIsInstance(read[0], Unavailable)
        self.assertIsInstance(harness.submit(put("beep", "boop"))[0], Unavailable)

    def test_planned_stop_finishes_commands(self) -> None:
        """A node that is about to stop answers its commands first, and refuses new ones."""
        harness = self.leader()
        answers = harness.submit(put("beep", "boop"))
        stopping = harness.node.hand_over()
        self.assertNoResult(stopping)
        self.assertIsInstance(harness.submit(put("late", "v"))[0], Unavailable)
        harness.settle()
        harness.clock.advance(ANSWER_SECONDS)
        self.successResultOf(stopping)
        self.assertEqual(values(answers), [None])

    def test_restart_keeps_what_was_answered(self) -> None:
        """A new node on the same directory has every value that was answered for."""
        path = self.mktemp()
        harness = make_harness(path)
        harness.settle()
        answers = harness.submit(put("beep", "boop"))
        harness.settle()
        harness.close()
        self.assertEqual(values(answers), [None])
        again = make_harness(path)
        self.addCleanup(again.close)
        again.settle()
        read = again.query(get("beep"))
        again.settle()
        self.assertEqual(values(read), ["boop"])


class DiskTests(NodeTestCase):
    """A node whose disk fails or hangs."""

    def test_failed_write_is_final(self) -> None:
        """After one failed write the node stops, says why, and has answered nothing."""
        harness = self.leader()
        answers = harness.submit(put("beep", "boop"))
        harness.clock.advance(0)
        harness.disk.fail_next(OSError("no space left on device"))
        harness.disk.run_one()
        self.assertEqual(len(self.flushLoggedErrors(OSError)), 1)
        self.assertEqual(len(harness.stopped), 1)
        self.assertIn("no space left", harness.stopped[0])
        self.assertEqual(answers, [])
        harness.pass_time(2 * ELECTION)
        self.assertIsNone(harness.directory.state.get(b"kbeep"))

    def test_state_that_could_not_be_written_was_called_an_internal_error(self) -> None:
        """When what is committed cannot be written, the reason is that of the disk."""
        harness = self.leader()

        def full(*ignored: object) -> None:
            raise StoreFailed("no space left on device")

        self.patch(StateStore, "apply", full)
        answers = harness.submit(put("beep", "boop"))
        harness.settle()
        reason = f"the store has failed: no space left on device; {DISK_REMEDY}"
        self.assertEqual((answers, harness.stopped), ([], [reason]))

    def test_stamp_of_a_failed_store(self) -> None:
        """Until it stops with its next tick, the node sends clients to another one."""
        harness = self.leader()
        harness.directory.state.health.fail(OSError("no space left on device"))
        self.assertRaises(Unavailable, harness.node.engine.stamp)

    def test_commands_that_read_a_failed_store_are_refused(self) -> None:
        harness = self.leader()
        harness.pass_time(1)
        harness.directory.state.health.fail(OSError("no space left on device"))
        answers = harness.submit(Grant(2000))
        harness.node.space.reported(1, is_low=True)
        answers += harness.submit(put("partitions/p/owners/0000000000000001/0", ""))
        self.assertEqual(list(map(type, answers)), [Unavailable] * 2)

    def test_store_that_failed_under_a_list_went_unnoticed(self) -> None:
        """A list writes what gathered; when that fails, an idle node stops as well."""
        harness = self.leader()
        harness.submit(put("beep", "boop"))
        harness.settle()

        def full(writer: DatabaseWriter, generation: object) -> None:
            raise harness.directory.state.health.fail(OSError("no space left on device"))

        self.patch(DatabaseWriter, "_write", full)
        self.patch(queries, "SMALL_BUDGET", Budget(0, 0))  # as if the list were long
        answers = harness.query(Range(CLIENT, after(CLIENT)), stale=True)
        harness.reader.run_all()
        (answer,) = answers
        self.assertIsInstance(answer, Unavailable)
        self.assertEqual(harness.stopped, [])
        harness.pass_time(2 * TICK)
        self.assertEqual(len(harness.stopped), 1)
        self.assertIn("no space left on device", harness.stopped[0])

    def test_failed_leader_kept_its_cluster_waiting(self) -> None:
        """A leader that has failed ends at once; it does not try to hand over first."""
        harness = self.leader()
        self.patch(MembershipChanges, "successor", lambda self: 2)
        self.patch(MembershipChanges, "request", lambda self, action, node_id: Deferred())
        self.assertNoResult(harness.node.hand_over())
        harness.submit(put("beep", "boop"))
        harness.clock.advance(0)
        harness.disk.fail_next(OSError("no space left on device"))
        harness.disk.run_one()
        self.flushLoggedErrors(OSError)
        self.assertIsNone(self.successResultOf(harness.node.hand_over()))

    def test_leader_with_a_hanging_disk_steps_down(self) -> None:
        """A write that hangs beyond an election timeout ends leadership, and /status says why."""
        harness = self.leader()
        harness.submit(put("beep", "boop"))
        harness.clock.advance(0)
        harness.disk.since = harness.clock.seconds()
        harness.pass_time(ELECTION + 0.2)
        status = harness.node.engine.status()
        self.assertEqual((status["role"], status["leader"]), ("Follower", None))
        self.assertEqual(len(status["faults"]), 1)
        self.assertIn("disk", status["faults"][0])

    def test_node_with_a_hanging_disk_does_not_campaign(self) -> None:
        """As long as the write hangs there is no election; when it is done there is a leader."""
        harness = self.leader()
        term = harness.node.engine.status()["term"]
        harness.submit(put("beep", "boop"))
        harness.clock.advance(0)
        harness.disk.since = harness.clock.seconds()
        harness.pass_time(10 * ELECTION)
        self.assertEqual(harness.node.engine.status()["term"], term)
        harness.disk.since = None
        for _ in range(100):
            harness.pass_time(0.1)
            harness.settle()
        status = harness.node.engine.status()
        self.assertEqual((status["role"], status["faults"]), ("Leader", []))


class TurnTests(NodeTestCase):
    """The length of a turn."""

    def test_long_work_stopped_the_reactor(self) -> None:
        """A log that is applied after a restart, or whatever takes long, is done in many turns."""
        self.patch(raft_loop, "TURN_SECONDS", -1.0)
        harness = self.leader()
        rounds: list[int] = []
        turn, take = RaftLoop.run, RaftLoop._take_ready

        def turned(each: RaftLoop) -> None:
            rounds.append(0)
            turn(each)

        def taken(each: RaftLoop) -> None:
            rounds[-1] += 1
            take(each)

        self.patch(RaftLoop, "run", turned)
        self.patch(RaftLoop, "_take_ready", taken)
        answers = [harness.submit(put("a", str(number))) for number in range(3)]
        harness.settle()
        self.assertEqual(max(rounds), 1)
        self.assertEqual([len(each) for each in answers], [1, 1, 1])
        self.assertEqual(values(harness.query(get("a"), stale=True)), ["2"])


class ForwardTests(NodeTestCase):
    """Batches of other nodes."""

    def batch(self, sequence: int, *commands: Put) -> bytes:
        return encode(Proposal(2, 1, sequence, 1, list(commands)))

    def forward(self, harness: NodeHarness, sequence: int, *commands: Put) -> None:
        batch = self.batch(sequence, *commands)
        harness.node.peers.receive(2, [Forward(to=1, from_=2, sequence=sequence, batch=batch)])
        harness.settle()

    def test_batch_that_comes_twice_applies_once(self) -> None:
        """A forward that is repeated because its answer was lost changes nothing any more."""
        harness = self.leader()
        harness.node.context.members[2] = MemberRecord("127.0.0.1:8082")
        sink = Recorder()
        harness.node.engine.watch(Watch(prefix=CLIENT), sink)
        self.forward(harness, 1, put("beep", "one"))
        self.forward(harness, 2, put("beep", "two"))
        self.forward(harness, 1, put("beep", "one"))
        self.assertEqual(values(harness.query(get("beep"), stale=True)), ["two"])
        self.assertEqual(sink.revisions, [2, 3])

    def test_who_does_not_lead_says_so(self) -> None:
        """A forward to a node that does not lead is refused by a message, not lost."""
        harness = self.harness(bootstrap=False)
        harness.directory.set_cluster_id(b"c" * 16)
        self.forward(harness, 7, put("beep", "boop"))
        ((to, refusal),) = harness.mesh.sent
        assert isinstance(refusal, ForwardRefused)
        self.assertEqual((to, refusal.sequence, refusal.code), (2, 7, "not_leader"))

    def test_garbage_in_a_batch_harms_nobody(self) -> None:
        """A batch that cannot be decoded is applied as nothing; the node goes on."""
        harness = self.leader()
        harness.node.context.members[2] = MemberRecord("127.0.0.1:8082")
        harness.node.peers.receive(2, [Forward(to=1, from_=2, sequence=1, batch=b"\xc1garbage")])
        harness.settle()
        answers = harness.submit(put("beep", "boop"))
        harness.settle()
        self.assertEqual((values(answers), harness.stopped), ([None], []))


class ClusterTests(NodeTestCase):
    """Belonging to a cluster."""

    def test_stranger_joins_the_first_that_treats_it_as_a_member(self) -> None:
        """A node without a cluster takes the id of the cluster whose leader sends to it."""
        harness = self.harness(bootstrap=False)
        harness.node.admission.clusters[2] = b"d" * 16
        heartbeat = Heartbeat(to=1, from_=2, term=4)
        harness.node.peers.receive(2, [heartbeat])
        harness.settle()
        self.assertEqual(harness.directory.identity.cluster_id, b"d" * 16)
        self.assertEqual(harness.node.engine.status()["leader"], 2)

    def test_news_bound_a_stranger_to_the_first_cluster_that_it_met(self) -> None:
        """How members are, they tell all they are connected with: that makes nobody a member."""
        harness = self.harness(bootstrap=False)
        harness.node.admission.clusters[2] = b"d" * 16
        report = Report(to=1, from_=2, stamp=1, echo=0, held=0, body=b"")
        harness.node.peers.receive(2, [report])
        harness.settle()
        self.assertEqual(harness.directory.identity.cluster_id, b"")

    def test_message_of_a_node_without_a_cluster_is_not_taken(self) -> None:
        """Two nodes that both belong nowhere do not make each other a leader."""
        harness = self.harness(bootstrap=False)
        harness.node.peers.receive(2, [Append(to=1, from_=2, term=4, prev_index=0, prev_term=0)])
        harness.settle()
        self.assertEqual((harness.node.engine.status()["term"], harness.mesh.sent), (0, []))
        self.assertEqual(harness.mesh.renewed, [2])


class CompactionTests(NodeTestCase):
    """The log's past."""

    @slow
    def test_log_is_bounded_and_nothing_is_lost(self) -> None:
        """Past the threshold old entries go, trailing ones stay, and a restart has every value."""
        path = self.mktemp()
        harness = make_harness(path, log_entries_max=20, trailing_entries=5)
        harness.settle()
        for number in range(60):
            harness.submit(put(f"k{number}", str(number)))
            harness.settle()
        status = harness.node.engine.status()
        self.assertGreater(status["first_index"], 20)
        self.assertLessEqual(status["last_index"] - status["first_index"], 25)
        self.assertGreaterEqual(status["last_index"] - status["first_index"], 4)
        harness.close()
        again = make_harness(path)
        self.addCleanup(again.close)
        again.settle()
        reads = [again.query(get(f"k{number}"), stale=True)[0] for number in range(60)]
        self.assertEqual(values(reads), [str(number) for number in range(60)])

    def test_rest_after_a_load(self) -> None:
        """In the quiet after a load the state is made durable, and what only saved reads goes."""
        harness = self.leader()
        harness.submit(put("k", "v"))
        harness.settle()
        state = harness.directory.state
        self.assertLess(state.synced_index, state.applied_index)
        harness.node.release_caches()
        harness.node.release_caches()  # while the first is under way
        self.assertEqual(harness.background.pending, 1)
        harness.settle()
        self.assertEqual(state.synced_index, state.applied_index)
        harness.node.release_caches()
        self.assertEqual(state.cache.records, {})
        log = harness.directory.log
        self.assertEqual(log._window.start, log.last_index())
        last, first = log.last_index(), log.first_index()
        self.assertEqual(len(log.entries(first, last + 1, 1 << 20)), last - first + 1)
        self.assertEqual(harness.node.hub.history.recent(1), [])
        self.assertEqual(values(harness.query(get("k"), stale=True)), ["v"])

    @slow
    def test_one_compaction_at_a_time(self) -> None:
        """While one is under way no other is begun."""
        harness = self.leader(log_entries_max=20, trailing_entries=5)
        for number in range(100):
            harness.submit(put(f"k{number}", "v"))
            harness.clock.advance(0)
            harness.disk.run_all()
            harness.clock.advance(0)
        self.assertEqual(harness.background.pending, 1)
        harness.settle()
        self.assertGreater(harness.node.engine.status()["first_index"], 1)
