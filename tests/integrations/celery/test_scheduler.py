"""Several beats, their failures, deployments, and the commands of an operator."""

from threading import Event, Thread

from celery.schedules import BaseSchedule, crontab

from tests.integrations.celery.support import NAME, START, BeatTestCase, refuse
from tests.selection import slow
from uring.integrations.celery import Scheduler


class Broken(BaseSchedule):
    def is_due(self, last_run_at):
        raise ValueError("no calendar")


class SendingTests(BeatTestCase):
    @slow
    def test_three_beats_send_each_task_once(self):
        """Each task is sent once, with an ID of its own, whichever beat comes first."""
        beats = [self.beat({"a": 20, "b": crontab()}) for _ in range(3)]
        for turn in range(6):
            self.run_for(10, *beats[turn % 3 :], *beats)
        self.assertEqual(self.world.tasks(), [("a", 20), ("b", 30), ("a", 40), ("a", 60)])
        self.assertEqual(len({each.id for each in self.world.sent}), 4)

    @slow
    def test_simultaneous_ticks_send_each_task_once(self):
        beats = [self.beat({"a": 20}) for _ in range(3)]
        for _ in range(5):
            self.world.advance(20)
            threads = [Thread(target=each.tick) for each in beats]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
            self.settle(*beats)
        self.assertEqual(self.world.tasks(), [("a", 20 * n) for n in range(1, 6)])

    def test_scheduler_that_never_ticks_does_not_connect(self):
        """A scheduler that never ticks does not connect."""
        for lazy in (True, False):
            beat = Scheduler(self.world.app({"a": {"schedule": 1}}), lazy=lazy)
            self.assertIn("celery/shop/", beat.info)
            beat.close()
        self.assertEqual(list(self.client.keys()), [])

    @slow
    def test_times_missed_without_a_beat_are_merged(self):
        """Times at which no beat ran are merged, and the interval counts from that sending."""
        self.beat({"a": 20}).close()
        self.assertEqual(self.client.all_leases(), [])
        self.world.advance(70)
        self.run_for(30, self.beat({"a": 20}))
        self.assertEqual(self.world.tasks(), [("a", 70), ("a", 90)])

    @slow
    def test_tasks_from_add_periodic_task_are_sent(self):
        app = self.world.app({})
        long = "line\n" * 1000
        app.add_periodic_task(10, app.signature("a", (long, 1)))
        app.add_periodic_task(10, app.signature("b"), name="b/", task_id="fixed")
        self.run_for(10, self.start(app))
        # Celery passes the entries through a set, so their order depends on the hash seed.
        self.assertEqual(sorted(self.world.tasks()), [("a", 10), ("b", 10)])
        self.assertEqual(sorted(self.world.sent)[1].id, "fixed")
        for name in self.listed():
            self.assertEqual(len(self.client.schedule(name).history()), 1)

    @slow
    def test_entry_added_later(self):
        beat = self.beat({})
        beat.add(name="a", task="a", schedule=10)
        self.until(lambda: NAME in self.listed(), beat)
        self.run_for(10, beat)
        self.assertEqual(self.world.tasks(), [("a", 10)])

    @slow
    def test_schedule_that_raises(self):
        self.run_for(20, self.beat({"broken": Broken(), "a": 10}))
        self.assertEqual(self.world.tasks(), [("a", 10), ("a", 20)])


