"""Timers and assignments with a ``data_type``."""

from contextlib import contextmanager

from tests.client.all_classes.base import for_all_classes
from tests.client.typed_data import Hook
from tests.selection import slow


@for_all_classes()
class TypedDataTests:
    @slow
    def test_job_gets_an_instance_and_untyped_clients_get_json(self):
        timers = self.client.timers("hooks", data_type=Hook)
        self.assertEqual(timers.set("a", after=0, data=Hook(7)).data, Hook(7))
        timers.set_many({"b": {"after": 0, "data": Hook(8)}})
        self.assertEqual(self.client.timers("hooks").get("a").data, {"tenant": 7, "url": ""})
        seen = {}
        timers.start(self.flavour.work(lambda run: seen.update({run.timer: run.data})))
        self.wait_until(lambda: len(seen) == 2)
        self.assertEqual(seen, {"a": Hook(7), "b": Hook(8)})

    def test_data_of_another_type_is_not_stored(self):
        timers = self.client.timers("hooks", data_type=Hook)
        self.assertRaises(TypeError, timers.set, "a", after=0, data={"tenant": 7})
        self.assertRaises(TypeError, timers.set, "a", after=0)
        self.assertRaises(TypeError, timers.set_many, {"a": {"after": 0, "data": Hook("7")}})
        self.assertEqual(timers.list(), [])

    @slow
    def test_stored_data_that_does_not_fit_fails_the_attempt_until_it_is_retried(self):
        self.client.timers("hooks").set("a", after=0, data={"url": "u"})
        timers = self.client.timers("hooks", data_type=Hook)
        self.assertEqual(timers.list()[0].data, {"url": "u"})
        reported = []

        @self.client.around_jobs
        @contextmanager
        def report(run):
            try:
                yield
            except ValueError as error:
                reported.append(error)
                raise

        seen = []
        timers.start(self.flavour.work(lambda run: seen.append(run.data)))
        self.wait_until(lambda: timers.get("a").failed)
        self.assertIn("missing required field `tenant`", timers.get("a").error)
        self.assertEqual((seen, len(reported)), ([], 1))
        self.flushLoggedErrors(ValueError)
        timers.stop()
        self.client.timers("hooks").start(self.flavour.work(lambda run: seen.append(run.data)))
        self.assertEqual(timers.retry_failed(), 1)
        self.wait_until(lambda: seen == [{"url": "u"}])

    def test_local_run_has_the_typed_data(self):
        run = self.client.timers("hooks", data_type=Hook).local_run("a", Hook(7))
        self.assertEqual((run.timer, run.data), ("a", Hook(7)))

    def test_item_that_does_not_fit_is_listed_with_an_error(self):
        items = self.client.assignments("hooks", data_type=Hook)
        items.add("a", Hook(7))
        self.assertRaises(TypeError, items.add, "b", 7)
        self.client.assignments("hooks").add("b", {})
        self.assertEqual(items.get("a").data, Hook(7))
        [failing] = items.list(failing=True)
        self.assertIn("tenant", failing.error)
