"""The checks of the run find what they look for."""

from twisted.trial.unittest import SynchronousTestCase

from tests.long.etcd_faults import checks

RIGHT = [
    ["lock", "a", "lock", 5, 1.0, 2.0],
    ["lock", "b", "lock", 7, 2.1, 3.0],
    ["run", "a", 10.0],
    ["run", "b", 11.0],
    ["snapshot", "a", 1],
    ["stored", "b", "x", 2],
    ["change", "a", 2, "x"],
    ["stored", "b", "y", 3],
    ["snapshot", "a", 3],
    ["stored", "b", "z", 4],
    ["setting", "a", "y"],
]


class CheckTests(SynchronousTestCase):
    def failing(self, *more):
        return [check for check in checks.ALL if list(check([*RIGHT, *more]))]

    def test_a_correct_history_passes_all_checks(self):
        self.assertEqual(self.failing(), [])

    def test_each_violation_fails_only_its_own_check(self):
        for check, line in (
            (checks.two_owners, ["lock", "a", "lock", 8, 2.9, 3.5]),
            (checks.two_owners, ["lock", "a", "lock", 6, 4.0, 5.0]),
            (checks.skipped_runs, ["run", "a", 13.0]),
            (checks.wrong_writes, ["stored", "b", "x", 9]),
            (checks.wrong_writes, ["refused", "b", "x"]),
            (checks.missed_changes, ["change", "a", 5, "later"]),
            (checks.missed_changes, ["change", "a", 3, "y"]),
            (checks.outdated_settings, ["setting", "a", "x"]),
        ):
            self.assertEqual(self.failing(line), [check], line)
