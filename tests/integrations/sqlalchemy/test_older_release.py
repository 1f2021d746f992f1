"""The code of 0.5.1 writes and relays rows of the same table."""

from tests.integrations.sqlalchemy.older_release_support import OlderReleaseTestCase
from tests.selection import slow
from tests.support.older_release import older_source


@slow
class OlderReleaseTests(OlderReleaseTestCase):
    def setUp(self):
        super().setUp()
        self.source = older_source()

    def leave_set(self, name, data, replace):
        self.leave_behind(self.timers.set, name, after=60, data=data, replace=replace)

    def test_older_relay_takes_unless_waiting_for_replace_and_keeps_the_other_modes(self):
        names = "request", "merged request", "kept", "cancelled"
        self.commit(self.timers.set_many, {name: {"after": 60, "data": 0} for name in names})
        self.leave_set("request", 1, "unless_waiting")
        self.leave_set("merged request", 1, False)
        self.leave_set("merged request", 2, "unless_waiting")
        self.leave_set("kept", 1, False)
        self.leave_set("kept", 2, False)
        self.leave_behind(self.timers.cancel, "cancelled")
        self.leave_set("cancelled", 1, False)
        self.leave_set("cancelled", 2, False)
        self.in_older_release("database.apply_timer_changes()")
        self.assertEqual([self.stored()[name] for name in names], [1, 2, 0, 1])
        self.commit(self.timers.set, "kept", after=60, data=3)
        self.timers.cancel(None, "request")
        self.assertEqual(self.stored(), {"merged request": 2, "kept": 3, "cancelled": 1})

    def test_older_writer_leaves_no_stale_mode_and_its_rows_are_merged(self):
        self.plain.set_many({name: {"after": 60, "data": 0} for name in ("a", "b", "c")})
        self.leave_set("a", 1, "unless_waiting")
        self.in_older_release(
            "timers.set(session, 'a', after=60, data=2)",
            "timers.set(session, 'b', after=60, data=2)",
            "timers.cancel(session, 'c')",
            "timers.set(session, 'd', after=60, data=2, replace=False)",
        )
        self.leave_set("b", 3, "unless_waiting")
        self.leave_set("c", 3, False)
        self.relay()
        self.assertEqual(self.stored(), {"a": 2, "b": 2, "c": 3, "d": 2})

    def test_older_relay_drops_only_the_concurrency_key(self):
        options = {"every": 60, "missed": "all", "data": 1}
        for replace in (False, "unless_waiting"):
            self.leave_behind(
                self.timers.set, "merged", **options, concurrency_key="a", replace=replace
            )
        self.leave_behind(self.timers.set, "single", **options, concurrency_key="a")
        self.in_older_release("database.apply_timer_changes()")
        found = [(it.name, it.every, it.data, it.concurrency_key) for it in self.timers.list()]
        self.assertEqual(found, [("merged", 60, 1, None), ("single", 60, 1, None)])
        self.assertEqual(len(list(self.client.keys("timers/reminders/due/"))), 2)
