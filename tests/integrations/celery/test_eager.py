"""``send_later`` with ``task_always_eager``."""

from celery import Celery
from twisted.trial.unittest import SynchronousTestCase

from contrib.cluster import free_ports
from tests.selection import slow
from uring.integrations.celery import cancel_later, send_later
from uring.testing.node import fresh_node


class EagerTests(SynchronousTestCase):
    def setUp(self):
        self.app = Celery("shop", broker="memory://", set_as_current=False, fixups=())
        self.app.conf.task_always_eager = True
        self.app.conf.uring_endpoints = [f"127.0.0.1:{free_ports(1)[0]}"]
        self.calls = []

        @self.app.task(name="remind", shared=False, bind=True)
        def remind(task, order):
            self.calls.append((1 / order, task.request.id))

        self.remind = remind

    def test_task_runs_immediately_without_a_cluster(self):
        task_id = send_later(self.remind.s(1), name="a", after=3600)
        self.assertEqual(self.calls, [(1, task_id)])
        self.assertIs(cancel_later(self.app, "a"), False)

    def test_invalid_delay_runs_nothing(self):
        self.assertRaises(ValueError, send_later, self.remind.s(1), name="a", after=-1)
        self.assertEqual(self.calls, [])

    @slow
    def test_task_runs_when_the_test_node_reaches_its_time(self):
        node = self.enterContext(fresh_node())
        task_id = send_later(self.remind.s(1), name="kept", after=7200)
        send_later(self.remind.s(2), name="cancelled", after=7200)
        node.advance(hours=1)
        self.assertEqual(self.calls, [])
        self.assertTrue(cancel_later(self.app, "cancelled"))
        node.advance(hours=1)
        self.assertEqual(self.calls, [(1, task_id)])

    @slow
    def test_advance_raises_the_error_of_a_task_with_task_eager_propagates(self):
        node = self.enterContext(fresh_node())
        self.app.conf.task_eager_propagates = True
        send_later(self.remind.s(0), name="a", after=60)
        self.assertRaises(ZeroDivisionError, node.advance, 60)
