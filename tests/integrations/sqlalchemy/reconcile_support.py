"""Compares the cluster's timers with those that the application expects."""

from tests.integrations.sqlalchemy.outbox_support import OutboxTestCase
from uring.integrations.sqlalchemy import Reconciliation

LATER = {"after": 3600}


def names(pairs):
    return [name for _, name in pairs]


class ReconcileTestCase(OutboxTestCase):
    def setUp(self):
        super().setUp()
        self.wanted = {}
        self.calls = 0
        self.after_reading = {}
        """Callbacks by call number, which ``expected`` runs after it has read the data."""
        self.timers.expected(self.expected)

    def expected(self, session):
        self.calls += 1
        snapshot = dict(self.wanted)
        self.after_reading.get(self.calls, lambda: None)()
        yield from snapshot.items()

    def assert_agree(self):
        self.assertEqual(self.database.reconcile(), Reconciliation())
        self.assertEqual(self.sql("SELECT name FROM uring_outbox"), [])
