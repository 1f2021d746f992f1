"""The checks of the upgrade notice each kind of fault."""

import json
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.long.upgrade import checks, ring_checks

STORED = {"a": ("1", 2), "b": ("2", 3), "late": ("3", 4)}


class CheckTests(SynchronousTestCase):
    def notes(self, name, *lines):
        path = Path(self.mktemp())
        path.write_text("".join(json.dumps(line) + "\n" for line in lines) + '["incomplete')
        return checks.Notes(name, path).read().read()

    def test_lost_writes_are_detected(self):
        lines = [("written", "a", "1", 2), ("written", "b", "2", 9), ("written", "c", "3", 5)]
        found = checks.lost_writes([self.notes("old", *lines)], STORED)
        self.assertEqual([text[0] for text in found], ["b", "c"])

    def test_missed_reordered_and_duplicate_changes_are_detected(self):
        first, second = ("seen", "a", 2), ("seen", "b", 3)
        for lines, expected in (
            ((first, second), "^$"),
            ((second,), "missed 1 changes"),
            ((second, first), "reordered"),
            ((first, first, second), "repeated"),
            ((first, ("snapshot", 2), second), "snapshot"),
        ):
            found = checks.wrong_watches([self.notes("old", *lines)], STORED, end=3)
            self.assertRegex("".join(found), expected)

    def test_lost_locks_are_detected(self):
        found = checks.lost_locks([self.notes("old", ("lost", "expired"))])
        self.assertEqual(list(found), ["old lost a lock: expired"])

    def test_overlapping_owners_and_reused_tokens_are_detected(self):
        old = self.notes("old", ("owned", 0, 5, 1.0, 2.0))
        for token, begin, expected in ((6, 2.1, "^$"), (6, 1.9, "had begun"), (5, 2.1, "token 5")):
            new = self.notes("new", ("owned", 0, token, begin, 3.0))
            self.assertRegex("".join(checks.two_owners([old, new])), expected)

    def test_ring_write_that_the_owner_lacks_is_reported(self):
        notes = [self.notes("old", ("stored", 1, "a"), ("stored", 2, "b"))]
        self.assertEqual(list(ring_checks.lost_writes(notes, {1: {"a"}, 2: {"b", "c"}})), [])
        self.assertEqual(len(list(ring_checks.lost_writes(notes, {1: {"a", "b"}}))), 1)
