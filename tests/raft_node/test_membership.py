"""Membership as operators meet it, and who may talk to a node."""

from typing import Any

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.membership_support import MembershipTestCase, hello
from tests.selection import slow
from tests.support.commands import put, values
from tests.support.node_harness import NodeHarness, make_harness
from uring.errors import Conflict, NotFound, OutcomeUnknown, Unavailable
from uring.raft_node.members.member import MemberRecord, decode_member, encode_member, load_member
from uring.raft_node.peers.messages import AdminReply, AdminRequest, Announce
from uring.raft_node.peers.reconnect import RETRY_SECONDS_MAX
from uring.raft_node.raft.encoding import seal
from uring.raft_node.raft.membership import decode_conf_change, encode_conf_change
from uring.raft_node.raft.messages import (
    Append,
    AppendResponse,
    HeartbeatResponse,
    VoteResponse,
)
from uring.raft_node.raft.types import ConfChange, ConfChangeKind, ConfChangeSingle, EntryKind


class MemberTests(SynchronousTestCase):
    """The stored record of a member."""

    def test_round_trips(self) -> None:
        """A member survives the state's line and the log's context."""
        for member in (MemberRecord("h:1"), MemberRecord("[::1]:8080", b"i" * 16)):
            self.assertEqual(load_member(member.line()), member)
            for level in (0, 3):
                found = decode_member(encode_member(7, member, level))[:3]
                self.assertEqual(found, (7, member, level))


