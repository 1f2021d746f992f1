"""The gate at which a fork waits for other threads."""

import threading

from twisted.trial.unittest import SynchronousTestCase

from tests.support.waiting import WAIT_SECONDS
from uring.utils.runtime import fork_gate


class ForkTests(SynchronousTestCase):
    def test_fork_waits_for_a_thread_that_is_inside_the_database(self):
        self.patch(fork_gate, "WAIT_SECONDS", WAIT_SECONDS)
        gate = fork_gate.ForkGate()
        events = []

        def fork():
            gate.close()
            events.append("forked")
            gate.open()

        forking = threading.Thread(target=fork)
        with gate.passage():
            forking.start()
            forking.join(0.1)
            events.append("left")
        forking.join()
        self.assertEqual(events, ["left", "forked"])
