"""Cursors make the pages of a range cheaper, and change no answer."""

from random import Random

from msgspec.structs import replace

from tests.core.keyspace.base import KeyspaceTestCase
from tests.selection import slow
from uring.core.keyspace import paging
from uring.core.keyspace.commands import Compact, DeleteRange, Put, Range
from uring.core.keyspace.paging import Cursors
from uring.core.keyspace.queries import answer, answer_within
from uring.core.keyspace.work_budget import Budget

FIRST = Range(b"ka", b"kb", limit=5, count_all=True)


class CursorTests(KeyspaceTestCase):
    def setUp(self):
        super().setUp()
        self.cursors = Cursors()
        self.patch(paging, "KEPT_COUNT_MIN", 10)
        for number in range(100):
            self.one(Put(b"ka%03d" % number, b""))

    def test_work_of_a_page(self):
        """Only the first page visits all keys, or all later changes."""
        for revision in (0, 51):
            query, names = (
                replace(FIRST, revision=revision, end=b"ka050" if revision else b"kb"),
                [],
            )
            (page,) = answer(self.state, [query], self.cursors)
            while page.more:
                names += [item.name for item in page.items]
                self.one(Put(b"kz", b""))
                query = replace(query, key=names[-1] + b"\0")
                (page,) = answer_within(
                    self.state, [query], Budget(10, 10**6), cursors=self.cursors
                )
                self.assertEqual(page.count, (50 if revision else 100) - len(names))

    def test_first_page_of_a_repeated_listing_visits_only_the_changes(self):
        answer(self.state, [FIRST], self.cursors)
        self.one(Put(b"ka new", b""))
        (page,) = answer_within(self.state, [FIRST], Budget(10, 10**6), cursors=self.cursors)
        self.assertEqual(page.count, 101)

    def test_later_counts_visit_only_the_changes_and_the_added_range(self):
        def counts(end):
            return [Range(b"ka", each, count_only=True) for each in (b"ka%03d" % end, b"kb")]

        answer(self.state, counts(50), self.cursors)
        for step in range(1, 20):
            self.one(DeleteRange(b"ka%03d" % step))
            found = answer_within(
                self.state, counts(50 + 2 * step), Budget(10, 10**6), cursors=self.cursors
            )
            self.assertEqual([each.count for each in found], [50 + step, 100 - step])

    @slow
    def test_counts_stay_exact_while_keys_change(self):
        random = Random(1)
        for _ in range(500):
            name = b"ka%03d" % random.randrange(120)
            self.one(
                random.choice((Put(name, name), DeleteRange(name), DeleteRange(name, name + b"1")))
            )
            if random.random() < 0.05:
                self.one(Compact(self.machine.revision(self.state)))
            end = random.choice((b"k", b"kb", b"ka%03d" % random.randrange(120)))
            query = random.choice((FIRST, Range(b"ka", end, count_only=True)))
            self.assertEqual(answer(self.state, [query], self.cursors), [self.query(query)])

    @slow
    def test_same_answers(self):
        """Clients read pages while keys change, some at the revision of their first page."""
        random, queries = Random(1), [FIRST] * 4
        for _ in range(1500):
            name = b"ka%03d" % random.randrange(120)
            self.one(random.choice((Put(name, name), Put(name, b""), DeleteRange(name))))
            if random.random() < 0.01:
                self.one(Compact(self.machine.revision(self.state)))
            client = random.randrange(len(queries))
            query = queries[client]
            (page,) = answer(self.state, [query], self.cursors)
            self.assertEqual(page, self.query(query))
            queries[client] = FIRST
            if getattr(page, "more", False):
                revision = page.revision if client % 2 else 0
                queries[client] = replace(query, key=page.items[-1].name + b"\0", revision=revision)
