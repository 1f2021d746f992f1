"""Each finding about jobs reaches a metric.  ``tests.server.test_alerts`` checks its alert."""

import ast

from twisted.trial.unittest import SynchronousTestCase

from contrib import SOURCE

JOBS = {"schedules", "timers", "assignments", "partitions"}
ONLY_IN_THE_COMMAND = set()
"""The statements that look at jobs for a finding which no node can compute."""


def statements_that_read_jobs():
    for path in (SOURCE / "uring" / "core" / "diagnosis").glob("*.py"):
        text = path.read_text()
        for node in ast.walk(ast.parse(text)):
            is_job = isinstance(node, ast.Attribute) and node.attr in JOBS
            if is_job and not ast.unparse(node).startswith("AssignmentKeys("):
                yield text.splitlines()[node.lineno - 1].strip()


class CoverageTests(SynchronousTestCase):
    def test_the_doctor_looks_at_jobs_only_through_the_checks_that_the_metrics_run(self):
        statements = set(statements_that_read_jobs()) - ONLY_IN_THE_COMMAND
        self.assertEqual([each.partition("(")[0] for each in statements], ["jobs = check_jobs"])