class FailureTests(BeatTestCase):
    def hanging(self, beat, after=60):
        """Let the beat hang after it has sent the next task; return the function that ends this."""
        continues = Event()
        beat.app.after_sending = continues.wait
        self.world.advance(after)
        count = len(self.world.sent)
        ticking = Thread(target=self.until, args=(lambda: self.world.sent[count:], beat))
        ticking.start()
        self.until(lambda: self.world.sent[count:])

        def resume():
            continues.set()
            ticking.join()

        self.addCleanup(resume)
        return resume

    @slow
    def test_failed_send_is_retried_with_the_same_id(self):
        """It is repeated with the same ID, and stands for the times that were missed meanwhile."""
        beat = self.beat({"a": 20})
        beat.app.after_sending = refuse
        self.run_for(70, beat)
        self.assertIn("the broker is down", self.listed()[NAME]["last"]["error"])
        self.assertEqual(len({each.id for each in self.world.sent}), 1)
        failed = self.world.sent.pop()
        self.world.sent.clear()
        del beat.app.after_sending
        self.run_for(30, beat)
        self.assertEqual(self.world.tasks(), [("a", 80), ("a", 100)])
        self.assertEqual([each.id == failed.id for each in self.world.sent], [True, False])

    @slow
    def test_failed_send_is_reported_until_any_beat_has_sent_the_task(self):
        cut_off = self.beat({"a": 60})
        other = self.beat({"a": 60})
        health = cut_off._configuration.client.health
        cut_off.app.after_sending = refuse
        self.run_for(60, cut_off, step=60)
        self.assertIn("the broker is down", " ".join(health().problems))
        self.settle(other)
        self.run_for(1, other, cut_off, step=1)
        self.assertEqual(health().problems, [])

    @slow
    def test_beat_without_a_broker(self):
        cut_off, other = self.beat({"a": 60}), self.beat({"a": 60})
        cut_off.app.after_sending = refuse
        self.run_for(60, cut_off, other, step=60)
        self.run_for(1, cut_off, other, step=1)
        self.assertEqual(self.world.tasks(), [("a", 60), ("a", 61)])
        self.assertIsNone(self.listed()[NAME]["last"]["error"])

    @slow
    def test_another_beat_resends_after_a_lost_lease(self):
        """Another beat repeats the sending at once.  The late record of the first has no effect."""
        first, second = self.beat({"a": 60}), self.beat({"a": 60})
        resume = self.hanging(first)
        self.settle(second)
        self.assertEqual(len(self.world.sent), 1)
        self.client.revoke(self.client.get(f"schedules/live/run/{NAME}", detail=True).lease)
        self.settle(second)
        self.assertEqual(self.world.sent, [self.world.sent[0]] * 2)
        resume()
        self.settle(first)
        history = self.client.schedule(NAME).history()
        self.assertEqual([(it.attempt, bool(it.error)) for it in history], [(2, False), (1, True)])
        self.run_for(60, first, second, step=60)
        self.assertEqual(self.world.tasks()[2:], [("a", 120)])

    @slow
    def test_sending_that_hangs(self):
        first, second = self.beat({"a": 60}), self.beat({"a": 60})
        self.hanging(first)
        self.settle(second)
        self.run_for(15, second, step=5)
        self.assertEqual(self.world.tasks(), [("a", 60), ("a", 70)])
        self.assertEqual(self.world.sent[0].id, self.world.sent[1].id)

    @slow
    def test_beats_that_all_send_slowly_do_not_repeat_a_task_forever(self):
        first = self.beat({"a": 60})
        second = self.beat({"a": 60})
        resume = self.hanging(first)
        self.settle(second)
        self.hanging(second, after=15)
        resume()
        self.settle(first)
        self.run_for(15, first, step=5)
        self.assertEqual(self.world.tasks(), [("a", 60), ("a", 75)])
        self.assertIsNone(self.listed()[NAME]["last"]["error"])

    @slow
    def test_close_during_a_sending(self):
        """The sending is recorded, also if the schedule has changed meanwhile; no copy follows."""
        first, second = self.beat({"a": 60}), self.beat({"a": 60})
        resume = self.hanging(first)
        self.client.schedule(NAME).pause()
        self.client.schedule(NAME).resume()
        closing = Thread(target=first.close)
        closing.start()
        self.until(lambda: first._running is None)
        resume()
        closing.join()
        self.run_for(20, second)
        self.assertEqual(self.world.tasks(), [("a", 60)])

    @slow
    def test_outage_of_the_cluster(self):
        """At the start and later, the due tasks are sent when the cluster is back."""
        with self.node.unreachable():
            beat = Scheduler(self.world.app({"a": {"schedule": 20}}, uring_ttl=1))
            self.addCleanup(beat.close)
            beat.tick()
            self.world.advance(30)
        self.until(lambda: self.world.sent, beat)
        self.settle(beat)
        with self.node.unreachable():
            self.world.advance(50)
            beat.tick()
            self.assertEqual(len(self.world.sent), 1)
        self.until(lambda: self.world.sent[1:], beat)
        self.assertEqual(self.world.tasks(), [("a", 30), ("a", 80)])


