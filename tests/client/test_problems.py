"""Work that makes no progress shows in the log, in health() and in the doctor."""

from twisted.logger import LogLevel, capturedLogs, formatEvent

from tests.client.jobs.fleet import FleetTestCase
from tests.selection import slow
from uring.client.problems import LOG_SECONDS, TTL, Problem
from uring.core.diagnosis.findings import Kind
from uring.core.diagnosis.jobs import check_processes
from uring.core.recipes.problems import PREFIX, ProcessProblems


class ProblemTests(FleetTestCase):
    def setUp(self):
        super().setUp()
        self.worker = self.process()
        self.problem = Problem(self.worker.client._context, "the outbox")

    def findings(self):
        self.clock.run_for(1)
        items = self.done(self.admin.client.page(PREFIX, None, 10)).items
        return list(check_processes(map(ProcessProblems.of, items)))

    def test_problem_is_shown_until_it_is_resolved(self):
        self.problem.report("cannot be relayed:\n  read-only")
        self.assertEqual(
            self.worker.client.health().problems, ["the outbox cannot be relayed: read-only"]
        )
        (finding,) = self.findings()
        self.assertEqual(
            (finding.kind, finding.subject, finding.text),
            (Kind.NO_PROGRESS, "the outbox", "cannot be relayed: read-only"),
        )
        self.problem.report("is locked")
        self.assertEqual([each.text for each in self.findings()], ["is locked"])
        self.problem.resolve()
        self.assertTrue(self.worker.client.health())
        self.assertEqual(self.findings(), [])

    def test_problem_has_its_kind_in_health_and_in_the_cluster(self):
        problem = Problem(self.worker.client._context, "the job", kind="database")
        problem.report("cannot be called")
        self.problem.report("is stuck", kind="outbox")
        kinds = [each.kind for each in self.worker.client.health().problems]
        self.assertEqual(kinds, ["database", "outbox"])
        self.clock.run_for(1)
        (item,) = self.done(self.admin.client.page(PREFIX, None, 10)).items
        self.assertEqual([each.kind for each in ProcessProblems.of(item).reports], kinds)

    def test_problem_that_does_not_fail_health_is_a_notice(self):
        problem = Problem(self.worker.client._context, "it", fails_health=False, kind="divergence")
        problem.report("went back")
        health = self.worker.client.health()
        self.assertEqual((health.ok, health.problems, health.notices), (True, [], ["it went back"]))
        self.assertEqual(health.notices[0].kind, "divergence")
        problem.resolve()
        self.assertEqual(self.worker.client.health().notices, [])

    @slow
    def test_lasting_problem_is_logged_once_a_minute(self):
        with capturedLogs() as events:
            for second in range(round(LOG_SECONDS) + 2):
                self.problem.report(f"has waited for {second} s")
                self.clock.run_for(1)
        errors = [formatEvent(each) for each in events if each["log_level"] == LogLevel.error]
        self.assertEqual(
            errors, ["the outbox has waited for 0 s", "the outbox has waited for 60 s"]
        )

    def test_short_problem_is_ignored_within_its_grace(self):
        problem = Problem(self.worker.client._context, "the outbox", grace=5)
        for _ in range(2):
            problem.report("is locked")
            self.clock.run_for(4)
            problem.report("is locked")
            self.assertTrue(self.worker.client.health())
            problem.resolve()
        problem.report("is locked")
        self.clock.run_for(6)
        problem.report("is locked")
        self.assertFalse(self.worker.client.health())

    def test_problems_of_a_dead_process_expire(self):
        self.problem.report("is locked")
        self.assertEqual(len(self.findings()), 1)
        self.worker.kill(has_witness=False)
        self.clock.run_for(TTL)
        self.assertEqual(self.findings(), [])

    def test_closing_the_client_withdraws_its_problems(self):
        self.problem.report("is locked")
        self.assertEqual(len(self.findings()), 1)
        self.done(self.worker.client.close())
        self.problem.resolve()
        self.assertEqual(self.findings(), [])
