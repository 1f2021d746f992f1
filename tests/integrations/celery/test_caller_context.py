"""A delayed task gets the headers that extensions add for the caller of ``send_later``."""

import logging
import uuid
from contextvars import ContextVar
from unittest import mock

from celery import Celery, Task, chord, group
from celery.backends.cache import CacheBackend
from celery.signals import after_task_publish, before_task_publish

from tests.integrations.celery.support import BeatTestCase
from tests.selection import slow
from uring.integrations.celery import caller_context, send_later

tenant = ContextVar("tenant", default="public")


class TenantApp(Celery):
    def send_task(self, name, *arguments, headers=None, **options):
        headers = {"tenant": tenant.get(), **(headers or {})}
        return super().send_task(name, *arguments, headers=headers, **options)


class TenantTask(Task):
    """Unlike TenantApp, it overwrites the header, also when beat calls it."""

    def apply_async(self, *arguments, headers=None, **options):
        headers = {**(headers or {}), "tenant": tenant.get()}
        return super().apply_async(*arguments, headers=headers, **options)


def add_tenant(headers, **_):
    headers["tenant"] = tenant.get()


def do_nothing(*_):
    pass


class ContextTests(BeatTestCase):
    def setUp(self):
        super().setUp()
        self.timers = self.client.timers("celery.shop.delayed-tasks")
        self.addCleanup(tenant.set, "public")
        self.patch(logging.getLogger("uring.celery"), "warning", mock.Mock())
        caller_context._warn.cache_clear()

    def task(self, app_class=Celery, base=Task, function=do_nothing):
        self.app = app_class(
            "shop", broker="memory://", backend="cache+memory://", set_as_current=False, fixups=()
        )
        self.app.conf.task_default_queue = uuid.uuid4().hex  # the broker is shared by all tests
        return self.app.task(function, name="remind", base=base, shared=False, typing=False)

    def connect(self, signal, receiver):
        signal.connect(receiver, weak=False)
        self.addCleanup(signal.disconnect, receiver)

    def set_for(self, name, signature):
        tenant.set(name)
        send_later(signature, name=uuid.uuid4().hex, after=0)
        tenant.set("public")

    def sent(self):
        """Start a beat, and return the task and the tenant of each message."""
        with self.app.connection() as connection:
            # Create the queue first.  If two of beat's threads did, one would replace the other's.
            queue = connection.SimpleQueue(self.app.conf.task_default_queue)
            self.start(self.app)
            self.until(lambda: not self.timers.list())
            headers = [queue.get_nowait().headers for _ in range(queue.qsize())]
        return sorted((each["task"], each.get("tenant")) for each in headers)

    def warnings(self):
        return [each.args[2] for each in caller_context.log.warning.call_args_list]

    def assert_each_tenant_is_kept(self, remind):
        for name in "acme", "globex":
            self.set_for(name, remind.s())
        self.assertEqual(self.sent(), [("remind", "acme"), ("remind", "globex")])
        self.assertEqual(self.warnings(), [])

    @slow
    def test_header_from_send_task_is_kept(self):
        self.assert_each_tenant_is_kept(self.task(TenantApp))

    @slow
    def test_header_from_apply_async_is_kept(self):
        self.assert_each_tenant_is_kept(self.task(base=TenantTask))

    def test_header_from_a_signal_is_kept_and_only_beat_publishes(self):
        published = []
        self.connect(before_task_publish, add_tenant)
        self.connect(after_task_publish, lambda **_: published.append(tenant.get()))
        self.assert_each_tenant_is_kept(self.task())
        self.assertEqual(published, ["public"] * 2)

    @slow
    def test_every_message_of_a_canvas_has_the_header(self):
        remind = self.task(base=TenantTask)
        self.connect(before_task_publish, add_tenant)
        self.set_for("chain", remind.s() | remind.s())
        self.set_for("group", group(remind.s(), remind.s() | remind.s()))
        self.set_for("chord", chord([remind.s(), remind.s()], remind.s()))
        self.set_for("joined", group(remind.s(), remind.s()) | remind.s() | remind.s())
        names = ["chain", "chord", "chord", "group", "group", "joined", "joined"]
        self.assertEqual(self.sent(), [("remind", name) for name in names])

    @slow
    def test_task_that_unlocks_a_chord_has_the_header(self):
        remind = self.task(TenantApp)
        self.patch(CacheBackend, "implements_incr", False)
        self.set_for("acme", chord([remind.s(), remind.s()], remind.s()))
        self.assertIn(("celery.chord_unlock", "acme"), self.sent())

    @slow
    def test_explicit_header_wins(self):
        remind = self.task(TenantApp)
        self.set_for("acme", group(remind.s().set(headers={"tenant": "own"}), remind.s()))
        self.set_for("acme", (remind.s() | remind.s()).set(headers={"tenant": "outer"}))
        self.assertEqual([name for _, name in self.sent()], ["acme", "outer", "own"])

    @slow
    def test_task_without_stored_context_is_sent_with_that_of_beat(self):
        remind = self.task(TenantApp)
        self.timers.set("a", after=0, data={"id": "1", "signature": dict(remind.s())})
        self.assertEqual(self.sent(), [("remind", "public")])

    @slow
    def test_override_that_takes_a_lock_is_left_to_beat_with_a_warning(self):
        locks = set()

        class Once(Task):
            def apply_async(self, *arguments, **options):
                if self.name in locks:
                    return None
                locks.add(self.name)
                return super().apply_async(*arguments, **options)

        self.set_for("acme", self.task(TenantApp, Once).s())
        self.assertEqual(self.sent(), [("remind", "acme")])
        self.assertIn("override of apply_async", *self.warnings())

    def test_docstring_that_mentions_headers_causes_no_dry_run(self):
        calls = []

        class Once(Task):
            def apply_async(self, *arguments, **options):
                """Adds no header."""
                calls.append(self.name)
                return super().apply_async(*arguments, **options)

        self.set_for("acme", self.task(base=Once).s())
        self.assertEqual(calls, [])
        self.assertIn("override of apply_async", *self.warnings())

    @slow
    def test_header_that_is_only_named_as_a_keyword_is_kept(self):
        class ByKeyword(Task):
            def apply_async(self, args=None, kwargs=None, task_id=None, **_):
                """Send the task for the current tenant."""
                added = {"tenant": tenant.get()}
                return super().apply_async(args, kwargs, task_id=task_id, headers=added)

        self.assert_each_tenant_is_kept(self.task(base=ByKeyword))

    @slow
    def test_context_in_the_arguments_is_refused_unless_the_caller_passes_it(self):
        class InArguments(Task):
            def apply_async(self, args, kwargs, headers=None, **options):
                return super().apply_async([tenant.get()], kwargs, headers=headers, **options)

        task = self.task(base=InArguments)
        error = self.assertRaises(ValueError, self.set_for, "acme", task.s())
        self.assertIn("changes the arguments", str(error))
        self.assertEqual(self.timers.list(), [])
        self.set_for("acme", task.s("acme"))
        self.assertEqual(len(self.timers.list()), 1)

    @slow
    def test_eager_task_has_the_header(self):
        seen = []

        def note(*_):
            seen.append(remind.request.headers["tenant"])

        remind = self.task(TenantApp, function=note)
        self.app.conf.task_always_eager = True
        self.set_for("acme", remind.s() | remind.s())
        self.node.advance(1)
        self.assertEqual(seen, ["acme", "acme"])
