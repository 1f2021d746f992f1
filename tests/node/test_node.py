"""The Raft loop: the order of sending, writing, applying and answering."""

from __future__ import annotations

from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.support.commands import get, put, values
from tests.support.node import ELECTION, TICK, Bench, make_bench
from tests.support.watching import Recorder
from uring.errors import OutcomeUnknown, Overloaded, Unavailable
from uring.keyspace.commands import Put, Range
from uring.keyspace.entry_encoding import Proposal, encode
from uring.keyspace.keys import after
from uring.keyspace.records import CLIENT
from uring.keyspace.work_budget import Budget
from uring.node import raft_loop
from uring.node.fail_stop import DISK_REMEDY
from uring.node.members.member import MemberRecord
from uring.node.members.membership import MembershipChanges
from uring.node.node import ANSWER_SECONDS
from uring.node.raft_loop import RaftLoop
from uring.node.requests import queries
from uring.peers.messages import Forward, ForwardRefused, Report
from uring.raft.messages import Append, Heartbeat
from uring.store.failures import StoreFailed
from uring.store.state import StateStore
from uring.store.state_writer import DatabaseWriter
from uring.watch import Watch


class NodeTestCase(SynchronousTestCase):
    """Makes nodes that are closed after the test."""

    def bench(self, **options: Any) -> Bench:
        bench = make_bench(self.mktemp(), **options)
        self.addCleanup(bench.close)
        return bench

    def leader(self, **options: Any) -> Bench:
        bench = self.bench(**options)
        bench.settle()
        self.assertEqual(bench.node.engine.status()["role"], "Leader")
        return bench


class AnswerTests(NodeTestCase):
    """When a client is told what."""

    def test_founder_leads_without_waiting_for_a_time_out(self) -> None:
        """The only voter campaigns when it starts: no time has to pass before the first write."""
        bench = self.bench()
        bench.settle()
        answers = bench.submit(put("beep", "boop"))
        bench.settle()
        self.assertEqual((values(answers), bench.clock.seconds()), ([None], 0.0))

    def test_nothing_is_answered_before_it_is_durable(self) -> None:
        """A put has no answer, and a read does not see it, until the log's write has finished."""
        bench = self.leader()
        answers = bench.submit(put("beep", "boop"))
        bench.clock.advance(0)
        bench.clock.advance(0)
        self.assertEqual(answers, [])
        self.assertEqual(values(bench.query(get("beep"), stale=True)), [None])
        bench.disk.run_one()
        bench.clock.advance(0)
        self.assertEqual(values(answers), [None])
        self.assertEqual(values(bench.query(get("beep"), stale=True)), ["boop"])

    def test_commands_of_one_turn_share_one_write(self) -> None:
        """However many commands come in one turn, the disk has one job."""
        bench = self.leader()
        answers = [bench.submit(put(f"k{i}", "v")) for i in range(100)]
        bench.clock.advance(0)
        self.assertEqual(bench.disk.pending, 1)
        bench.settle()
        self.assertEqual([values(each) for each in answers], [[None]] * 100)

    def test_commit_index_alone_is_no_write(self) -> None:
        """One put is one write: that it is committed is written with what comes next."""
        bench = self.leader()
        writes = []
        for number in range(10):
            bench.submit(put(f"k{number}", "v"))
            bench.clock.advance(0)
            while bench.disk.pending:
                writes.append(bench.disk.pending)
                bench.disk.run_one()
                bench.clock.advance(0)
        self.assertEqual(writes, [1] * 10)

    def test_time_out_says_that_the_outcome_is_unknown(self) -> None:
        """A command that is not applied in time is answered by OutcomeUnknown, never as failed."""
        bench = self.leader(request_timeout=0.5)
        answers = bench.submit(put("beep", "boop"))
        bench.pass_time(0.6)
        (answer,) = answers
        self.assertIsInstance(answer, OutcomeUnknown)
        bench.settle()
        self.assertEqual(len(answers), 1)
        self.assertEqual(values(bench.query(get("beep"), stale=True)), ["boop"])

    def test_stranger_answers_at_once(self) -> None:
        """A node that is no member refuses commands and reads at once, and shows its status."""
        bench = self.bench(bootstrap=False)
        (answer,) = bench.submit(put("beep", "boop"))
        self.assertIsInstance(answer, Unavailable)
        self.assertIn("POST /node/1", str(answer))
        self.assertIsInstance(bench.query(get("beep"))[0], Unavailable)
        self.assertIsInstance(bench.query(get("beep"), stale=True)[0], Unavailable)
        status = bench.node.engine.status()
        self.assertEqual((status["members"], status["leader"]), ([], None))

    def test_bound_on_waiting_commands_has_an_answer(self) -> None:
        """Beyond the bound a command is refused as Overloaded; the others are not harmed."""
        bench = self.leader(waiting_commands=2)
        answers = [bench.submit(put(f"k{i}", "v")) for i in range(3)]
        self.assertIsInstance(answers[2][0], Overloaded)
        bench.settle()
        self.assertEqual([values(each) for each in answers[:2]], [[None]] * 2)

    def test_together(self) -> None:
        """Commands and reads that come together are answered together, or all told why not."""
        bench = self.leader(waiting_commands=3)
        answers: list[Any] = []
        bench.node.engine.submit([put("a", "1"), put("a", "2")], answers.append)
        bench.settle()
        bench.node.engine.query([get("a"), get("b")], answers.append)
        bench.settle()
        self.assertEqual([values(each) for each in answers], [[None, "1"], ["2", None]])
        bench.node.engine.query([get("a")] * 4, answers.append)
        bench.settle()
        self.assertEqual([type(each) for each in answers[2]], [Overloaded] * 4)
        bench.node.engine.query([get("a")] * 2, answers.append)
        bench.node.stop()
        bench.node.engine.query([get("a")], answers.append)
        bench.node.engine.submit([put("a", "3")] * 3, answers.append)
        kinds = [[type(answer) for answer in each] for each in answers[3:]]
        self.assertEqual(kinds, [[Unavailable] * count for count in (2, 1, 3)])

    def test_stopping_answers_everything(self) -> None:
        """Waiting requests get an answer when the node stops."""
        bench = self.leader()
        first = bench.submit(put("beep", "boop"))
        bench.clock.advance(0)
        late, read = bench.submit(put("late", "v")), bench.query(get("beep"))
        bench.node.stop()
        self.assertIsInstance(first[0], OutcomeUnknown)
        self.assertIsInstance(late[0], Unavailable)
        self.assertIsInstance(read[0], Unavailable)
        self.assertIsInstance(bench.submit(put("beep", "boop"))[0], Unavailable)

    def test_planned_stop_finishes_commands(self) -> None:
        """A node that is about to stop answers its commands first, and refuses new ones."""
        bench = self.leader()
        answers = bench.submit(put("beep", "boop"))
        stopping = bench.node.hand_over()
        self.assertNoResult(stopping)
        self.assertIsInstance(bench.submit(put("late", "v"))[0], Unavailable)
        bench.settle()
        bench.clock.advance(ANSWER_SECONDS)
        self.successResultOf(stopping)
        self.assertEqual(values(answers), [None])

    def test_restart_keeps_what_was_answered(self) -> None:
        """A new node on the same directory has every value that was answered for."""
        path = self.mktemp()
        bench = make_bench(path)
        bench.settle()
        answers = bench.submit(put("beep", "boop"))
        bench.settle()
        bench.close()
        self.assertEqual(values(answers), [None])
        again = make_bench(path)
        self.addCleanup(again.close)
        again.settle()
        read = again.query(get("beep"))
        again.settle()
        self.assertEqual(values(read), ["boop"])