@slow
class DeploymentTests(BeatTestCase):
    def test_newest_schedule_applies(self):
        """The newest schedule applies, from the last sending on, and the old one after it."""
        old = self.beat({"a": 20})
        self.run_for(20, old)
        new = self.beat({"a": 50})
        self.run_for(50, old, new)
        self.assertEqual(self.listed()[NAME]["every"], 50)
        new.close()
        self.run_for(20, old)
        self.assertEqual(self.world.tasks(), [("a", 20), ("a", 70), ("a", 90)])

    def test_entry_is_sent_while_any_beat_has_it(self):
        """An entry is sent while any beat has it, and is then removed."""
        old, new = self.beat({"old": 20, "a": 30}), self.beat({"new": 10, "a": 30})
        self.run_for(30, old, new)
        expected = [("a", 30), ("new", 10), ("new", 20), ("new", 30), ("old", 20)]
        self.assertEqual(sorted(self.world.tasks()), expected)
        old.close()
        self.until(lambda: len(self.listed()) == 2)
        self.assertEqual({*self.listed()}, {NAME, "celery/shop/new"})
        self.assertEqual(list(self.client.keys("schedules/history/celery/shop/old")), [])

    def test_restart_of_the_only_new_beat(self):
        """The old beat removes the new entry meanwhile, which loses no due time."""
        self.beat({})
        self.beat({"a": crontab()}).close()
        self.until(lambda: not self.listed())
        self.world.advance(40)
        self.beat({"a": crontab()})
        self.assertEqual(self.world.tasks(), [("a", 40)])

    def test_other_schedules_stay(self):
        self.beat({"a": 10}, main="blog").close()
        self.beat({"a": 10}, uring_prefix="staging/").close()
        self.beat({"a": 10, "b": 10}).close()
        self.beat({"a": 10})
        self.until(lambda: "celery/shop/b" not in self.listed())
        self.assertEqual({*self.listed()}, {"celery/blog/a", "staging/a", NAME})


class OperatorTests(BeatTestCase):
    @slow
    def test_entries_are_listed_as_schedules(self):
        schedule = {"a": 2.5, "b": crontab(0, 3, "mon-fri"), "c": Broken()}
        for _ in range(2):
            self.beat(schedule, timezone="Asia/Tokyo")
        fields = ("cron", "every", "zone", "processes")
        self.assertEqual(
            [[each[field] for field in fields] for each in self.listed().values()],
            [
                [None, 2.5, "Asia/Tokyo", 2],
                ["0 3 * * mon-fri", None, "Asia/Tokyo", 2],
                ["Broken", None, "Asia/Tokyo", 2],
            ],
        )
        three = START.replace(hour=18, second=0).timestamp()
        self.assertEqual(self.listed()["celery/shop/b"]["next"], three)

    @slow
    def test_times_during_a_pause_are_skipped(self):
        """The times during a pause are skipped."""
        beat = self.beat({"a": crontab()})
        self.client.schedule(NAME).pause()
        self.run_for(100, beat)
        self.client.schedule(NAME).resume()
        self.run_for(60, beat)
        self.assertEqual(self.world.tasks(), [("a", 150)])

    @slow
    def test_trigger_sends_an_additional_task(self):
        """It sends an additional task, also during a pause, and does not move the interval."""
        beat, schedule = self.beat({"a": 30}), self.client.schedule(NAME)
        schedule.trigger()
        self.run_for(30, beat)
        schedule.pause()
        schedule.trigger()
        self.run_for(30, beat)
        self.assertEqual(self.world.tasks(), [("a", 10), ("a", 30), ("a", 40)])
        self.assertEqual(len({each.id for each in self.world.sent}), 3)

    @slow
    def test_removed_entry_is_stored_again_by_its_beat(self):
        """A beat that has the entry stores it again, and knows the last sending of another one."""
        first, second = self.beat({"a": 30}), self.beat({"a": 30})
        self.run_for(40, first, second)
        self.client.schedule(NAME).remove()
        self.run_for(20, second, first)
        self.assertEqual(self.world.tasks(), [("a", 30), ("a", 60)])
