"""Concurrency keys, and the limits of handlers."""

from django.db import DEFAULT_DB_ALIAS, connections, transaction
from django.test import TestCase

from tests.integrations.django.project.models import Effect, effects
from tests.integrations.django.project.support import ThreadsTestCase, start
from tests.support.waiting import wait_until
from uring.client.sync import RateLimited
from uring.integrations.django import backlog, client, timers
from uring.integrations.django.registry import registry
from uring.integrations.django.testing import UringMixin, run_job

hooks = timers("hooks")
CRM = client.rate_limit("crm", rate=1, per=3600, burst=3)
"""Created at import time, before any test has a node."""


def deliver(run):
    Effect.objects.create(text=f"{run.timer} {run.concurrency_key}")


def declare(test, **options):
    hooks.handler(atomic=True, **options)(deliver)
    test.addCleanup(registry.jobs.pop)


class AdvanceTests(UringMixin, TestCase):
    def assert_three_runs_use_up_the_limit(self):
        hooks.set("c", after=60, concurrency_key="crm")
        hooks.set_many({"b": {"after": 120, "concurrency_key": "crm"}})
        hooks.set("a", after=180, concurrency_key="crm")
        self.advance(minutes=5)
        runs = [each for each in effects() if each.endswith(" crm")]
        self.assertEqual(runs, ["c crm", "b crm", "a crm"])
        self.assertRaises(RateLimited, CRM.acquire, wait=0)

    def test_limit_from_import_time_uses_the_node_of_the_test(self):
        declare(self, per_key=1, rate_limit=CRM)
        self.assert_three_runs_use_up_the_limit()

    def test_rate_limit_function_sees_the_transaction_of_the_test(self):
        Effect.objects.create(text="crm")
        declare(self, per_key=1, rate_limit=lambda key: CRM if key in effects() else None)
        self.assert_three_runs_use_up_the_limit()

    def test_run_job_passes_the_stored_or_the_given_key(self):
        declare(self)
        hooks.set("a", after=60, concurrency_key="stored")
        self.apply_timer_changes()
        run_job(deliver, "a")
        run_job(deliver, "a", concurrency_key="given")
        run_job(deliver, "b", data=1, concurrency_key="given")
        self.assertEqual(effects(), ["a stored", "a given", "b given"])

    def test_invalid_limits_are_refused_by_the_decorator(self):
        async def coroutine_function(key):
            pass

        self.assertRaisesRegex(ValueError, "per_key", hooks.handler, per_key=0)
        self.assertRaisesRegex(TypeError, "rate_limit", hooks.handler, rate_limit=5)
        self.assertRaisesRegex(TypeError, "async def", hooks.handler, rate_limit=coroutine_function)


class WorkerTests(ThreadsTestCase):
    def test_keys_are_stored_at_the_commit(self):
        with transaction.atomic():
            hooks.set("a", after=60, concurrency_key="first")
            hooks.set("a", after=60, concurrency_key="second")
            hooks.set_many({"b": {"every": 60, "concurrency_key": "tenant/ü"}}, replace=False)
            with self.assertRaisesRegex(TypeError, "'d': concurrency_key"):
                hooks.set_many({"c": {"after": 0}, "d": {"after": 0, "concurrency_key": 7}})
            self.assertIsNone(hooks.get("a"))
        keys = {timer.name: timer.concurrency_key for timer in hooks.list()}
        self.assertEqual((keys, backlog().size), ({"a": "second", "b": "tenant/ü"}, 0))

    def test_rate_limit_function_can_query_and_leaves_no_connection(self):
        used = []

        def quota(key):
            effects()
            used.append(connections[DEFAULT_DB_ALIAS])
            return CRM

        declare(self, rate_limit=quota)
        hooks.set("a", after=0, concurrency_key="crm")
        start(deliver)
        wait_until(lambda: effects() == ["a crm"])
        self.assertIsNone(used[0].connection)
