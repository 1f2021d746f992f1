"""Batches of commands."""

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests.core.keyspace.base import KeyspaceTestCase
from tests.core.keyspace.strategies import COMMANDS
from tests.selection import slow
from tests.support.memory_state import MemoryState
from tests.support.properties import examples
from uring.core.keyspace.changes import Change, decode
from uring.core.keyspace.changes import encode as encode_changes
from uring.core.keyspace.commands import Command, Compare, Grant, Put, Txn
from uring.core.keyspace.entry_encoding import Proposal, encode
from uring.core.keyspace.keys import AUTH
from uring.core.keyspace.state_machine import Applied, StateMachine

A, B = b"ka", b"kb"
NUMBERS = st.integers(-(2**63), 2**64 - 1) | st.integers(0, 3)
PROPOSALS = st.builds(
    Proposal, NUMBERS, NUMBERS, NUMBERS, NUMBERS, st.lists(COMMANDS, max_size=5), st.integers(0, 2)
)


class ApplyTests(KeyspaceTestCase):
    def test_batch(self) -> None:
        """Each command has its result, and each command that changes anything a revision."""
        applied = self.apply(Put(A, b"1"), Put(b"", b"1"), Grant(5000), Put(B, b"1"))
        types = [type(result).__name__ for result in applied.results or ()]
        self.assertEqual(types, ["PutResult", "Refused", "Lease", "PutResult"])
        self.assertEqual((applied.proposer, applied.incarnation, applied.sequence), (1, 1, 1))
        self.assertEqual([each.revision for each in applied.events], [2, 3])
        self.assertEqual(self.machine.revision(self.state), 3)

    def test_again(self) -> None:
        """A batch that is applied again changes nothing and has no results."""
        data = encode(Proposal(1, 1, 1, 1, [Put(A, b"1")]))
        self.machine.apply(self.state, 1, data)
        self.machine.apply(self.state, 2, encode(Proposal(2, 1, 1, 1, [Put(A, b"2")])))
        before = self.machine.digest(self.state)
        self.assertEqual(StateMachine().apply(self.state, 3, data), Applied(1, 1, 1, None))
        self.assertEqual(self.machine.digest(self.state), before)

    def test_no_batch(self) -> None:
        """An entry that contains no batch, or one with impossible numbers, changes nothing."""
        entries = [b"\xc1 nonsense"]
        for name in ((0, 1, 1), (1, 0, 1), (1, 1, 0), (2**63, 1, 1), (1, -1, 1), (1, 1, 2**64 - 1)):
            entries.append(encode(Proposal(*name, 0, [Put(A, b"1")])))
        for data in entries:
            applied = self.machine.apply(self.state, 9, data)
            self.assertEqual((applied.proposer, applied.results, applied.events), (0, None, []))
        self.assertEqual(list(self.state.iterate(b"")), [])

    def test_other_tokens(self) -> None:
        """A batch that was checked against other tokens has no effect, now or later."""
        self.apply(Put(AUTH, b"tokens"))
        self.assertTrue(self.apply(Put(AUTH, b"other tokens")).auth_changed)
        for outdated in (0, 2, 4):
            self.sequence += 1
            data = encode(Proposal(1, 1, self.sequence, 1, [Put(A, b"1")], tokens=outdated))
            applied = self.machine.apply(self.state, self.sequence, data)
            self.assertEqual((applied.results, applied.events), ([], []))
            self.assertIsNone(self.machine.apply(self.state, self.sequence, data).results)
        self.assertIsNone(self.value(A))

    def test_commands_after_a_change_of_tokens(self) -> None:
        """The commands after a change of the tokens in the same batch are not applied."""
        add = Txn((Compare(AUTH, "mod", "=", 0),), (Put(AUTH, b"tokens"),))
        applied = self.apply(Put(A, b"1"), add, Put(A, b"2"))
        self.assertEqual((len(applied.results or ()), applied.auth_changed), (2, True))
        self.assertEqual(self.value(A), b"1")

    def test_skipped_revisions(self) -> None:
        """After a recovery, revisions and lease IDs of the old cluster are not assigned again."""
        self.apply(Put(A, b"1"), Grant(5000))
        self.machine.raise_counters(self.state, 1000)
        self.assertEqual(self.one(Put(A, b"2")).revision, 1003)
        self.assertEqual(self.one(Grant(5000)).id, 1003)


class HistoryTests(SynchronousTestCase):
    def test_round_trip(self) -> None:
        """Changes are stored as bytes."""
        changes = [Change(2, A, b"new", b"", "cas"), Change(3, A, b"", b"new")]
        self.assertEqual(decode(encode_changes(changes)), changes)
        self.assertRaises(ValueError, decode, encode_changes(changes)[:-1])


class DigestTests(KeyspaceTestCase):
    def test_every_byte_counts(self) -> None:
        """Keys, values and their boundaries are parts of the digest."""
        digests = set()
        for key, value in ((b"ka", b"b"), (b"k", b"ab"), (b"kab", b""), (b"kb", b"a")):
            state = MemoryState()
            state.put(key, value)
            digests.add(self.machine.digest(state))
        self.assertEqual(len(digests), 4)


class ReplicaTests(SynchronousTestCase):
    """Every replica survives any entry, and all replicas have the same state."""

    def replicate(self, entries: list[bytes]) -> None:
        replicas = [MemoryState(), MemoryState()]
        for state in replicas:
            for index, data in enumerate(entries, 1):
                StateMachine().apply(state, index, data)
        self.assertEqual(*(list(state.iterate(b"")) for state in replicas))

    @settings(deadline=None, max_examples=examples(100))
    @given(st.lists(st.binary(max_size=60), max_size=5))
    def test_random_bytes(self, entries: list[bytes]) -> None:
        """Random bytes do not raise an exception."""
        self.replicate(entries)

    @slow
    @settings(deadline=None, max_examples=examples(100))
    @given(st.lists(PROPOSALS, max_size=6))
    def test_random_batches(self, proposals: list[Proposal]) -> None:
        """Batches of any content do not raise an exception."""
        self.replicate([encode(proposal) for proposal in proposals])

    @settings(deadline=None, max_examples=examples(150))
    @given(st.lists(COMMANDS, min_size=1, max_size=4), st.data())
    def test_damaged_batches(self, commands: list[Command], data: st.DataObject) -> None:
        """Batches in which some bytes were changed do not raise an exception."""
        damaged = bytearray(encode(Proposal(1, 1, 1, 1, commands)))
        for _ in range(data.draw(st.integers(1, 4))):
            start = data.draw(st.integers(0, len(damaged)))
            end = data.draw(st.integers(start, min(len(damaged), start + 3)))
            damaged[start:end] = data.draw(st.binary(max_size=3))
        self.replicate([bytes(damaged)])
