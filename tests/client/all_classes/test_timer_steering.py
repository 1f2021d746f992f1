"""Selecting, cancelling and triggering timers, with each class of the client."""

import threading

from tests.client.all_classes.base import for_all_classes
from tests.support.waiting import WAIT_SECONDS
from uring.client import NO_KEY


@for_all_classes()
class TimerSteeringTests:
    def test_filters_apply_and_a_trigger_during_a_run_adds_a_run(self):
        runs = []
        may_end = threading.Event()
        timers = self.client.timers("steered")
        timers.set("plain", after=0)
        timers.set("backlog", after=0, concurrency_key="7")
        timers.set("renewal", after=3600, concurrency_key="7")
        self.assertEqual([each.name for each in timers.list(concurrency_key=NO_KEY)], ["plain"])
        self.assertEqual(timers.cancel_many(concurrency_key="7", state="due"), 1)
        timers.start(self.flavour.work(lambda run: (runs.append(run), may_end.wait(WAIT_SECONDS))))
        self.wait_until(lambda: runs)
        self.relay.loses_answer = True
        self.assertTrue(timers.trigger("plain"))
        may_end.set()
        self.wait_until(lambda: not timers.list(state="due"))
        self.assertEqual([each.timer for each in runs], ["plain", "plain"])
        self.assertEqual(timers.cancel_many(""), 1)
