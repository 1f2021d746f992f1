"""The command that raises the revision."""

from tests.core.keyspace.base import KeyspaceTestCase
from tests.support.commands import get, put
from uring.core.auth.permissions import ADMIN, needed
from uring.core.keyspace.commands import Grant, RaiseCounters, Refused
from uring.core.keyspace.successor_revision import REVISION_MAX


class RaiseTests(KeyspaceTestCase):
    def test_raised(self):
        """Later changes and leases are above the numbers, also within the same entry."""
        applied = self.apply(put("a", "1"), RaiseCounters(1000, 50), put("b", "2"), Grant(5000))
        _, raised, stored, lease = applied.results
        self.assertEqual((raised.revision, stored.revision, lease.id), (1000, 1001, 51))
        self.assertEqual((applied.floor, applied.records[-1].last), (1000, 1001))
        self.assertEqual(self.query(get("a")).items[0].mod_revision, 2)

    def test_counters_are_never_lowered(self):
        self.apply(RaiseCounters(1000, 50))
        applied = self.apply(RaiseCounters(7, 7), RaiseCounters(-1, -1), Grant(5000))
        self.assertEqual((applied.results[1].revision, applied.results[2].id), (1000, 51))
        self.assertEqual(applied.events, [])

    def test_raising_counters_needs_valid_values_and_an_admin(self):
        for command in (RaiseCounters(REVISION_MAX + 1, 0), RaiseCounters(0, 2**63)):
            self.assertIsInstance(self.one(command), Refused)
        self.assertEqual(needed(RaiseCounters(5, 5)), ADMIN)