class AddTests(MembershipTestCase):
    """POST /node/{id}."""

    def test_unknown_address_is_a_conflict(self) -> None:
        """A node that nobody has met and whose address is not given cannot be added."""
        done = self.harness.node.membership.request("add", 2)
        self.harness.settle()
        self.harness.pass_time(4.5)
        failure = self.failureResultOf(done, Conflict)
        self.assertIn("--peer", str(failure.value))
        self.assertIn('{"address": "', str(failure.value))

    def test_newcomer_learns_before_it_votes(self) -> None:
        """A newcomer is a learner until it has caught up; then the request is answered."""
        self.admission.on_hello(hello(2))
        done = self.harness.node.membership.request("add", 2)
        self.harness.settle()
        conf = self.harness.node.raft.conf_state
        self.assertEqual((conf.voters, conf.learners), ((1,), (2,)))
        self.assertNoResult(done)
        self.catch_up(2)
        self.assertEqual(self.harness.node.raft.conf_state.voters, (1, 2))
        self.assertIsNone(self.successResultOf(done))
        self.assertEqual(
            self.harness.node.engine.members(), {1: "127.0.0.1:8081", 2: "127.0.0.1:8082"}
        )

    def test_twice_at_once_is_once(self) -> None:
        """Two requests for the same node share one change, and both are answered."""
        self.admission.on_hello(hello(2))
        both = [self.harness.node.membership.request("add", 2) for _ in range(2)]
        self.harness.settle()
        before = self.harness.node.engine.status()["last_index"]
        self.catch_up(2)
        for done in both:
            self.assertIsNone(self.successResultOf(done))
        self.assertEqual(self.harness.node.engine.status()["last_index"], before + 1)

    def test_request_waits_for_a_node_that_is_about_to_connect(self):
        done = self.harness.node.membership.request("add", 2)
        self.harness.pass_time(RETRY_SECONDS_MAX + 1)
        self.admission.on_hello(hello(2))
        self.catch_up(2)
        self.catch_up(2)
        self.successResultOf(done)

    def test_waiting_request_gets_the_address_of_a_later_one(self):
        for address in ("", "host:2"):
            self.pending(self.harness.node.membership.request("add", 2, address))
        self.catch_up()
        self.assertEqual(self.harness.node.engine.members()[2], "host:2")

    def test_member_already(self) -> None:
        """Adding a member again succeeds at once and changes nothing."""
        before = self.harness.node.engine.status()["last_index"]
        self.assertIsNone(self.successResultOf(self.harness.node.membership.request("add", 1)))
        self.assertEqual(self.harness.node.engine.status()["last_index"], before)

    def test_address_of_another_member(self) -> None:
        """Two members cannot have one address."""
        text = self.refusal(self.harness.node.membership.request("add", 2, "127.0.0.1:8081"))
        self.assertIn("member 1 already has the address", text)

    def test_newcomer_that_does_not_catch_up(self) -> None:
        """When the time is over the answer says that the learner will be promoted by itself."""
        done = self.harness.node.membership.request("add", 2, "127.0.0.1:8082")
        for _ in range(120):
            self.harness.pass_time(0.05)
            self.harness.settle()
        self.assertIn("learner", str(self.failureResultOf(done, Unavailable).value))
        self.assertEqual(self.harness.node.raft.conf_state.learners, (2,))
        self.admission.on_hello(hello(2))
        self.catch_up(2)
        self.assertEqual(self.harness.node.raft.conf_state.voters, (1, 2))

    def test_newcomer_was_never_promoted_under_load(self) -> None:
        """A learner that is always a little behind the commit index becomes a voter."""
        self.admission.on_hello(hello(2))
        self.pending(self.harness.node.membership.request("add", 2))
        for _ in range(30):
            self.harness.settle()
            self.acknowledge(2)
            self.harness.submit(put("k", "1"))
            self.harness.settle()  # the leader alone commits the entry
            self.harness.pass_time(0.05)
        self.harness.settle()
        self.acknowledge(2)
        self.assertEqual(self.harness.node.raft.conf_state.voters, (1, 2))

    def test_newcomer_met_by_another_member(self) -> None:
        """A follower tells the leader whom it has met, so that any node can be asked."""
        announce = Announce(to=1, from_=2, node_id=3, address="127.0.0.1:8083", instance=b"3" * 16)
        self.harness.node.peers.receive(2, [announce])
        done = self.harness.node.membership.request("add", 3)
        self.harness.settle()
        self.pending(done)
        self.assertEqual(self.harness.node.engine.members()[3], "127.0.0.1:8083")

    def test_request_of_another_node(self) -> None:
        """An impossible request of another node is answered with the reason."""
        self.add(2)
        request = AdminRequest(to=1, from_=2, action="add", node_id=3, address="", age=0)
        self.harness.node.peers.receive(2, [request])
        for _ in range(7):
            self.catch_up(2)
        self.harness.pass_time(0.8)  # the other node gives up after five seconds in all
        replies = [each for _, each in self.harness.mesh.sent if isinstance(each, AdminReply)]
        self.assertEqual(
            [(each.action, each.node_id, each.code) for each in replies], [("add", 3, "conflict")]
        )


