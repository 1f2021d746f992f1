"""Hooks and log records of jobs, with real threads and event loops."""

import contextlib
import logging
import threading
from contextlib import contextmanager

from tests.client.all_classes.base import for_all_classes
from tests.selection import slow
from uring.client import JobLogFilter


@for_all_classes()
class HookTests:
    def run_timer(self, job, **options):
        timers = self.client.timers("mail", keep=600)
        timers.set("a", after=0)
        timers.start(self.flavour.work(job), **options)
        self.wait_until(lambda: timers.history("a"))
        return timers.history("a")[-1]

    @slow
    def test_hooks_nest_and_cannot_suppress_a_failure(self):
        calls = []

        @self.client.around_jobs
        @contextmanager
        def outer(run):
            calls.append(run.timer)
            yield
            calls.append("outer")

        @self.client.around_jobs
        @contextmanager
        def inner(run):
            with contextlib.suppress(ZeroDivisionError):
                yield
            calls.append("inner")

        self.assertEqual(self.run_timer(lambda run: 1 / 0).outcome, "failed")
        self.assertEqual(calls, ["a", "inner", "outer"])
        self.flushLoggedErrors(ZeroDivisionError)

    @slow
    def test_hook_that_fails_after_the_job_leaves_its_success(self):
        @self.client.around_jobs
        @contextmanager
        def broken(run):
            yield
            raise OSError("the tracer is down")

        self.assertEqual(self.run_timer(lambda run: None).outcome, "succeeded")
        self.flushLoggedErrors(OSError)

    def test_hook_that_fails_before_the_job_fails_the_attempt(self):
        called = threading.Event()
        self.client.around_jobs(lambda run: contextlib.suppress(ZeroDivisionError))
        self.client.around_jobs(lambda run: 1 / 0)
        self.assertEqual(self.run_timer(lambda run: called.set()).outcome, "failed")
        self.assertFalse(called.is_set())
        self.flushLoggedErrors(RuntimeError)

    @slow
    def test_logged_failure_keeps_the_exception_that_led_to_it(self):
        error = OSError("cannot deliver")
        error.__context__ = ConnectionResetError()

        def job(run):
            raise error

        self.assertEqual(self.run_timer(job).outcome, "failed")
        self.flushLoggedErrors(OSError)
        self.assertIsInstance(error.__context__, ConnectionResetError)

    @slow
    def test_log_filter_adds_the_run_to_records_of_the_job(self):
        def record():
            made = logging.makeLogRecord({})
            JobLogFilter().filter(made)
            return made.uring_job, made.uring_timer, made.uring_run_id, made.uring_attempt

        found = []
        self.run_timer(lambda run: found.extend((record(), ("mail", "a", run.id, 1))))
        self.assertEqual((found[0], record()), (found[1], (None,) * 4))
