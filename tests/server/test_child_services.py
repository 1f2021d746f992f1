"""The order in which an embedded node starts and stops its children."""

from twisted.application.service import Service
from twisted.internet.defer import Deferred, succeed
from twisted.trial.unittest import SynchronousTestCase

from uring.server.child_services import ChildServices


class Child(Service):
    def __init__(self, name, events, start=lambda: None, stop=lambda: None):
        self.name, self.events, self.start, self.stop = name, events, start, stop

    def startService(self):
        self.events.append(f"start {self.name}")
        return self.start()

    def stopService(self):
        self.events.append(f"stop {self.name}")
        return self.stop()


class ChildServiceTests(SynchronousTestCase):
    def setUp(self):
        self.events, self.failures = [], []
        self.readiness = []
        self.children = ChildServices(self.wait_until_ready, self.failed)

    def wait_until_ready(self):
        return self.readiness.pop() if self.readiness else succeed(None)

    def failed(self, reason):
        self.failures.append(reason)
        self.stop()

    def add(self, name, **methods):
        self.children.addService(child := Child(name, self.events, **methods))
        return child

    def stop(self):
        return Deferred.fromCoroutine(self.children.stop())

    def test_they_start_in_turn_once_the_node_serves(self):
        self.readiness.append(ready := Deferred())
        started = Deferred()
        self.add("a", start=lambda: started)
        self.add("b")
        self.children.start()
        self.assertEqual(self.events, [])
        ready.callback(None)
        self.assertEqual(self.events, ["start a"])
        started.callback(None)
        self.assertEqual(self.events, ["start a", "start b"])

    def test_they_stop_in_turn_even_if_one_fails(self):
        stopped = Deferred()
        self.add("a")
        self.add("b", stop=lambda: stopped)
        self.children.start()
        stopping = self.stop()
        self.assertNoResult(stopping)
        self.assertEqual(self.events[2:], ["stop b"])
        stopped.errback(ZeroDivisionError())
        self.successResultOf(stopping)
        self.assertEqual(self.events[2:], ["stop b", "stop a"])
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)

    def test_a_failed_start_stops_those_that_have_begun(self):
        self.add("a")
        self.add("b", start=lambda: 1 / 0)
        self.add("c")
        self.children.start()
        self.assertEqual(self.events, ["start a", "start b", "stop b", "stop a"])
        self.assertIn("b has failed to start: ZeroDivisionError", *self.failures)
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)

    def test_a_stop_cancels_a_start(self):
        self.add("a", start=Deferred)
        self.add("b")
        self.children.start()
        self.successResultOf(self.stop())
        self.assertEqual((self.events, self.failures), (["start a", "stop a"], []))

    def test_nothing_is_called_if_the_node_never_serves(self):
        self.readiness.append(Deferred())
        self.add("a")
        self.children.start()
        self.successResultOf(self.stop())
        self.assertEqual((self.events, self.failures), ([], []))

    def test_a_child_can_come_and_go_while_the_node_runs(self):
        self.children.start()
        child = self.add("a")
        self.assertIs(self.children.getServiceNamed("a"), child)
        self.successResultOf(self.children.removeService(child))
        self.successResultOf(self.stop())
        self.assertEqual(self.events, ["start a", "stop a"])

    def test_they_start_again_with_the_node(self):
        self.add("a")
        for _ in range(2):
            self.children.start()
            self.successResultOf(self.stop())
        self.assertEqual(self.events, ["start a", "stop a"] * 2)
