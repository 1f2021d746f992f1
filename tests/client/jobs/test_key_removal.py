"""Removing the concurrency keys leaves the timers as workers before 0.6 expect them."""

from msgspec.structs import replace

from tests.client.jobs.timer_support import KEYS, KeyedTestCase
from tests.selection import slow
from uring.client import delete_op, put_op
from uring.client.jobs.store import as_operations
from uring.client.jobs.timers.editing.key_removal import remove_keys
from uring.core.recipes.timers import Record


class KeyRemovalTests(KeyedTestCase):
    def remove_keys(self):
        return self.done(remove_keys(self.timers._context, KEYS))

    def keyed(self):
        return [key for key in self.stored() if "/keyed" in key]

    @slow
    def test_timers_keep_everything_but_their_key(self):
        self.fill("x", 150, after=60)
        self.set("plain", after=60)
        before = [(it.name, it.due) for it in self.done(self.timers.list())]
        self.assertEqual([self.remove_keys(), self.remove_keys()], [150, 0])
        self.assertEqual([(it.name, it.due) for it in self.done(self.timers.list())], before)
        self.assertEqual((self.keyed(), len(self.keys(KEYS.due))), ([], 151))

    @slow
    def test_each_timer_runs_once_if_workers_are_running(self):
        self.fill("x", 200)
        self.set("recurring", every=100, concurrency_key="y")
        self.worker(0.5, per_key=2)
        self.worker(0.5, per_key=2)
        self.clock.run_for(1.2)
        self.remove_keys()
        self.clock.run_for(30)
        self.assertEqual(sorted(self.names()), [f"x/{number:04}" for number in range(200)])
        self.assertEqual(self.keyed(), [])

    def test_running_timer_returns_without_its_key(self):
        self.set("a", every=10, concurrency_key="x")
        self.worker(5, per_key=1)
        self.clock.run_for(12)
        self.assertEqual(self.remove_keys(), 1)
        self.clock.run_for(5)
        self.assertEqual((self.keyed(), len(self.keys(KEYS.due))), ([], 1))

    def test_entries_that_an_older_process_has_left_are_deleted(self):
        self.fill("x", 3, after=60)
        client = self.admin.client
        record = Record.decode(self.done(client.get(KEYS.timer + "x/0000")))
        changes = KEYS.changes("x/0000", None, replace(record, concurrency_key=None))
        others = [delete_op(KEYS.timer + "x/0001"), put_op(KEYS.timer + "x/0002", "unreadable")]
        self.done(client.txn(then=[*as_operations(changes), *others]))
        self.remove_keys()
        self.assertEqual([key[-6:] for key in self.keyed()], ["x/0002"] * 2)
        self.assertEqual(len(self.keys(KEYS.due)), 1)