class RemoveTests(MembershipTestCase):
    """DELETE /node/{id} and POST /leader/{id}."""

    def test_only_voter(self) -> None:
        """The only voter cannot be removed."""
        self.assertIn("only voter", self.refusal(self.harness.node.membership.request("remove", 1)))

    def test_stranger(self) -> None:
        """A node that is not a member cannot be removed, or be made the leader."""
        self.failureResultOf(self.harness.node.membership.request("remove", 9), NotFound)
        self.failureResultOf(self.harness.node.engine.transfer_leadership(9), NotFound)

    def test_removal(self) -> None:
        """A removed member is gone from the configuration and from the addresses."""
        self.add(2)
        done = self.harness.node.membership.request("remove", 2)
        self.harness.settle()
        self.catch_up(2)
        self.assertIsNone(self.successResultOf(done))
        self.assertEqual(self.harness.node.engine.members(), {1: "127.0.0.1:8081"})
        self.assertEqual(self.harness.mesh.members, {1: "127.0.0.1:8081"})

    def test_removal_just_after_a_check_of_the_quorum(self) -> None:
        """That the leader has just begun to count anew who is active is no reason to refuse."""
        self.add(2)
        self.add(3)
        for progress in self.harness.node.raft._state.progress.values():
            progress.recent_active = False
        done = self.harness.node.membership.request("remove", 3)
        self.assertNoResult(done)
        self.harness.pass_time(0.1)
        self.catch_up(2, 3)
        term = self.harness.node.raft.term
        self.harness.node.peers.receive(2, [HeartbeatResponse(to=1, from_=2, term=term)])
        self.harness.pass_time(0.1)
        self.harness.settle()
        self.catch_up(2, 3)
        self.assertIsNone(self.successResultOf(done))

    def test_removal_that_is_not_durable_yet(self) -> None:
        """A removal that is in force and not durable yet is waited for, not taken for unknown."""
        self.add(2)
        done = self.harness.node.membership.request("remove", 2)
        while 2 in self.harness.node.raft.conf_state.voters:
            self.harness.clock.advance(0)
            self.harness.disk.run_all()
            for to, message in self.harness.mesh.sent:
                if isinstance(message, Append):
                    last = message.prev_index + len(message.entries)
                    answer = AppendResponse(to=1, from_=to, term=message.term, index=last)
                    self.harness.node.peers.receive(to, [answer])
        self.harness.node.context.members[3] = MemberRecord("127.0.0.1:8083")
        request = AdminRequest(to=1, from_=3, action="remove", node_id=2, address="", age=0)
        self.harness.node.peers.receive(3, [request])
        self.harness.pass_time(0.2)
        replies = [each for _, each in self.harness.mesh.sent if isinstance(each, AdminReply)]
        self.assertEqual(replies, [])
        self.harness.settle()
        self.harness.pass_time(0.1)
        self.assertIsNone(self.successResultOf(done))

    @slow
    def test_removal_survives_a_restart(self) -> None:
        """When a removal is answered, the node knows of it after a loss of power, too."""
        self.add(2)
        done = self.harness.node.membership.request("remove", 2)
        for _ in range(50):
            self.harness.settle()
            self.catch_up(2)
        self.assertIsNone(self.successResultOf(done))
        index = self.harness.node.context.conf_index
        self.assertGreaterEqual(self.harness.directory.log.hard_state.commit, index)

    def test_leader_that_removed_itself(self) -> None:
        """A removal is not answered while perhaps only the removed leader knows about it.

        The last voter would need the vote of the removed one, whose disk may be emptied by then.
        """
        self.add(2)
        self.harness.mesh.away.add(2)  # there is no successor
        done = self.harness.node.membership.request("remove", 1)
        self.harness.settle()
        self.catch_up(2)
        self.assertEqual(self.harness.node.raft.conf_state.voters, (2,))
        self.pending(done)

    def test_leader_whose_successor_does_not_campaign(self) -> None:
        """A leader that is removed tries to transfer its leadership once, as it takes no writes."""
        self.add(2)
        self.add(3)
        self.pending(self.harness.node.membership.request("remove-forced", 1))
        for _ in range(30):  # longer than an election timeout, and shorter than two
            self.harness.pass_time(0.05)
            term = self.harness.node.raft.term
            for node in (2, 3):  # they are alive, and do not campaign
                beat = HeartbeatResponse(to=1, from_=node, term=term)
                self.harness.node.peers.receive(node, [beat])
            self.harness.settle()
        self.assertFalse(self.harness.node.raft.status().lead_transferee)

    def test_transfer_to_a_silent_voter_was_begun_again_and_again(self) -> None:
        """It is tried once: a leader that hands over takes no writes, and there is no end to it."""
        self.add(2)
        self.add(3)
        done = self.harness.node.engine.transfer_leadership(3)
        written = self.harness.submit(put("beep", "boop"))
        for _ in range(30):  # 1.5 s: longer than an election timeout, and shorter than two
            self.harness.pass_time(0.05)
            term = self.harness.node.raft.term
            self.harness.node.peers.receive(2, [HeartbeatResponse(to=1, from_=2, term=term)])
            self.harness.settle()
        self.failureResultOf(done, OutcomeUnknown)
        self.catch_up(2)
        self.assertEqual(values(written), [None])

    def test_follower_repeated_a_transfer_to_a_silent_voter(self) -> None:
        """The leader reports that a transfer has failed, and the follower does not repeat it."""
        self.add(2)
        self.add(3)
        request = AdminRequest(to=1, from_=2, action="transfer", node_id=3, address="")
        self.harness.node.peers.receive(2, [request])
        for _ in range(30):  # 1.5 s: longer than an election timeout, and shorter than two
            self.harness.pass_time(0.05)
            term = self.harness.node.raft.term
            self.harness.node.peers.receive(2, [HeartbeatResponse(to=1, from_=2, term=term)])
            self.harness.settle()
        replies = [each for _, each in self.harness.mesh.sent if isinstance(each, AdminReply)]
        self.assertEqual([each.code for each in replies], [OutcomeUnknown.code])
        self.become_follower()
        done = self.harness.node.engine.transfer_leadership(3)
        self.harness.node.peers.receive(2, [replace(replies[0], to=1, from_=2)])
        self.failureResultOf(done, OutcomeUnknown)

    def test_removal_that_would_leave_no_quorum(self) -> None:
        """A live voter is not removed if the rest could not decide anything; a forced one is."""
        self.add(2)
        self.add(3)
        # Node 3 falls silent: at the next check of the quorum it does not count as alive.
        for _ in range(60):
            self.harness.pass_time(0.05)
            term = self.harness.node.raft.term
            self.harness.node.peers.receive(2, [HeartbeatResponse(to=1, from_=2, term=term)])
            self.harness.settle()
        done = self.harness.node.membership.request("remove", 2)
        self.assertNoResult(done)
        self.harness.pass_time(1.1)
        self.assertIn("?force=true", self.refusal(done))
        self.pending(self.harness.node.membership.request("remove-forced", 2))


