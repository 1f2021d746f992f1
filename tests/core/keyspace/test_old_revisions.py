"""Reads at old revisions skip the history of other keys, and the index changes no answer."""

from random import Random

from msgspec.structs import replace

from tests.core.keyspace.base import KeyspaceTestCase
from tests.support.fake_engine import copy_of
from uring.core.keyspace import history, history_index, keys
from uring.core.keyspace.commands import Compact, DeleteRange, Put, Range
from uring.core.keyspace.paging import Cursors
from uring.core.keyspace.queries import answer, answer_within
from uring.core.keyspace.work_budget import Budget, OverBudget

FEW_RECORDS = Budget(keys=30, size=10**6)


class OldRevisionTests(KeyspaceTestCase):
    def setUp(self):
        super().setUp()
        self.patch(history, "BLOCK_BYTES", 200)
        self.cursors = Cursors()

    def write_history(self):
        """Store three keys, and change two of them amid many changes of other keys."""
        self.apply(*[Put(b"ka/" + name, b"old") for name in (b"changed", b"deleted", b"same")])
        self.revision = self.machine.revision(self.state)
        for number in range(200):
            self.one(Put(b"kb/%d" % number, b""))
            if number == 150:
                self.apply(Put(b"ka/changed", b"new"), DeleteRange(b"ka/deleted"))

    def read_cheaply(self, *bounds):
        query = Range(*bounds, revision=self.revision)
        (found,) = answer_within(self.state, [query], FEW_RECORDS, cursors=self.cursors)
        return [item.value for item in found.items]

    def build_index(self):
        answer(self.state, [Range(b"kz", revision=self.revision)], self.cursors)

    def test_an_existing_key_is_read_from_its_own_versions(self):
        self.write_history()
        self.assertEqual(self.read_cheaply(b"ka/same"), [b"old"])
        self.assertEqual(self.read_cheaply(b"ka/changed"), [b"old"])

    def test_only_the_first_read_passes_through_the_changes_of_other_keys(self):
        self.write_history()
        self.build_index()
        for _ in range(2):
            self.assertEqual(self.read_cheaply(b"ka/deleted"), [b"old"])
            self.assertEqual(self.read_cheaply(b"ka/never"), [])
            self.assertEqual(self.read_cheaply(b"ka/", b"ka0"), [b"old"] * 3)
            self.revision += 7

    def test_a_full_index_keeps_the_newest_blocks(self):
        self.patch(history_index, "INDEX_BYTES", 10_000)
        self.write_history()
        self.build_index()
        self.assertRaises(OverBudget, self.read_cheaply, b"ka/never")
        self.revision += 140
        self.assertEqual(self.read_cheaply(b"ka/deleted"), [b"old"])

    def test_answers_are_those_of_copies_made_at_the_time(self):
        """A thread's view of the state can be older than the index."""
        random, copies = Random(1), {}
        for _ in range(150):
            name = b"ka%d" % random.randrange(12)
            self.one(random.choice((Put(name, random.randbytes(3)), DeleteRange(name))))
            copies[self.machine.revision(self.state)] = copy_of(self.state)
            if random.random() < 0.02:
                floor = random.choice(list(copies))
                self.one(Compact(floor))
                copies = {at: state for at, state in copies.items() if at >= floor}
            for query in (Range(name), Range(name, name + b"1"), Range(b"ka", name)):
                then, now = sorted(random.choices(list(copies), k=2))
                found = answer(copies[now], [replace(query, revision=then)], self.cursors)
                self.assertEqual(found, [keys.read(copies[then], query, then)])
