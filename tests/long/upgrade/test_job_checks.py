"""The checks of timers and schedules notice each kind of fault."""

from collections import defaultdict
from copy import deepcopy
from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from tests.long.upgrade import job_checks
from tests.long.upgrade.job_worker import SCHEDULES
from tests.releases import jobs
from tests.releases.catalog import BY_NAME
from tests.releases.fixture import recorded
from tests.releases.jobs_program import DATA, ONCE, SCHEDULE, STATES, jobs_to_resume
from tests.selection import slow


def ran(job, due, attempt=1, run_id="id", late=0.5):
    data = None if job in SCHEDULES else {"name": job}
    return ("ran", job, due, attempt, run_id, due + late + attempt - 1, data)


def notes(*lines):
    of = defaultdict(list)
    for kind, *fields in lines:
        of[kind].append(fields)
    return [SimpleNamespace(of=of)]


class SharedJobTests(SynchronousTestCase):
    def test_duplicate_missing_and_early_attempts_are_found(self):
        for lines, expected in (
            ([ran("plain/a", 1), ran("retried/a", 1), ran("retried/a", 1, 2)], "^$"),
            ([ran("plain/a", 1), ran("plain/a", 1)], r"attempts \[1, 1\]"),
            ([ran("plain/a", 1), ran("plain/a", 1, 2)], r"attempts \[1, 2\]"),
            ([ran("first", 1), ran("first", 1)], r"attempts \[1, 1\]"),
            ([ran("retried/a", 1)], r"instead of \[1, 2\]"),
            ([ran("first", 5), ran("first", 6)], r"instead of \[1, 2\]"),
            ([ran("retried/a", 1), ran("retried/a", 1, 2, "other")], "changed the ID"),
            ([ran("plain/a", 1, late=-0.1)], "started before"),
            ([(*ran("plain/a", 1)[:-1], None)], "other data"),
        ):
            self.assertRegex("".join(job_checks.wrong_attempts(notes(*lines))), expected)

    def test_lost_and_cancelled_timers_are_found(self):
        schedules = [ran(name, 1) for name in SCHEDULES]
        for lines, expected in (
            ([("set", "moved/a", 9), ("set", "moved/a", 2), ran("moved/a", 2)], "^$"),
            ([("set", "plain/a", 2)], "did not run"),
            ([("set", "cancelled/a", 2), ran("cancelled/a", 2)], "not due"),
            ([("set", "recurring/a", 2), ran("recurring/a", 3)], r"did not run for \[2\]"),
            ([ran("first", 3)], r"did not run for \[2\]"),
        ):
            found = job_checks.wrong_due_times(notes(*schedules, *lines))
            self.assertRegex("".join(found), expected)

    def test_wrong_remaining_timers_are_found(self):
        timers = notes(*(("set", name, 1) for name in ("plain/a", "failing/a", "waiting/a")))
        right = {"failing/a": True, "waiting/a": False}
        self.assertEqual(list(job_checks.wrong_remaining_timers(timers, right)), [])
        wrong = {"plain/a": False, "failing/a": False}
        self.assertEqual(len(list(job_checks.wrong_remaining_timers(timers, wrong))), 3)


@slow
class ResumedJobTests(SynchronousTestCase):
    def setUp(self):
        self.left = recorded(BY_NAME["0.4.1"].cluster_sample)["jobs"]
        stored = self.left["after"]
        self.resumed = {"before": deepcopy(stored), "after": deepcopy(stored), "runs": {}}
        for state in STATES:
            runs = {name: [self.next_run(state, name)] for name in jobs_to_resume(state)}
            self.resumed["runs"][state] = runs
            if ONCE in runs:
                del self.resumed["after"][state]["timers"][ONCE]
        self.assertProblems("^$")

    def next_run(self, state, name):
        if state in ("retrying", "running"):
            return self.left["runs"][state][name][0] | {"attempt": 2, "token": 10**6}
        data = None if name == SCHEDULE else DATA
        return {"id": "new", "due": 10**10, "attempt": 1, "token": 10**6, "data": data}

    def assertProblems(self, expected):
        self.assertRegex("".join(jobs.problems(self.left, self.resumed)), expected)

    def test_a_missing_timer_is_found(self):
        del self.resumed["before"]["waiting"]["timers"]["distant"]
        self.assertProblems("was stored, but")

    def test_a_failed_timer_that_runs_again_is_found(self):
        self.resumed["runs"]["failed"][ONCE] = [self.next_run("failed", ONCE)]
        self.assertProblems("the jobs that ran")

    def test_an_interrupted_run_with_another_id_is_found(self):
        self.resumed["runs"]["running"][ONCE][0]["id"] = "other"
        self.assertProblems("second attempt")

    def test_a_duplicate_run_is_found(self):
        self.resumed["runs"]["waiting"][ONCE] *= 2
        self.assertProblems("ran twice")
