"""Which nodes serve clients, and what happens to clients of a node that does not any more."""

from typing import Any, cast

import msgspec

from tests.raft_node.membership_support import hello
from tests.raft_node.scripted_leader import Follower, ServingTestCase, change
from tests.support.commands import get, put, value, values
from tests.support.node_harness import ELECTION, TICK, make_harness
from tests.support.watch_harness import Recorder
from uring.core.auth import tokens
from uring.core.auth.tokens import Token
from uring.core.keyspace.commands import Grant, Lease, Put, RangeResult
from uring.core.keyspace.entry_encoding import Proposal, encode
from uring.core.keyspace.keys import AUTH
from uring.core.keyspace.records import CLIENT
from uring.core.watch import Watch
from uring.errors import NotMember, Unauthorized, Unavailable
from uring.raft_node.members.member import MemberRecord
from uring.raft_node.peers.messages import AdminReply, AdminRequest, Forward, ForwardRefused, Report
from uring.raft_node.raft.messages import Append, Heartbeat, ReadIndex
from uring.raft_node.raft.types import (
    ConfChangeKind,
    EntryKind,
)
from uring.request_handlers.auth.authorization import Guard
from uring.request_handlers.client_limits import Limits
from uring.server.api.authentication import Authenticator

ADMIN = Token("a" * 16, bytes(32), "admin", name="ops")
READER = Token("b" * 16, bytes(32), "read")
WRITER = Token("b" * 16, bytes(32), "write", name="app")


def store(*tokens: Token) -> Put:
    """Return the command that replaces all tokens."""
    return Put(AUTH, msgspec.msgpack.encode(tokens))


class MemberTests(ServingTestCase):
    """Nodes that are not members."""

    def test_never_added(self) -> None:
        """A node that nobody added says so, and where the members are that it is connected with."""
        follower = self.follower()
        self.refused(follower, "not a member", "POST /node/3")
        follower.node.context.hellos[1] = hello(1)
        self.refused(follower, "not a member", "127.0.0.1:8081")
        status = follower.node.engine.status()
        self.assertEqual((status["role"], status["leader"]), ("NonMember", None))
        self.assertIn("not a member", status["unavailable"])

    def test_joining(self) -> None:
        """A node that hears from a leader is a member, even before it has applied that."""
        follower = self.follower()
        follower.replicate(1)
        self.assertEqual(follower.node.engine.status()["role"], "Learner")
        follower.serve()
        status = follower.node.engine.status()
        self.assertEqual((status["role"], status["unavailable"]), ("Follower", None))

    def test_removed(self) -> None:
        """A node that applies its removal forgets its leader, and ends what clients do there."""
        follower = self.follower()
        follower.serve()
        node, kv, local = follower.node, Recorder(), Recorder()
        node.engine.watch(Watch(prefix=CLIENT), kv)
        node.engine.watch(Watch(prefix=b""), local)
        backup, pieces = node.engine.begin_backup(), list[Any]()
        read = follower.harness.query(get("k"))
        follower.write(change(ConfChangeKind.REMOVE_NODE, 3), EntryKind.CONF_CHANGE_V2)
        follower.replicate()
        backup.next(pieces.append)
        for ended in (kv.error, local.error, pieces[0], read[0]):
            self.assertIsInstance(ended, Unavailable)
            self.assertIn("not a member of the cluster any more; ask 127.0.0.1:8081", str(ended))
        self.assertEqual(node.backups.running, [])
        self.refused(follower, "any more", "127.0.0.1:8081", "127.0.0.1:8082")
        status = node.engine.status()
        self.assertEqual((status["role"], status["leader"]), ("NonMember", None))

    def test_removed_and_added_again(self) -> None:
        """A node that applies an old removal of itself goes on: it is a member again by now."""
        follower = self.follower()
        follower.write(change(ConfChangeKind.REMOVE_NODE, 3), EntryKind.CONF_CHANGE_V2)
        again = change(ConfChangeKind.ADD_NODE, 3, MemberRecord("127.0.0.1:8083"))
        follower.write(again, EntryKind.CONF_CHANGE_V2)
        follower.replicate(3)
        roles: list[str] = []
        follower.replicate()
        roles.append(follower.node.availability.role())
        follower.confirm()
        self.assertEqual((roles, follower.node.engine.is_current()), (["Follower"], True))

    def test_removed_behind_its_back(self) -> None:
        """A node that was cut off before its removal learns of it from any member, later on."""
        follower = self.follower()
        follower.serve()
        sink = Recorder()
        follower.node.engine.watch(Watch(prefix=CLIENT), sink)
        reports = self.reports_of_a_leader()
        # As long as the leader sends, only the leader is believed.
        follower.node.peers.receive(2, [reports[2]])
        self.assertIsNone(sink.error)
        follower.node.peers.receive(1, [reports[1]])
        self.assertIn("any more", str(sink.error))
        self.refused(follower, "any more", "127.0.0.1:8081")
        self.assertEqual(follower.node.engine.status()["role"], "NonMember")
        follower.harness.pass_time(5 * ELECTION)  # meanwhile it campaigns in vain
        self.assertEqual(follower.node.engine.status()["role"], "NonMember")
        follower.serve()  # it was added again
        self.assertEqual(follower.node.engine.status()["role"], "Follower")

    def test_replaced(self) -> None:
        """A node whose id another one has now is told so when it looks for its leader."""
        follower = self.follower()
        follower.serve()
        follower.node.availability.on_removed()
        self.assertEqual(follower.node.engine.status()["role"], "Follower")
        follower.harness.pass_time(3 * ELECTION)
        follower.node.availability.on_removed()
        self.refused(follower, "any more", "127.0.0.1:8081")

    def reports_of_a_leader(self) -> dict[int, Report]:
        """Return what members 1 and 2, which have applied more, report to node 3."""
        found = {}
        for node_id in (1, 2):
            harness = make_harness(self.mktemp(), node_id=node_id)
            self.addCleanup(harness.close)
            harness.settle()
            for number in range(9):
                harness.submit(put("k", str(number)))
                harness.settle()
            harness.pass_time(1.0)
            reports = [each for to, each in harness.mesh.sent if to == 3 and type(each) is Report]
            found[node_id] = reports[-1]
        return found


