"""Followers take turns at applying heavy entries."""

from __future__ import annotations

from tests.node.test_serving import OTHERS, ServingTestCase, change
from tests.support.commands import get, put, value
from tests.support.node import ELECTION, TICK
from tests.support.watching import Recorder
from uring.keyspace import budget
from uring.keyspace.commands import DeleteRange, Grant, Put, Range, Revoke, Txn
from uring.keyspace.encoding import Proposal, encode
from uring.keyspace.state_machine import RULES
from uring.node import applier
from uring.node.heavy_entries import BEHIND_ELECTIONS, TURN_ELECTIONS
from uring.raft.messages import AppendResponse
from uring.raft.types import ConfChangeKind, EntryKind
from uring.watch import Watch

KEYS = [b"k%03d" % number for number in range(100)]
ALL = DeleteRange(b"k", b"l")


class TurnTests(ServingTestCase):
    """Node 3 is the second of two followers."""

    def setUp(self):
        self.patch(applier, "HEAVY_STEPS", 50)
        self.patch(budget, "CHECKED_KEYS", 10)
        self.own = self.follower()
        self.node, self.state = self.own.node, self.own.bench.directory.state
        self.log(Grant(60_000), *[Put(key, b"v", 1) for key in KEYS])
        self.own.serve()

    def log(self, *commands):
        own = self.own
        own.sequence += 1
        own.write(encode(Proposal(2, 1, own.sequence, own.sequence, list(commands), 0, RULES)))

    def commit(self, *commands):
        self.log(*commands)
        self.own.replicate()

    @property
    def has_applied(self):
        return self.state.applied_index == len(self.own.log)

    def pass_time(self, seconds):
        for _ in range(round(seconds / TICK)):
            self.own.bench.pass_time(TICK)
            self.own.replicate()  # a heartbeat

    def test_kinds(self):
        """Each kind of heavy command waits for the turn, and is then applied once."""
        self.commit(Put(b"kz", bytes(100_000)))
        heavy = (
            Txn((), (Put(b"ka", b""), Range(b"k0", b"k1"))),
            Txn((), tuple(Put(b"ka%d" % number, b"") for number in range(60))),
            Txn((), (Put(b"kz", b""),)),
            Revoke(1),
        )
        for command in heavy:
            self.pass_time(ELECTION / 2)
            for _ in range(2):  # the first answer is for a request from before the pause
                self.own.confirm()
                self.pass_time(TICK)
            revision = self.node.hub.history.last
            self.commit(command)
            self.pass_time(2 * TURN_ELECTIONS * ELECTION - TICK)
            self.assertFalse(self.has_applied, command)
            self.pass_time(2 * TICK)
            self.assertTrue(self.has_applied, command)
            self.assertEqual(self.node.hub.history.last, revision + 1)

    def test_light(self):
        self.commit(DeleteRange(b"k000", b"k010"))
        self.assertTrue(self.has_applied)

    def test_acknowledges_meanwhile(self):
        self.commit(ALL)
        self.commit(put("later", "v"))
        sent = [each for _, each in self.own.bench.mesh.sent if type(each) is AppendResponse]
        self.assertEqual(sent[-1].index, len(self.own.log))
        self.assertEqual(len(list(self.state.iterate(b"k"))), len(KEYS))

    def test_earlier_entries_of_the_slice(self):
        """They are discarded with the heavy one, and applied with it."""
        self.log(put("x", "1"))
        self.commit(DeleteRange(b"k0", b"k1"))
        self.pass_time(ELECTION / 2)
        self.assertEqual([key for key, _ in self.state.iterate(b"k")], [b"kx"])

    def test_read(self):
        self.commit(ALL, put("x", "1"))
        answers = self.own.bench.query(get("x"))
        self.own.bench.settle()
        self.own.confirm()
        self.assertEqual(value(answers[0]), "1")

    def test_write(self):
        self.commit(ALL)
        self.own.bench.submit(put("x", "1"))
        self.own.bench.settle()
        self.assertTrue(self.has_applied)

    def test_watch(self):
        self.node.hub.subscribe(Watch(prefix=b"kx"), Recorder())
        self.commit(ALL)
        self.assertTrue(self.has_applied)

    def test_behind(self):
        """A node that has not been up to date for a while does not wait."""
        self.pass_time(BEHIND_ELECTIONS * ELECTION + TICK)
        self.commit(ALL)
        self.assertTrue(self.has_applied)

    def test_after_a_change_of_the_members(self):
        """Such a change cannot be discarded."""
        added = change(ConfChangeKind.ADD_LEARNER, 4, OTHERS[2])
        self.own.write(added, EntryKind.CONF_CHANGE_V2)
        self.commit(ALL)
        self.assertTrue(self.has_applied)