class CheckTests(MembershipTestCase):
    """Whose hello is accepted."""

    def code(self, **changes: Any) -> str:
        node_id = changes.pop("node_id", 2)
        refusal = self.admission.check(hello(node_id, **changes))
        return "" if refusal is None else refusal.code

    def test_strangers(self) -> None:
        """A node of no cluster, or of this one, is welcome; one of another cluster is not."""
        self.assertEqual(self.code(cluster_id=b""), "")
        self.assertEqual(self.code(), "")
        self.assertEqual(self.code(cluster_id=b"d" * 16), "cluster")

    def test_taken_id(self) -> None:
        """The node itself, and another node under its id, are told apart."""
        own = self.harness.directory.identity.instance_id
        self.assertEqual(self.code(node_id=1, instance_id=own), "self")
        self.assertEqual(self.code(node_id=1), "id")

    def test_member_with_an_emptied_disk(self) -> None:
        """A member is refused with another instance, until it is removed and added again."""
        self.add(2)
        self.assertEqual(self.code(), "")
        wiped = hello(2, instance_id=b"w" * 16)
        refusal = self.admission.check(wiped)
        assert refusal is not None
        self.assertEqual(refusal.code, "instance")
        self.assertIn("DELETE /node/2", refusal.reason)

    def test_wiped_member_is_added_as_what_it_is_now(self) -> None:
        """Added again after its removal, a wiped member is taken with its new disk, and only so."""
        self.add(2)
        wiped = hello(2, instance_id=b"w" * 16)
        self.harness.mesh.away.add(2)
        self.assertIsNotNone(self.admission.check(wiped))
        removed = self.harness.node.membership.request("remove", 2)
        self.harness.settle()
        self.catch_up(2)
        self.assertIsNone(self.successResultOf(removed))
        self.pending(self.harness.node.membership.request("add", 2))
        self.harness.settle()
        self.assertIsNone(self.admission.check(wiped))
        self.harness.mesh.away.clear()
        self.admission.on_hello(wiped)
        self.catch_up(2)
        self.assertIsNone(self.admission.check(wiped))
        self.assertIsNotNone(self.admission.check(hello(2)))

    def test_member_that_knows_more(self) -> None:
        """A node that has applied more than this one may have been added again meanwhile."""
        self.add(2)
        applied = self.harness.node.engine.status()["applied_index"] + 1
        self.assertEqual(self.code(instance_id=b"w" * 16, applied=applied), "")