class CurrentTests(ServingTestCase):
    """Nodes that have not caught up, or have lost their leader."""

    def test_stale_reads_wait_for_the_newest_state(self) -> None:
        """Before a node has caught up it does not know the tokens: nothing is answered."""
        follower = self.follower()
        follower.do(put("k", "old"), store(ADMIN))
        follower.do(put("k", "new"), tokens=3)
        follower.replicate(3)
        anybody = Guard(follower.node.engine)
        answers: list[Any] = []
        anybody.query([get("k")], answers.extend, stale=True)
        anybody.submit([put("k", "evil")], answers.extend)
        self.assertRaises(Unavailable, anybody.watch, Watch(prefix=CLIENT), Recorder())
        self.assertRaises(Unavailable, anybody.begin_backup)
        follower.confirm()
        self.assertEqual(answers, [])
        follower.replicate()
        self.assertEqual([type(answer) for answer in answers], [Unauthorized])  # the read

    def test_catching_up(self) -> None:
        """It takes until everything is applied that was committed when it was asked for."""
        follower = self.follower()
        follower.replicate(3)
        follower.do(put("k", "v"))
        caught_up = follower.node.engine.catch_up()
        follower.harness.settle()
        follower.confirm()
        self.assertNoResult(caught_up)
        follower.replicate()
        self.assertIsNone(self.successResultOf(caught_up))
        self.assertTrue(follower.node.engine.is_current())

    def test_catching_up_in_vain(self) -> None:
        """A request waits as long as any other, and is told why it was in vain."""
        follower = self.follower(request_timeout=2.0)
        follower.replicate()
        caught_up = follower.node.engine.catch_up()
        for _ in range(5):
            follower.receive(Heartbeat(to=3, from_=1, term=1, commit=3))
            follower.harness.pass_time(0.5)
        self.assertIn(
            "cannot reach a leader", str(self.failureResultOf(caught_up, Unavailable).value)
        )

    def test_just_started(self) -> None:
        """A member that has just started waits for its leader to find it; others do not wait."""
        path = self.mktemp()
        before = Follower(path)
        before.serve()
        before.harness.close()
        again = make_harness(path, bootstrap=False, node_id=3)
        self.addCleanup(again.close)
        caught_up = again.node.engine.catch_up()
        self.assertNoResult(caught_up)
        again.pass_time(ELECTION + 2 * TICK)
        self.failureResultOf(again.node.engine.catch_up(), Unavailable)
        again.node.stop()
        self.failureResultOf(caught_up, Unavailable)
        self.failureResultOf(self.follower().node.engine.catch_up(), Unavailable)

    def test_lost_leader(self) -> None:
        """After an election timeout without a leader, watches and backups end, and stale reads."""
        follower = self.follower()
        follower.serve()
        sink, local = Recorder(), Recorder()
        follower.node.engine.watch(Watch(prefix=CLIENT), sink)
        follower.node.engine.watch(Watch(prefix=b""), local)
        follower.harness.pass_time(ELECTION - 2 * TICK)
        self.assertEqual(values(follower.harness.query(get("k"), stale=True)), [None])
        self.assertIsNone(sink.error)
        backup = follower.node.engine.begin_backup()
        follower.harness.pass_time(1.5 * ELECTION)
        pieces: list[Any] = []
        backup.next(pieces.append)
        self.assertIsInstance(pieces[0], Unavailable)
        self.assertIsInstance(sink.error, Unavailable)
        self.assertIsNone(local.error)  # what happens to the node itself is still told
        self.assertEqual(follower.node.engine.status()["role"], "PreCandidate")
        self.refused(follower, "no leader")

    def test_paused(self) -> None:
        """A process that stood still answers nothing from before, even if no tick came yet."""
        follower = self.follower()
        follower.serve()
        live, behind = Recorder(), Recorder(full=True)
        follower.node.engine.watch(Watch(prefix=CLIENT), live)
        follower.do(put("k", "before"))
        follower.replicate()
        follower.node.engine.watch(Watch(prefix=CLIENT, start=1), behind)
        harness = follower.harness
        harness.clock.rightNow += 10.0  # no timer has been called yet
        read = harness.query(get("k"), stale=True)
        self.assertEqual(read, [])
        behind.full = False
        harness.node.hub._work()
        follower.do(put("k", "after"))
        entry = follower.log[-1]
        append = Append(
            to=3, from_=1, term=1, prev_index=4, prev_term=1, entries=(entry,), commit=5
        )
        harness.node.peers.receive(1, [append])  # it has been in the socket for long
        harness.node.peers.loop.run()  # before any timer
        self.assertEqual((live.revisions, behind.revisions), ([2], []))
        self.assertEqual((live.resume, behind.resume), (3, 2))
        follower.confirm()
        harness.node.peers.loop.run()
        self.assertEqual(values(read), ["after"])

    def test_lone_voter(self) -> None:
        """Nobody else can have changed anything while the only voter stood still."""
        harness = make_harness(self.mktemp())
        self.addCleanup(harness.close)
        self.assertFalse(harness.node.engine.is_current())
        harness.settle()
        harness.clock.rightNow += 100.0
        self.assertTrue(harness.node.engine.is_current())

    def test_learner_forgets_a_silent_leader(self) -> None:
        """A node that never campaigns does not name its last leader forever."""
        follower = self.follower()
        follower.replicate(2)
        self.assertEqual(follower.node.engine.status()["leader"], 1)
        follower.harness.pass_time(ELECTION + 2 * TICK)
        status = follower.node.engine.status()
        self.assertEqual((status["leader"], status["role"]), (None, "NonMember"))