class DiskTests(NodeTestCase):
    """A node whose disk fails or hangs."""

    def test_failed_write_is_final(self) -> None:
        """After one failed write the node stops, says why, and has answered nothing."""
        bench = self.leader()
        answers = bench.submit(put("beep", "boop"))
        bench.clock.advance(0)
        bench.disk.fail_next(OSError("no space left on device"))
        bench.disk.run_one()
        self.assertEqual(len(self.flushLoggedErrors(OSError)), 1)
        self.assertEqual(len(bench.stopped), 1)
        self.assertIn("no space left", bench.stopped[0])
        self.assertEqual(answers, [])
        bench.pass_time(2 * ELECTION)
        self.assertIsNone(bench.directory.state.get(b"kbeep"))

    def test_state_that_could_not_be_written_was_called_an_internal_error(self) -> None:
        """When what is committed cannot be written, the reason is that of the disk."""
        bench = self.leader()

        def full(*ignored: object) -> None:
            raise StoreFailed("no space left on device")

        self.patch(StateStore, "apply", full)
        answers = bench.submit(put("beep", "boop"))
        bench.settle()
        reason = f"the store has failed: no space left on device; {DISK_REMEDY}"
        self.assertEqual((answers, bench.stopped), ([], [reason]))

    def test_stamp_of_a_failed_store(self) -> None:
        """Until it stops with its next tick, the node sends clients to another one."""
        bench = self.leader()
        bench.directory.state.health.fail(OSError("no space left on device"))
        self.assertRaises(Unavailable, bench.node.engine.stamp)

    def test_store_that_failed_under_a_list_went_unnoticed(self) -> None:
        """A list writes what gathered; when that fails, an idle node stops as well."""
        bench = self.leader()
        bench.submit(put("beep", "boop"))
        bench.settle()

        def full(writer: DatabaseWriter, generation: object) -> None:
            raise bench.directory.state.health.fail(OSError("no space left on device"))

        self.patch(DatabaseWriter, "_write", full)
        self.patch(queries, "SMALL_BUDGET", Budget(0, 0))  # as if the list were long
        answers = bench.query(Range(CLIENT, after(CLIENT)), stale=True)
        bench.reader.run_all()
        (answer,) = answers
        self.assertIsInstance(answer, Unavailable)
        self.assertEqual(bench.stopped, [])
        bench.pass_time(2 * TICK)
        self.assertEqual(len(bench.stopped), 1)
        self.assertIn("no space left on device", bench.stopped[0])

    def test_failed_leader_kept_its_cluster_waiting(self) -> None:
        """A leader that has failed ends at once; it does not try to hand over first."""
        bench = self.leader()
        self.patch(MembershipChanges, "successor", lambda self: 2)
        self.patch(MembershipChanges, "request", lambda self, action, node_id: Deferred())
        self.assertNoResult(bench.node.hand_over())
        bench.submit(put("beep", "boop"))
        bench.clock.advance(0)
        bench.disk.fail_next(OSError("no space left on device"))
        bench.disk.run_one()
        self.flushLoggedErrors(OSError)
        self.assertIsNone(self.successResultOf(bench.node.hand_over()))

    def test_leader_with_a_hanging_disk_steps_down(self) -> None:
        """A write that hangs beyond an election time-out ends leadership, and /status says why."""
        bench = self.leader()
        bench.submit(put("beep", "boop"))
        bench.clock.advance(0)
        bench.disk.since = bench.clock.seconds()
        bench.pass_time(ELECTION + 0.2)
        status = bench.node.engine.status()
        self.assertEqual((status["role"], status["leader"]), ("Follower", None))
        self.assertEqual(len(status["faults"]), 1)
        self.assertIn("disk", status["faults"][0])

    def test_node_with_a_hanging_disk_does_not_campaign(self) -> None:
        """As long as the write hangs there is no election; when it is done there is a leader."""
        bench = self.leader()
        term = bench.node.engine.status()["term"]
        bench.submit(put("beep", "boop"))
        bench.clock.advance(0)
        bench.disk.since = bench.clock.seconds()
        bench.pass_time(10 * ELECTION)
        self.assertEqual(bench.node.engine.status()["term"], term)
        bench.disk.since = None
        for _ in range(100):
            bench.pass_time(0.1)
            bench.settle()
        status = bench.node.engine.status()
        self.assertEqual((status["role"], status["faults"]), ("Leader", []))