class DiskTests(MembershipTestCase):
    """Only members whose data directory is known to every member have a vote."""

    def records(self, kind: ConfChangeKind) -> list[MemberRecord]:
        """Return the records of members in the log's entries of this kind."""
        log = self.harness.directory.log
        entries = log.entries(log.first_index(), log.last_index() + 1, 1 << 20)
        changes = [decode_conf_change(e.data) for e in entries if e.kind is not EntryKind.NORMAL]
        return [decode_member(c.context)[1] for c in changes if c.changes[0].kind is kind]

    def test_vote_was_given_before_the_disk_was_recorded(self) -> None:
        """A learner that is known by its address only gets no vote, however far it is."""
        self.pending(self.harness.node.membership.request("add", 2, "127.0.0.1:8082"))
        self.harness.settle()
        self.catch_up(2)
        self.assertEqual(self.harness.node.raft.conf_state.learners, (2,))
        self.admission.on_hello(hello(2))
        self.catch_up(2)
        self.assertEqual(self.harness.node.raft.conf_state.voters, (1, 2))
        self.assertEqual(self.records(ConfChangeKind.ADD_NODE)[-1], member(2))
        self.assertIsNotNone(self.admission.check(hello(2, instance_id=b"w" * 16)))

    def test_several_at_once(self) -> None:
        """Each newcomer is recorded before it votes, and its vote repeats the record."""
        for node_id in (2, 3, 4):
            self.pending(
                self.harness.node.membership.request("add", node_id, f"127.0.0.1:808{node_id}")
            )
        for node_id in (2, 3, 4):
            self.admission.on_hello(hello(node_id))
        for _ in range(3):
            self.catch_up(2, 3, 4)
        self.assertEqual(self.harness.node.raft.conf_state.voters, (1, 2, 3, 4))
        expected = [member(node_id) for node_id in (2, 3, 4)]
        self.assertCountEqual(self.records(ConfChangeKind.ADD_NODE)[1:], expected)

    def test_acknowledgement_of_an_unrecorded_disk(self) -> None:
        """A learner's acknowledgements before its disk is recorded may be lost with that disk."""
        self.pending(self.harness.node.membership.request("add", 2, "127.0.0.1:8082"))
        self.harness.settle()
        self.admission.on_hello(hello(2))
        raft = self.harness.node.raft
        answer = AppendResponse(to=1, from_=2, term=raft.term, index=raft.last_index)
        self.harness.node.peers.receive(2, [answer])
        self.assertEqual(raft.status().progress[2].match, 0)

    def test_learner_that_lost_its_disk(self) -> None:
        """A learner whose disk is recorded is refused with another one, and told what to do."""
        self.admission.on_hello(hello(2))
        self.pending(self.harness.node.membership.request("add", 2))
        self.harness.settle()
        refusal = self.admission.check(hello(2, instance_id=b"w" * 16))
        assert refusal is not None
        self.assertIn("DELETE /node/2", refusal.reason)
        self.harness.mesh.away.add(2)
        again = self.harness.node.membership.request("add", 2)
        self.harness.pass_time(5.2)
        self.assertIn("DELETE /node/2", self.refusal(again))

    def test_vote_of_another_disk(self) -> None:
        """A member that was added again with a new disk is accepted by a node that does not know
        of it yet, but its vote is not that of the member which this node knows."""
        self.add(2)
        self.add(3)
        node = self.harness.node
        later = node.engine.status()["applied_index"] + 1
        again = hello(2, instance_id=b"w" * 16, applied=later)
        self.assertIsNone(self.admission.check(again))
        self.admission.on_hello(again)
        for vote, role in ((2, "Candidate"), (3, "Leader")):
            node.raft.step_down()
            node.raft.campaign()
            self.harness.settle()
            term = node.raft.term + 1
            node.peers.receive(3, [VoteResponse(to=1, from_=3, term=term, pre=True)])
            self.harness.settle()
            node.peers.receive(vote, [VoteResponse(to=1, from_=vote, term=term)])
            self.assertEqual(node.engine.status()["role"], role)


