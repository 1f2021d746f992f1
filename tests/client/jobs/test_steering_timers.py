"""Pausing a set of timers, cancelling many, and triggering one."""

from twisted.internet.defer import Deferred
from twisted.logger import capturedLogs

from tests.client.jobs.test_timers import KEYS, TimersTestCase
from uring.client import put_op
from uring.client.jobs.timers.pausing import PauseFollower
from uring.client.key_calls import KeyCalls
from uring.core.recipes.timers import WorkerInfo


class PauseTests(TimersTestCase):
    def started(self):
        return sorted(each.name for each in self.starts)

    def test_timers_wait_during_a_pause_and_run_after_it(self):
        self.worker(2)
        self.set("running", after=0)
        self.clock.run_for(1)
        self.done(self.timers.pause())
        self.set("plain", after=0)
        self.set("keyed", after=1, concurrency_key="x")
        self.worker(per_key=1)
        self.clock.run_for(30)
        self.assertEqual(self.started(), ["running"])
        self.assertTrue(self.done(self.timers.is_paused()))
        self.done(self.timers.resume())
        self.clock.run_for(5)
        self.assertEqual((self.started(), self.stored()), (["keyed", "plain", "running"], []))

    def test_worker_that_has_not_seen_the_pause_claims_nothing_and_tries_only_once(self):
        async def hear_nothing(follower):
            await Deferred()

        def note_refusal(follower, pause):
            refusals.append(pause)
            original(follower, pause)

        refusals = []
        original = PauseFollower.note_refusal
        self.patch(PauseFollower, "follow", hear_nothing)
        self.patch(PauseFollower, "note_refusal", note_refusal)
        self.worker()
        self.set("a", after=2)
        self.done(self.timers.pause())
        self.clock.run_for(10)
        self.assertEqual((self.started(), len(refusals)), ([], 1))

    def test_keep_option_does_not_end_a_pause(self):
        self.done(self.timers.pause())
        self.done(self.admin.client.timers("set", keep=60).set("a", after=0))
        self.worker()
        self.clock.run_for(5)
        self.assertEqual(self.started(), [])

    def test_pause_warns_about_a_set_that_nothing_uses(self):
        self.set("a", after=60)
        with capturedLogs() as events:
            self.done(self.timers.pause())
            self.done(self.admin.client.timers("ste").pause())
        self.assertEqual([each["name"] for each in events if "name" in each], ["ste"])

    def test_pause_warns_only_about_older_workers(self):
        self.worker()
        self.clock.run_for(1)
        for value in (WorkerInfo("old:7").encode(), "unreadable"):
            lease = self.done(self.admin.client.grant(60))
            self.done(self.admin.client.txn(then=[put_op(KEYS.worker_key(lease), value, lease)]))
        self.put(KEYS.worker + "note", "a key without a lease is no worker")
        with capturedLogs() as events:
            self.done(self.timers.pause())
        warned = [each["workers"] for each in events if "workers" in each]
        self.assertEqual(warned, ["an unknown process, old:7"])


class CancelManyTests(TimersTestCase):
    def test_only_timers_with_the_prefix_are_cancelled(self):
        self.set_many([f"a/{number}" for number in range(1100)], 3600)
        self.set("ab", after=3600)
        self.assertEqual(self.done(self.timers.cancel_many(prefix="a/")), 1100)
        self.assertEqual(self.done(self.timers.cancel_many(prefix="a/")), 0)
        self.assertEqual({key.rpartition("/")[2] for key in self.stored()}, {"ab"})

    def test_running_timer_of_a_key_is_cancelled_and_leaves_nothing(self):
        self.set("a", every=1, concurrency_key="x")
        self.set("b", after=60, concurrency_key="x")
        self.set("c", after=60, concurrency_key="y")
        self.worker(5, per_key=1)
        self.clock.run_for(2)
        self.assertEqual(self.done(self.timers.cancel_many(concurrency_key="x")), 2)
        self.clock.run_for(70)
        self.assertEqual(([each.name for each in self.starts], self.stored()), (["a", "c"], []))

    def test_timer_that_gets_another_key_during_the_call_is_kept(self):
        async def read_and_replace(*arguments):
            found = await page(*arguments)
            await self.timers.set("a", after=60, concurrency_key="y")
            return found

        self.set("a", after=60, concurrency_key="x")
        self.set("b", after=60, concurrency_key="x")
        page = KeyCalls.page
        patch = self.patch(KeyCalls, "page", read_and_replace)
        count = self.done(self.timers.cancel_many(concurrency_key="x"))
        patch.restore()
        self.assertEqual((count, [each.name for each in self.done(self.timers.list())]), (1, ["a"]))


class TriggerTests(TimersTestCase):
    def test_triggered_timer_runs_now_and_only_once(self):
        self.worker(2)
        self.set("a", after=30)
        self.assertTrue(self.done(self.timers.trigger("a")))
        self.clock.run_for(1)
        self.assertEqual(len(self.starts), 1)
        self.assertTrue(self.done(self.timers.trigger("a")))
        self.clock.run_for(60)
        self.assertEqual(len(self.starts), 1)
        self.assertFalse(self.done(self.timers.trigger("a")))
