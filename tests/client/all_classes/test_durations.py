"""Every duration can be a timedelta."""

import inspect
from datetime import timedelta
from importlib import import_module
from queue import SimpleQueue
from typing import is_typeddict

from twisted.trial.unittest import SynchronousTestCase

from tests.client.all_classes.base import for_all_classes
from tests.compat.surface import CONSTRUCTED, MODULES
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client import LockTimeout

LONG = timedelta(seconds=WAIT_SECONDS)
SHORT = timedelta(milliseconds=10)
NO_DURATIONS = {"amount", "rate", "units", "return"}
NEED_AN_SDK = {"uring.integrations.opentelemetry", "uring.integrations.sentry"}


def annotations(name, value):
    """Yield the owner, name and annotation of each argument that a program can pass."""
    if inspect.isfunction(value) or is_typeddict(value):
        yield from ((name, key, str(kind)) for key, kind in value.__annotations__.items())
    elif inspect.isclass(value):
        for key, method in inspect.getmembers(value, inspect.isfunction):
            if key[0] != "_" or (key == "__init__" and name in CONSTRUCTED):
                yield from annotations(f"{name}.{key}", method)


class SignatureTests(SynchronousTestCase):
    @slow
    def test_whatever_takes_seconds_takes_a_timedelta(self):
        found = {
            (owner, argument): kind
            for module in map(import_module, set(MODULES) - NEED_AN_SDK)
            for name in getattr(module, "__all__", ())
            if name != "client"  # which Django configures on first use
            for owner, argument, kind in annotations(name, getattr(module, name))
            if "float" in kind and argument not in NO_DURATIONS
        }
        self.assertIn(("Client.lock", "wait"), found)
        self.assertEqual([key for key, kind in found.items() if "timedelta" not in kind], [])


@for_all_classes()
class DurationTests:
    @slow
    def test_calls_and_locks_take_timedeltas(self):
        client = self.new_client(timeout=LONG, attempt_timeout=LONG)
        self.assertEqual(client.timeout, WAIT_SECONDS)
        self.assertEqual(client.lease_ttl(client.grant(timedelta(days=1))), 86_400)
        self.assertTrue(client.timeline(LONG))
        with client.lock("a", LONG, wait=LONG) as lock, client.watch("b/") as watch:
            self.assertEqual((lock.ttl, lock.wait), (WAIT_SECONDS, WAIT_SECONDS))
            self.assertFalse(lock.wait_lost(SHORT))
            self.assertIsNone(watch.read(SHORT))
            self.assertRaises(LockTimeout, self.client.lock("a", wait=SHORT).acquire)
        with client.election("e", LONG).campaign("me", LONG), client.group("g", LONG).join("me"):
            pass

    @slow
    def test_workers_take_timedeltas(self):
        started = SimpleQueue()

        def work(held):
            started.put(held)
            held.wait_lost(LONG)

        items = self.client.assignments("a", 1, worker="w", ttl=LONG, grace=LONG, silent_for=LONG)
        items.add("x")
        running = self.in_thread(items.run, self.flavour.work(work), LONG)
        started.get(timeout=WAIT_SECONDS)
        items.partitions.drain(SHORT)
        items.stop()
        running.result(WAIT_SECONDS)

    @slow
    def test_jobs_take_timedeltas(self):
        ran = SimpleQueue()
        timers = self.client.timers("t", ttl=LONG)
        timers.set("x", after=SHORT)
        timers.start(self.flavour.work(ran.put), time_limit=LONG)
        self.assertEqual(ran.get(timeout=WAIT_SECONDS).timer, "x")
        schedule = self.client.schedule("s", every=SHORT, ttl=LONG, time_limit=LONG)
        schedule.start(self.flavour.work(ran.put))
        self.assertEqual(ran.get(timeout=WAIT_SECONDS).name, "s")

    def test_a_timedelta_has_the_same_limits_as_seconds(self):
        self.assertRaises(ValueError, self.client.lock, "a", SHORT)
        self.assertRaises(ValueError, self.client.lock, "a", wait=-SHORT)