class ConnectionTests(SynchronousTestCase):
    """A node that learns which disk a member has looks at its connections again."""

    def test_connection_of_another_disk_stayed(self) -> None:
        """A connection from before the record is closed, whichever entry brings the record."""
        harness = make_harness(self.mktemp(), bootstrap=False, node_id=4)
        self.addCleanup(harness.close)
        node, admission = harness.node, harness.node.admission
        harness.directory.set_cluster_id(b"c" * 16)
        admission.on_hello(hello(1))
        admission.on_hello(hello(2))
        admission.on_hello(hello(3, instance_id=b"w" * 16))
        self.assertEqual(harness.mesh.renewed, [])
        entries = []
        for index, node_id in enumerate((1, 2, 3), 1):
            change = ConfChange(
                changes=(ConfChangeSingle(ConfChangeKind.ADD_NODE, node_id),),
                context=encode_member(node_id, member(node_id)),
            )
            entries.append(seal(1, index, EntryKind.CONF_CHANGE_V2, encode_conf_change(change)))
        append = Append(
            to=4, from_=1, term=1, prev_index=0, prev_term=0, entries=tuple(entries), commit=3
        )
        node.peers.receive(1, [append])
        harness.settle()
        self.assertEqual(node.raft.conf_state.voters, (1, 2, 3))
        self.assertEqual(harness.mesh.renewed, [3])


class ReplayTests(SynchronousTestCase):
    """A member that lost its disk, and was added again, reads the log from the beginning."""

    @slow
    def test_only_voter_of_long_ago(self) -> None:
        """It led alone once it had applied that its predecessor was the only voter."""
        path = self.mktemp()
        harness = make_harness(path, bootstrap=False)
        harness.directory.set_cluster_id(b"c" * 16)
        founder = MemberRecord("127.0.0.1:8081", b"w" * 16)
        self.receive(harness, 1, ConfChangeKind.ADD_NODE, founder)
        harness.pass_time(10)
        self.assertEqual(harness.node.raft.conf_state.voters, (1,))
        self.assertEqual(harness.node.engine.status()["role"], "Follower")
        harness.close()
        harness = make_harness(path, bootstrap=False)
        self.addCleanup(harness.close)
        harness.pass_time(10)
        self.assertEqual(harness.node.engine.status()["role"], "Follower")
        own = MemberRecord("127.0.0.1:8081", harness.directory.identity.instance_id)
        self.receive(harness, 2, ConfChangeKind.UPDATE_NODE, own)
        harness.pass_time(10)
        harness.settle()
        self.assertEqual(harness.node.engine.status()["role"], "Leader")

    def receive(
        self, harness: NodeHarness, index: int, kind: ConfChangeKind, record: MemberRecord
    ) -> None:
        """Let node 2, the leader, send the entry that records node 1."""
        change = ConfChange(changes=(ConfChangeSingle(kind, 1),), context=encode_member(1, record))
        entry = seal(1, index, EntryKind.CONF_CHANGE_V2, encode_conf_change(change))
        harness.node.peers.receive(
            2,
            [
                Append(
                    to=1,
                    from_=2,
                    term=1,
                    prev_index=index - 1,
                    prev_term=min(index - 1, 1),
                    entries=(entry,),
                    commit=index,
                )
            ],
        )
        harness.settle()


def member(node_id: int) -> MemberRecord:
    """Return what the log records of the node that says :func:`hello`."""
    greeting = hello(node_id)
    return MemberRecord(greeting.address, greeting.instance_id)
