"""Attempts that neither succeed nor fail: snoozed, blocked, rolled back and skipped ones."""

from twisted.internet.defer import FirstError
from twisted.logger import capturedLogs, formatEvent
from twisted.python.failure import Failure

from tests.client.jobs.timer_support import KEYS, TimersTestCase
from tests.selection import slow
from uring.client import GiveUp, RateLimited, Snooze, problems
from uring.client.jobs import stalls
from uring.client.jobs.backoff import check_backoff
from uring.client.jobs.results import RolledBack
from uring.integrations.sql.preparation import (
    begin_commit,
    begin_preparation,
    end_preparation,
    mark_skipped,
    note_answer,
    note_disconnect,
)


class ScriptedTestCase(TimersTestCase):
    """Runs the timer "a", whose job calls ``self.act``."""

    def start(self, **options):
        self.runs = []
        self.running = self.process()

        async def job(run):
            self.runs.append((run.attempt, round(self.clock.seconds())))
            await self.act(run)

        self.serve(job, **options)

    def serve(self, job, **options):
        self.running.client.timers("set", ttl=2, keep=3600).start(job, **options)
        self.set("a", after=1)

    def outcomes(self):
        return [each.outcome for each in self.done(self.timers.history("a"))][::-1]

    def raise_in_turn(self, *errors):
        waiting = list(errors)

        async def act(run):
            if waiting:
                raise waiting.pop(0)

        self.act = act

    def problems(self):
        return self.running.client.health().problems

    def notices(self):
        return self.running.client.health().notices