class TurnTests(NodeTestCase):
    """The length of a turn."""

    def test_long_work_stopped_the_reactor(self) -> None:
        """A log that is applied after a restart, or whatever takes long, is done in many turns."""
        self.patch(raft_loop, "TURN_SECONDS", -1.0)
        bench = self.leader()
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
        answers = [bench.submit(put("a", str(number))) for number in range(3)]
        bench.settle()
        self.assertEqual(max(rounds), 1)
        self.assertEqual([len(each) for each in answers], [1, 1, 1])
        self.assertEqual(values(bench.query(get("a"), stale=True)), ["2"])


class ForwardTests(NodeTestCase):
    """Batches of other nodes."""

    def batch(self, sequence: int, *commands: Put) -> bytes:
        return encode(Proposal(2, 1, sequence, 1, list(commands)))

    def forward(self, bench: Bench, sequence: int, *commands: Put) -> None:
        batch = self.batch(sequence, *commands)
        bench.node.peers.receive(2, [Forward(to=1, from_=2, sequence=sequence, batch=batch)])
        bench.settle()

    def test_batch_that_comes_twice_applies_once(self) -> None:
        """A forward that is repeated because its answer was lost changes nothing any more."""
        bench = self.leader()
        bench.node.context.members[2] = MemberRecord("127.0.0.1:8082")
        sink = Recorder()
        bench.node.engine.watch(Watch(prefix=CLIENT), sink)
        self.forward(bench, 1, put("beep", "one"))
        self.forward(bench, 2, put("beep", "two"))
        self.forward(bench, 1, put("beep", "one"))
        self.assertEqual(values(bench.query(get("beep"), stale=True)), ["two"])
        self.assertEqual(sink.revisions, [2, 3])

    def test_who_does_not_lead_says_so(self) -> None:
        """A forward to a node that does not lead is refused by a message, not lost."""
        bench = self.bench(bootstrap=False)
        bench.directory.set_cluster_id(b"c" * 16)
        self.forward(bench, 7, put("beep", "boop"))
        ((to, refusal),) = bench.mesh.sent
        assert isinstance(refusal, ForwardRefused)
        self.assertEqual((to, refusal.sequence, refusal.code), (2, 7, "not_leader"))

    def test_garbage_in_a_batch_harms_nobody(self) -> None:
        """A batch that cannot be decoded is applied as nothing; the node goes on."""
        bench = self.leader()
        bench.node.context.members[2] = MemberRecord("127.0.0.1:8082")
        bench.node.peers.receive(2, [Forward(to=1, from_=2, sequence=1, batch=b"\xc1garbage")])
        bench.settle()
        answers = bench.submit(put("beep", "boop"))
        bench.settle()
        self.assertEqual((values(answers), bench.stopped), ([None], []))


