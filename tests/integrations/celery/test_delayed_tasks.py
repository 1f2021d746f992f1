"""``send_later`` and ``cancel_later`` outside Django, with a broker in memory."""

import logging
import uuid
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from unittest import mock

from celery import Celery, chord, group
from kombu.exceptions import OperationalError

from tests.integrations.celery.support import BeatTestCase
from uring.client.sync import Timers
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

    def messages(self, queue=None):
        """Return what the broker has when all tasks that are due have been sent."""
        self.until(lambda: all(it.due > datetime.now(UTC) for it in self.timers.list()))
        with self.app.connection() as connection:
            waiting = connection.SimpleQueue(queue or self.queue)
            return [waiting.get_nowait() for _ in range(waiting.qsize())]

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

    def test_signature_that_is_used_twice_gives_two_ids(self):
        signature = self.remind.s(17)
        self.assertNotEqual(*(send_later(signature, name=name, after=60) for name in "ab"))

    def test_only_due_tasks_that_were_not_cancelled_or_replaced_are_sent(self):
        for name in ("cancelled", "replaced", "kept"):
            task_id = send_later(self.remind.s(name), name=name, after=0)
        send_later(self.remind.s("later"), name="later", at=datetime.now(UTC) + timedelta(hours=1))
        send_later(self.remind.s("new"), name="replaced", after=0)
        self.assertEqual(send_later(self.remind.s(0), name="kept", after=0, replace=False), task_id)
        self.assertEqual([cancel_later(self.app, "cancelled") for _ in range(2)], [True, False])
        self.start(self.app)
        self.assertEqual(sorted(it.payload[0][0] for it in self.messages()), ["kept", "new"])

    def test_failed_send_is_retried_with_the_same_id(self):
        ids = []

        def send_task(*arguments, task_id, **options):
            ids.append(task_id)
            if len(ids) < 4:
                raise OperationalError("the broker is down")

        self.patch(delayed_sender, "BACKOFF_SECONDS", (0, 0))
        self.patch(logging.getLogger("uring.client"), "disabled", True)
        self.app.send_task = send_task
        task_id = send_later(self.remind.s(17), name="a", after=0)
        self.start(self.app)
        self.until(lambda: not self.timers.list())
        self.assertEqual(ids, [task_id] * 4)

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

    def test_beat_without_access_to_timers_warns_and_sends_its_entries(self):
        self.patch(Timers, "run", mock.Mock(side_effect=Forbidden("no")))
        self.patch(delayed_sender.log, "warning", warning := mock.Mock())
        beat = self.beat({"a": 10})
        self.until(lambda: warning.called)
        self.run_for(10, beat)
        self.assertIn("timers/", warning.call_args.args[0])
        self.assertEqual(self.world.tasks(), [("a", 10)])

    def test_invalid_calls_store_nothing(self):
        good = self.remind.s(17)
        for kind, text, signature, options in [
            (TypeError, "signature", self.remind, {"after": 1}),
            (TypeError, "order", self.remind.s(), {"after": 1}),
            (TypeError, "JSON", self.remind.s(object()), {"after": 1}),
            (ValueError, "exactly one", good, {}),
            (ValueError, "exactly one", good, {"after": 1, "at": datetime.now(UTC)}),
            (ValueError, "after", good, {"after": -1}),
        ]:
            error = self.assertRaises(kind, send_later, signature, name="a", **options)
            self.assertIn(text, str(error))
        self.assertRaises(TypeError, cancel_later, "a", self.app)
        self.assertEqual(self.timers.list(), [])