class TimerTests(ScriptedTestCase):
    def test_longest_delay_of_a_task_group_applies(self):
        inner = ExceptionGroup("", [Snooze(5), RateLimited("crm", 1)])
        self.raise_in_turn(
            ExceptionGroup("", [Snooze(2), inner]), FirstError(Failure(Snooze(3)), 0)
        )
        self.start()
        self.clock.run_for(12)
        self.assertEqual(self.runs, [(1, 1), (1, 6), (1, 9)])
        self.assertEqual(self.outcomes(), ["succeeded"])

    def test_error_beside_a_snooze_fails_the_attempt(self):
        self.raise_in_turn(ExceptionGroup("", [Snooze(2), OSError()]))
        self.start(retries=1)
        self.clock.run_for(5)
        self.flushLoggedErrors(ExceptionGroup)
        self.assertEqual(self.outcomes(), ["failed", "succeeded"])

    def test_give_up_in_a_task_group_prevents_retries(self):
        self.raise_in_turn(ExceptionGroup("", [OSError(), GiveUp()]))
        self.start(retries=3)
        self.clock.run_for(5)
        self.flushLoggedErrors(ExceptionGroup)
        self.assertEqual(self.outcomes(), ["failed"])

    def test_negative_snooze_runs_again_immediately(self):
        self.raise_in_turn(Snooze(-0.01))
        self.start()
        self.clock.run_for(3)
        self.assertEqual(self.runs, [(1, 1), (1, 1)])

    @slow
    def test_many_snoozes_are_logged(self):
        self.raise_in_turn(*[Snooze(0.01)] * 100)
        self.start()
        with capturedLogs() as events:
            self.clock.run_for(8)
        self.assertEqual(sum("snoozed 100 times" in formatEvent(each) for each in events), 1)

    @slow
    def test_job_that_starves_itself_under_a_rate_limit_is_reported(self):
        async def act(run):
            for _ in range(2):
                await self.running.client.rate_limit("crm", rate=1).acquire(wait=0)

        self.act = act
        self.start()
        self.clock.run_for(15)
        self.assertIn("several calls under the rate limit 'crm'", self.notices()[0])

    @slow
    def test_job_that_cannot_be_called_waits_and_is_reported(self):
        async def act(run):
            if self.clock.seconds() < 30:
                begin_preparation(run)
                raise OSError("connection refused")

        self.act = act
        self.start(max_attempts=1)
        self.clock.run_for(20)
        (problem,) = self.problems()
        self.assertIn("cannot be called: OSError: connection refused", problem)
        self.clock.run_for(17)
        self.assertEqual({attempt for attempt, _ in self.runs}, {1})
        self.assertLess(len(self.runs), 15)
        self.assertEqual((self.outcomes(), self.problems()), (["succeeded"], []))

    def test_time_limit_does_not_count_before_the_job_is_called(self):
        async def act(run):
            if len(self.runs) == 1:
                begin_preparation(run)
                await run._runtime.sleep(100)

        self.act = act
        self.start(time_limit=2)
        self.clock.run_for(6)
        self.assertEqual(self.outcomes(), ["succeeded"])

    def test_time_limit_starts_when_the_job_is_called(self):
        async def act(run):
            begin_preparation(run)
            await run._runtime.sleep(1.5)
            end_preparation(run)
            await run._runtime.sleep(1.5)

        self.act = act
        self.start(time_limit=2)
        self.clock.run_for(6)
        self.assertEqual(self.outcomes(), ["succeeded"])

    def test_commit_that_exceeds_the_time_limit_is_no_failure(self):
        async def act(run):
            begin_commit(run)
            await run._runtime.sleep(100 if run.attempt == 1 else 0)

        self.act = act
        self.start(time_limit=2)
        self.clock.run_for(6)
        self.assertEqual(self.outcomes(), ["interrupted", "succeeded"])

    def test_preparation_that_hangs_is_reported(self):
        async def act(run):
            begin_preparation(run)
            await run._runtime.sleep(15)

        self.act = act
        self.start()
        self.clock.run_for(stalls.SLOW_SECONDS + 2)
        self.assertIn("waiting for its database for 10 s", self.problems()[0])
        self.assertEqual(self.problems()[0].kind, "database")
        self.clock.run_for(6)
        self.assertEqual(self.problems(), [])

    @slow
    def test_silent_preparation_gives_its_run_back_without_using_an_attempt(self):
        async def act(run):
            begin_preparation(run)
            if len(self.runs) == 1:
                await run._runtime.sleep(3600)
            end_preparation(run)

        self.act = act
        self.start(max_attempts=1)
        self.clock.run_for(3 * stalls.SLOW_SECONDS)
        self.assertEqual((len(self.runs), self.outcomes()), (2, ["succeeded"]))

    @slow
    def test_preparation_whose_database_answers_keeps_waiting(self):
        async def act(run):
            begin_preparation(run)
            for _ in range(20):
                await run._runtime.sleep(2)
                note_answer(run)
            end_preparation(run)

        self.act = act
        self.start()
        self.clock.run_for(35)
        self.assertEqual([each.kind for each in self.problems()], ["worker"])
        self.clock.run_for(10)
        self.assertEqual((len(self.runs), self.outcomes()), (1, ["succeeded"]))

    @slow
    def test_third_disconnect_in_a_row_counts_as_a_failure(self):
        script = iter(["disconnect", "disconnect", "deadlock", *["disconnect"] * 3])

        async def act(run):
            if next(script) == "deadlock" or note_disconnect(run):
                raise RolledBack(0.1)
            raise OSError

        self.act = act
        self.start()
        self.clock.run_for(10)
        self.assertEqual(self.outcomes(), ["interrupted"] * 5 + ["failed"])

    @slow
    def test_rollbacks_use_up_no_attempts_and_are_reported(self):
        self.raise_in_turn(*[RolledBack(2) for _ in range(7)])
        self.start(max_attempts=1)
        self.clock.run_for(14)
        self.assertIn("keeps starting again", self.notices()[0])
        self.clock.run_for(problems.LINGER_SECONDS + 2)
        self.assertEqual(self.outcomes(), ["interrupted"] * 7 + ["succeeded"])
        self.assertEqual((self.runs[-1], self.notices()), ((8, 15), []))

    def test_skipped_run_is_not_shown_as_succeeded(self):
        async def act(run):
            mark_skipped(run)

        self.act = act
        self.start()
        self.clock.run_for(3)
        self.assertEqual(self.outcomes(), ["skipped"])


class ScheduleTests(TimerTests):
    """The same for a schedule that runs once."""

    def serve(self, job, **options):
        schedule = self.running.client.schedule("a", cron="1 0 0 * * *", ttl=2, **options)
        schedule.start(job)

    def outcomes(self):
        return [each.outcome for each in self.history("a")]


class SnoozeCountTests(ScriptedTestCase):
    def test_snoozed_timer_counts_its_snoozes_and_is_not_failed(self):
        self.raise_in_turn(OSError(), Snooze(1), Snooze(60))
        self.start(retries=1)
        self.clock.run_for(6)
        timer = self.done(self.timers.get("a"))
        self.assertEqual((timer.snoozes, timer.attempts, timer.error), (2, 1, None))
        self.assertEqual(self.keys(KEYS.failed), [])
        self.assertEqual(self.done(self.timers.retry_failed()), 0)

    def test_backoff_grows_from_zero(self):
        backoff = check_backoff((0, 3600))
        self.assertEqual([int(backoff(failures)) for failures in range(1, 5)], [0, 1, 2, 4])
        self.assertGreater(backoff(20), 3000)
        self.assertEqual(check_backoff((0, 0))(5), 0)