class ClusterTests(NodeTestCase):
    """Belonging to a cluster."""

    def test_stranger_joins_the_first_that_treats_it_as_a_member(self) -> None:
        """A node without a cluster takes the id of the cluster whose leader sends to it."""
        bench = self.bench(bootstrap=False)
        bench.node.admission.clusters[2] = b"d" * 16
        heartbeat = Heartbeat(to=1, from_=2, term=4)
        bench.node.peers.receive(2, [heartbeat])
        bench.settle()
        self.assertEqual(bench.directory.identity.cluster_id, b"d" * 16)
        self.assertEqual(bench.node.engine.status()["leader"], 2)

    def test_news_bound_a_stranger_to_the_first_cluster_that_it_met(self) -> None:
        """How members are, they tell all they are connected with: that makes nobody a member."""
        bench = self.bench(bootstrap=False)
        bench.node.admission.clusters[2] = b"d" * 16
        report = Report(to=1, from_=2, stamp=1, echo=0, held=0, body=b"")
        bench.node.peers.receive(2, [report])
        bench.settle()
        self.assertEqual(bench.directory.identity.cluster_id, b"")

    def test_message_of_a_node_without_a_cluster_is_not_taken(self) -> None:
        """Two nodes that both belong nowhere do not make each other a leader."""
        bench = self.bench(bootstrap=False)
        bench.node.peers.receive(2, [Append(to=1, from_=2, term=4, prev_index=0, prev_term=0)])
        bench.settle()
        self.assertEqual((bench.node.engine.status()["term"], bench.mesh.sent), (0, []))
        self.assertEqual(bench.mesh.renewed, [2])


class CompactionTests(NodeTestCase):
    """The log's past."""

    def test_log_is_bounded_and_nothing_is_lost(self) -> None:
        """Past the threshold old entries go, trailing ones stay, and a restart has every value."""
        path = self.mktemp()
        bench = make_bench(path, log_entries_max=20, trailing_entries=5)
        bench.settle()
        for number in range(60):
            bench.submit(put(f"k{number}", str(number)))
            bench.settle()
        status = bench.node.engine.status()
        self.assertGreater(status["first_index"], 20)
        self.assertLessEqual(status["last_index"] - status["first_index"], 25)
        self.assertGreaterEqual(status["last_index"] - status["first_index"], 4)
        bench.close()
        again = make_bench(path)
        self.addCleanup(again.close)
        again.settle()
        reads = [again.query(get(f"k{number}"), stale=True)[0] for number in range(60)]
        self.assertEqual(values(reads), [str(number) for number in range(60)])

    def test_rest_after_a_load(self) -> None:
        """In the quiet after a load the state is made durable, and what only saved reads goes."""
        bench = self.leader()
        bench.submit(put("k", "v"))
        bench.settle()
        state = bench.directory.state
        self.assertLess(state.synced_index, state.applied_index)
        bench.node.release_caches()
        bench.node.release_caches()  # while the first is under way
        self.assertEqual(bench.background.pending, 1)
        bench.settle()
        self.assertEqual(state.synced_index, state.applied_index)
        bench.node.release_caches()
        self.assertEqual(state.cache.records, {})
        log = bench.directory.log
        self.assertEqual(log._window.start, log.last_index())
        last, first = log.last_index(), log.first_index()
        self.assertEqual(len(log.entries(first, last + 1, 1 << 20)), last - first + 1)
        self.assertEqual(bench.node.hub.history.recent(1), [])
        self.assertEqual(values(bench.query(get("k"), stale=True)), ["v"])

    def test_one_compaction_at_a_time(self) -> None:
        """While one is under way no other is begun."""
        bench = self.leader(log_entries_max=20, trailing_entries=5)
        for number in range(100):
            bench.submit(put(f"k{number}", "v"))
            bench.clock.advance(0)
            bench.disk.run_all()
            bench.clock.advance(0)
        self.assertEqual(bench.background.pending, 1)
        bench.settle()
        self.assertGreater(bench.node.engine.status()["first_index"], 1)
