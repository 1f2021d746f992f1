"""The checks that are applied to the notes of workers."""

from pathlib import Path

from twisted.trial.unittest import TestCase

from tests.long.partitions.journal import Journals, JournalWriter, percentile
from tests.long.partitions.store import Store


class JournalTests(TestCase):
    def setUp(self) -> None:
        self.directory = Path(self.mktemp())
        self.directory.mkdir()
        self.journals = Journals(self.directory)
        self.first = JournalWriter(self.directory, "first")
        self.second = JournalWriter(self.directory, "second")

    def test_change(self) -> None:
        """Owners that follow each other are no violation; the newest one has the partition."""
        self.second.write(7, 20, 2.0, 3.0)
        self.first.write(7, 10, 0.0, 1.0)
        self.journals.read()
        self.first.write(7, 10, 1.5, 2.0)
        self.journals.read()
        self.assertEqual(self.journals.overlaps(), [])
        self.assertEqual(self.journals.owned_by("second"), [7])
        ((number, before, after),) = self.journals.changes()
        self.assertEqual((number, before.begin, before.end, after.begin), (7, 0.0, 2.0, 2.0))

    def test_two_owners(self) -> None:
        """A former owner that works after the next one has begun is a violation."""
        self.first.write(7, 10, 0.0, 1.0)
        self.second.write(7, 20, 2.0, 3.0)
        self.first.write(7, 10, 2.5, 2.6)
        self.journals.read()
        (found,) = self.journals.overlaps()
        self.assertIn("first worked for 0.600 s after second", found)

    def test_fence(self) -> None:
        """The database rejects the jobs of a former owner, and counts them."""
        store = Store(self.directory)
        store.create()
        store.take_over(7, 10)
        store.add(7, 10)
        store.take_over(7, 20)
        store.add(7, 10)
        self.assertEqual(store.late_jobs(accepted=False), 0)
        store.add(7, 20)
        store.add(7, 10)
        self.assertEqual(store.late_jobs(accepted=True), 0)
        self.assertEqual(store.late_jobs(accepted=False), 1)

    def test_percentile_returns_the_nearest_rank(self) -> None:
        values = [float(number) for number in range(1, 201)]
        self.assertEqual(percentile(values, 0.5), 100.0)
        self.assertEqual(percentile(values, 0.99), 198.0)
        self.assertEqual(percentile([3.0], 0.99), 3.0)