class LeaderTests(ServingTestCase):
    """Batches that are forwarded by nodes that are not members."""

    def setUp(self) -> None:
        self.harness = make_harness(self.mktemp())
        self.addCleanup(self.harness.close)
        self.harness.settle()
        self.last = self.harness.node.raft.last_index

    def told(self, message: Any) -> list[Any]:
        """Return what node 3 is told at once when it sends ``message``."""
        before = len(self.harness.mesh.sent)
        self.harness.node.peers.receive(3, [message])
        self.harness.settle()
        return [each for to, each in self.harness.mesh.sent[before:] if to == 3]

    def test_refused(self) -> None:
        """Batches, requests of administrators and read indexes are refused, for good."""
        batch = encode(Proposal(3, 1, 7, 7, [put("k", "v")]))
        (refusal,) = self.told(Forward(to=1, from_=3, sequence=7, batch=batch))
        self.assertIsInstance(refusal, ForwardRefused)
        self.assertEqual((refusal.sequence, refusal.code), (7, "not_member"))
        (refusal,) = self.told(ReadIndex(to=1, from_=3, context=b"1.1"))
        self.assertEqual((refusal.sequence, refusal.code), (0, "not_member"))
        request = AdminRequest(
            to=1, from_=3, action="add", node_id=4, address="127.0.0.1:8084", age=0
        )
        (refusal,) = self.told(request)
        self.assertIsInstance(refusal, AdminReply)
        self.assertEqual((refusal.code, refusal.action, refusal.node_id), ("not_member", "add", 4))
        self.assertEqual(self.harness.node.raft.last_index, self.last)

    def test_refusal_reaches_the_client(self) -> None:
        """A node that is refused answers its clients, and serves no others."""
        follower = self.follower()
        follower.serve()
        write, read = follower.harness.submit(put("k", "v")), follower.harness.query(get("k"))
        follower.harness.settle()
        second = follower.harness.submit(put("k", "w"))  # in a batch of its own
        follower.harness.settle()
        sent, follower.harness.mesh.sent = follower.harness.mesh.sent, []
        for _, message in sent:
            if isinstance(message, Forward | ReadIndex):
                follower.receive(*self.told(message))
        kinds = [type(answer) for answer in (*write, *second, *read)]
        self.assertEqual(kinds, [NotMember] * 3)
        self.refused(follower, "any more")


