"""``send_later`` and ``cancel_later`` outside Django, with a broker in memory."""

import logging
import os
import uuid
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from http import HTTPStatus
from pathlib import Path
from threading import Event
from unittest import mock

from celery import Celery, _state, chain, chord, current_app, group
from celery.backends.cache import CacheBackend
from celery.canvas import Signature
from kombu import pools
from kombu.exceptions import OperationalError

from tests.integrations.celery.support import BeatTestCase
from tests.selection import slow
from uring.cli.commands.token import PRESETS
from uring.client.sync import Client, Timers
from uring.errors import Forbidden
from uring.integrations.celery import cancel_later, delayed_sender, send_later


class DelayedTests(BeatTestCase):
    def setUp(self):
        super().setUp()
        self.queue = uuid.uuid4().hex  # the broker is shared by all tests
        self.app = Celery(
            "shop", broker="memory://", backend="cache+memory://", set_as_current=False, fixups=()
        )
        self.app.conf.task_default_queue = self.queue
        self.timers = self.client.timers("celery.shop.delayed-tasks")

        @self.app.task(name="remind", shared=False)
        def remind(order, **details):
            pass

        self.remind = remind
        self.patch(logging.getLogger("uring.client"), "disabled", True)

    def messages(self, queue=None):
        """Return what the broker has when all tasks that are due have been sent."""
        self.until(lambda: all(it.due > datetime.now(UTC) for it in self.timers.list()))
        with self.app.connection() as connection:
            waiting = connection.SimpleQueue(queue or self.queue)
            return [waiting.get_nowait() for _ in range(waiting.qsize())]

    @slow
    def test_task_is_sent_with_its_id_arguments_and_options(self):
        details = {
            "at": datetime.now(UTC),
            "sum": Decimal("1.10"),
            "key": uuid.uuid4(),
            "b": b"\xff",
        }
        queue = f"{self.queue}-mail"
        signature = self.remind.s(17, **details).set(queue=queue, priority=3, headers={"a": "b"})
        task_id = send_later(signature, name="order/17", after=0)
        self.start(self.app)
        (message,) = self.messages(queue)
        self.assertEqual(message.payload[:2], [[17], details])
        self.assertEqual((message.headers["id"], message.headers["a"]), (task_id, "b"))
        self.assertEqual(message.properties["priority"], 3)

    @slow
    def test_signature_that_is_used_twice_gives_two_ids(self):
        signature = self.remind.s(17)
        self.assertNotEqual(*(send_later(signature, name=name, after=60) for name in "ab"))

    @slow
    def test_only_due_tasks_that_were_not_cancelled_or_replaced_are_sent(self):
        for name in ("cancelled", "replaced", "kept"):
            task_id = send_later(self.remind.s(name), name=name, after=0)
        send_later(self.remind.s("later"), name="later", at=datetime.now(UTC) + timedelta(hours=1))
        send_later(self.remind.s("new"), name="replaced", after=0)
        self.assertEqual(send_later(self.remind.s(0), name="kept", after=0, replace=False), task_id)
        self.assertEqual([cancel_later(self.app, "cancelled") for _ in range(2)], [True, False])
        self.start(self.app)
        self.assertEqual(sorted(it.payload[0][0] for it in self.messages()), ["kept", "new"])

    @slow
    def test_failed_send_is_retried_with_the_same_id(self):
        ids = []

        def send_task(*arguments, task_id, **options):
            ids.append(task_id)
            if len(ids) < 4:
                raise OperationalError("the broker is down")

        self.patch(delayed_sender, "BACKOFF_SECONDS", (0, 0))
        self.app.send_task = send_task
        task_id = send_later(self.remind.s(17), name="a", after=0)
        self.start(self.app)
        self.until(lambda: not self.timers.list())
        self.assertEqual(ids, [task_id] * 4)

    @slow
    def test_send_that_outlasts_the_ttl_is_reported_and_not_duplicated(self):
        self.patch(delayed_sender, "BACKOFF_SECONDS", (0, 60))
        self.patch(delayed_sender, "STALLED_SECONDS", 0.01)
        self.app.conf.uring_ttl = 1
        accepts = Event()
        self.addCleanup(accepts.set)
        self.app.send_task = mock.Mock(side_effect=lambda *_, **__: accepts.wait())
        send_later(self.remind.s(17), name="a", after=0)
        health = self.start(self.app)._configuration.client.health
        self.until(lambda: "the broker does not respond" in " ".join(health().problems))
        send_later(self.remind.s(18), name="b", after=0)
        self.until(lambda: self.app.send_task.call_count > 1)
        accepts.set()
        self.until(lambda: not self.timers.list())
        self.assertEqual([it.args[1][0] for it in self.app.send_task.call_args_list], [17, 18])

    @slow
    def test_tasks_of_a_canvas_keep_their_ids_when_it_is_sent_again(self):
        first, second = self.remind.si(1), self.remind.si(2)
        canvases = [(first | second, 1), (group(first, second), 2), (chord([first], second), 1)]
        self.start(self.app)
        for canvas, count in canvases:
            send_later(canvas, name="a", after=3600)
            data, sent = self.timers.get("a").data, []
            for _ in range(2):
                self.timers.set("a", after=0, data=data)
                sent.append([it.headers["id"] for it in self.messages()])
            self.assertEqual((sent[0], len(sent[0])), (sent[1], count))

    @slow
    def test_outage_of_the_broker_is_reported_until_a_task_is_sent(self):
        self.patch(delayed_sender, "BACKOFF_SECONDS", (0.01, 60))
        self.app.send_task = mock.Mock(side_effect=OperationalError("the broker is down"))
        send_later(self.remind.s(17), name="a", after=0)
        health = self.start(self.app)._configuration.client.health
        self.until(lambda: "the broker is down" in " ".join(health().problems))
        del self.app.send_task
        self.until(health)

    @slow
    def test_failure_of_the_result_backend_is_retried(self):
        self.patch(delayed_sender, "BACKOFF_SECONDS", (0, 0))
        send_later(chord([self.remind.s(1)], self.remind.s()), name="a", after=0)
        with mock.patch.object(CacheBackend, "set", side_effect=RuntimeError("read-only")):
            self.start(self.app)
            self.until(lambda: self.timers.get("a").attempts > 1)
        self.assertEqual(len(self.messages()), 1)

    @slow
    def test_tasks_that_get_the_previous_result_are_accepted(self):
        first = self.remind.s(17)
        for canvas in (first | self.remind.s(), chord([first], self.remind.s())):
            send_later(canvas, name="a", after=60)
        send_later(first | group(self.remind.s(), self.remind.s()), name="a", after=60)

    @slow
    def test_refused_task_fails_for_good_at_its_first_attempt(self):
        self.app.conf.task_create_missing_queues = False
        good = self.remind.s(17)
        refused = {
            "queue": good.clone().set(queue="mial"),
            "expires": good.clone().set(expires="soon"),
            "countdown": good.clone().set(countdown="soon"),
            "serializer": good.clone().set(serializer="unknown"),
            "compression": good.clone().set(compression="unknown"),
        }
        for name, each in refused.items():
            send_later(each, name=name, after=0)
        self.timers.set("unreadable", after=0, data=17)
        self.start(self.app)
        self.until(lambda: all(each.failed for each in self.timers.list()))
        self.assertEqual([each.attempts for each in self.timers.list()], [1] * 6)

    @slow
    def test_group_that_a_deployment_has_made_invalid_sends_no_member(self):
        self.remind.typing = False
        send_later(group(self.remind.s(17), self.remind.s()), name="a", after=0)
        self.remind.typing = True
        self.app.send_task = mock.Mock()
        self.start(self.app)
        self.until(lambda: self.timers.get("a").failed)
        self.app.send_task.assert_not_called()

    @slow
    def test_each_canvas_is_sent_with_one_producer(self):
        self.app.conf.broker_url = f"memory://{self.queue}"  # each URL has a pool of its own
        self.addCleanup(pools.set_limit, pools.get_limit())
        self.app.conf.broker_pool_limit = 1
        chain = self.remind.si(1) | self.remind.si(2)
        canvases = [chain, group(chain, chain), chord([chain, chain], self.remind.s())]
        for number, canvas in enumerate(canvases):
            send_later(canvas, name=str(number), after=0)
        self.start(self.app)
        self.assertEqual(len(self.messages()), 5)

    @slow
    def test_current_app_stands_for_the_application(self):
        self.addCleanup(_state._set_current_app, _state._tls.current_app)
        self.app.set_current()
        send_later(Signature("remind", args=[17]), name="a", after=60)
        self.assertIsNotNone(self.timers.get("a"))
        self.assertTrue(cancel_later(current_app, "a"))

    @slow
    def test_unless_waiting_keeps_a_waiting_task_and_replaces_a_failed_one(self):
        def request(name):
            return send_later(self.remind.s(2), name=name, after=60, replace="unless_waiting")

        waiting = send_later(self.remind.s(1), name="waiting", after=60)
        failed = send_later(self.remind.s(1).set(serializer="unknown"), name="failed", after=0)
        self.start(self.app)
        self.until(lambda: self.timers.get("failed").failed)
        self.assertEqual(request("waiting"), waiting)
        self.assertEqual(request("failed"), self.timers.get("failed").data["id"])
        self.assertNotEqual(self.timers.get("failed").data["id"], failed)

    def test_arguments_that_json_changes_are_refused_with_another_serializer(self):
        def assert_refused(signature):
            error = self.assertRaises(TypeError, send_later, signature, name="refused", after=60)
            self.assertIn("other types", str(error))

        changed = self.remind.s({1: (2, 3)})
        send_later(changed, name="a", after=60)
        assert_refused(changed.clone().set(serializer="pickle"))
        self.remind.serializer = "pickle"
        assert_refused(self.remind.s(17) | changed)
        assert_refused(self.remind.s(17).set(link=changed))
        assert_refused(self.remind.s(17).on_error(changed))
        assert_refused(self.remind.s(17, status=HTTPStatus.OK))
        send_later(self.remind.s({"a": [2]}, sum=Decimal(1)), name="b", after=60)
        send_later(changed.clone().set(serializer="json"), name="c", after=60)
        self.assertEqual([each.name for each in self.timers.list()], ["a", "b", "c"])

    @slow
    def test_beat_without_access_to_timers_warns_and_sends_its_entries(self):
        self.patch(Timers, "run", mock.Mock(side_effect=Forbidden("no")))
        self.patch(delayed_sender.log, "warning", warning := mock.Mock())
        beat = self.beat({"a": 10})
        self.until(lambda: warning.called)
        self.run_for(10, beat)
        self.assertIn("timers/", warning.call_args.args[0])
        self.assertEqual(self.world.tasks(), [("a", 10)])

    @slow
    def test_tasks_are_sent_once_the_token_file_grants_access_to_timers(self):
        admin = self.client.add_token("admin")["token"]
        self.client = self.enterContext(Client(token=admin))
        self.timers = self.client.timers(self.timers.name)
        file = Path(self.mktemp()).absolute()
        file.write_text(admin)
        self.enterContext(mock.patch.dict(os.environ, URING_TOKEN_FILE=str(file)))
        task_id = send_later(self.remind.s(17), name="a", after=0)
        file.write_text(self.client.add_token("write", prefixes=["schedules/"])["token"])
        self.patch(delayed_sender.log, "warning", warning := mock.Mock())
        self.start(self.app)
        self.until(lambda: warning.called)
        file.write_text(self.client.add_token("write", prefixes=PRESETS["jobs"])["token"])
        self.assertEqual([it.headers["id"] for it in self.messages()], [task_id])

    @slow
    def test_failed_worker_is_restarted_and_warns_only_once(self):
        self.patch(delayed_sender, "RESTART_SECONDS", 0)
        self.patch(delayed_sender.log, "warning", warning := mock.Mock())
        send_later(self.remind.s(17), name="a", after=0)
        with mock.patch.object(Timers, "run", side_effect=Forbidden("no")) as run:
            self.start(self.app)
            self.until(lambda: run.call_count > 1)
        self.assertEqual((len(self.messages()), warning.call_count), (1, 1))

    def canvases(self):
        task = self.remind.si(1)
        pair = group(task, task)
        return [
            task,
            pair,
            task | task,
            task | pair,
            task | pair | task,
            chord(pair, task),
            chord(pair, pair),
            group(task | pair, chord([task | task, task], task | pair)),
        ]

    @slow
    def test_caller_does_not_use_the_result_backend(self):
        with mock.patch.object(CacheBackend, "add_pending_result") as subscribe:
            for canvas in self.canvases():
                send_later(canvas, name="a", after=60)
        subscribe.assert_not_called()

    @slow
    def test_beat_does_not_subscribe_to_results(self):
        for number, canvas in enumerate(self.canvases()):
            send_later(canvas, name=str(number), after=0)
        with mock.patch.object(CacheBackend, "add_pending_result") as subscribe:
            self.start(self.app)
            self.until(lambda: not self.timers.list())
        subscribe.assert_not_called()

    @slow
    def test_shared_backend_still_subscribes_for_other_threads(self):
        self.app.conf.result_backend_thread_safe = True
        send_later(group(self.remind.si(1), self.remind.si(2)), name="a", after=0)
        with mock.patch.object(CacheBackend, "add_pending_result") as subscribe:
            self.start(self.app)
            self.until(lambda: not self.timers.list())
            self.app.AsyncResult("own").then(print)
        subscribe.assert_called_once()

    def test_invalid_calls_store_nothing(self):
        good = self.remind.s(17)
        for kind, text, signature, options in [
            (TypeError, "signature", self.remind, {"after": 1}),
            (TypeError, "order", self.remind.s(), {"after": 1}),
            (TypeError, "order", group(good, self.remind.s()), {"after": 1}),
            (TypeError, "order", chord([good, self.remind.s() | good], good), {"after": 1}),
            (TypeError, "unless_waiting", good, {"after": 1, "replace": "waiting"}),
            (TypeError, "JSON", self.remind.s(object()), {"after": 1}),
            (TypeError, "JSON", self.remind.s(float("nan")), {"after": 1}),
            (ValueError, "empty chain", chain(app=self.app), {"after": 1}),
            (ValueError, "without a body", chord([good]), {"after": 1}),
            (ValueError, "exactly one", good, {}),
            (ValueError, "exactly one", good, {"after": 1, "at": datetime.now(UTC)}),
            (ValueError, "after", good, {"after": -1}),
        ]:
            error = self.assertRaises(kind, send_later, signature, name="a", **options)
            self.assertIn(text, str(error))
        self.assertRaises(TypeError, cancel_later, "a", self.app)
        self.assertEqual(self.timers.list(), [])