class TokenTests(ServingTestCase):
    """Requests that were allowed by tokens that have changed since."""

    def setUp(self) -> None:
        self.harness = make_harness(self.mktemp())
        self.addCleanup(self.harness.close)
        self.harness.settle()

    def tokens(self) -> RangeResult:
        (found,) = self.harness.query(tokens.QUERY, stale=True)
        assert isinstance(found, RangeResult)
        return found

    def add(self, token: Token) -> Token:
        """Add ``token``, and return it as the node knows it."""
        self.harness.submit(tokens.add(self.tokens(), token))
        self.harness.settle()
        return tokens.load(self.tokens())[-1]

    def test_requests_under_way(self) -> None:
        """Commands of removed tokens are refused; the others are carried out in order."""
        node = self.harness.node
        admin = self.add(ADMIN)
        other = self.add(WRITER)
        keeps, loses, nobody = (
            Guard(node.engine, admin),
            Guard(node.engine, other),
            Guard(node.engine),
        )
        answers: dict[str, Any] = {}

        def submit(guard: Guard, key: str, *new: str) -> None:
            commands = [put(key, each) for each in new]
            guard.submit(commands, lambda found: answers.update({key: list(found)}))

        node.engine.submit([tokens.remove(self.tokens(), WRITER.id)], lambda result: None)
        submit(loses, "lost", "1", "2")
        submit(keeps, "kept", "1", "2")
        node.engine.submit([Grant(60_000)], lambda results: answers.update(lease=type(results[0])))
        keeps.query([get("kept")], lambda results: answers.update(read=value(results[0])))
        submit(nobody, "none", "1")
        self.harness.settle()
        self.assertEqual([type(answer) for answer in answers["lost"]], [Unauthorized] * 2)
        self.assertEqual(values(answers["kept"]), [None, "1"])
        self.assertEqual([type(answer) for answer in answers["none"]], [Unauthorized])
        self.assertEqual((answers["lease"], answers["read"]), (Lease, None))
        self.assertIsNone(self.harness.directory.state.get(b"klost"))
        self.assertEqual(node.command_batches.waiting, 0)
        self.assertEqual(len(tokens.load(self.tokens())), 1)

    def test_outcome_of_a_batch_that_is_on_its_way(self) -> None:
        """A write that was in the log before the removal counts, and is answered."""
        admin, node = self.add(ADMIN), self.harness.node
        other = self.add(WRITER)
        answers: list[Any] = []
        Guard(node.engine, other).submit([put("k", "1")], answers.extend)
        self.harness.clock.advance(0)
        Guard(node.engine, admin).submit([tokens.remove(self.tokens(), WRITER.id)], answers.extend)
        self.harness.settle()
        self.assertIsNone(value(answers[0]))

    def test_read_that_waits(self) -> None:
        """A read is checked once more before it is answered."""
        follower = self.follower()
        follower.do(store(ADMIN))
        follower.serve()
        reader = Token("b" * 16, bytes(32), "read", ("p/",))
        follower.do(store(ADMIN, reader), tokens=2)
        follower.replicate()
        answers: list[Any] = []
        for token in (ADMIN, reader):
            Guard(follower.node.engine, token).query([get("p/a"), get("p/b")], answers.append)
        follower.do(store(ADMIN), tokens=3)
        follower.replicate()
        follower.confirm()
        kinds = [[type(each) for each in found] for found in answers]
        self.assertEqual(kinds, [[RangeResult] * 2, [Unauthorized] * 2])

    def test_watch_of_a_removed_token(self) -> None:
        """It is told nothing that is applied together with the removal of the token."""
        follower = self.follower()
        follower.do(store(ADMIN))
        follower.do(store(ADMIN, READER), tokens=2)
        follower.serve()
        node, sink = follower.node, Recorder()
        authenticator = Authenticator(
            node.engine, Limits(), follower.harness.clock, lambda seen: cast(Any, (None, None))
        )
        authenticator._routes_of(READER).guard.watch(Watch(prefix=CLIENT), sink)
        others = Recorder()
        authenticator._routes_of(ADMIN).guard.watch(Watch(prefix=CLIENT), others)
        follower.do(store(ADMIN), tokens=3)
        follower.do(put("k", "secret"), tokens=4)
        follower.replicate()
        self.assertEqual((sink.revisions, others.revisions), ([], [5]))
        self.assertIsInstance(sink.error, Unauthorized)
