"""Where the failure of a job is logged."""

import logging
from contextlib import contextmanager

from twisted.trial.unittest import SynchronousTestCase

from uring.client.sync import Client
from uring.testing.node import fresh_node


class FailureLogTests(SynchronousTestCase):
    def test_failure_is_logged_once_and_inside_the_hooks(self):
        node = self.enterContext(fresh_node())
        client = self.enterContext(Client())
        events = []
        handler = logging.Handler(logging.ERROR)
        handler.emit = lambda record: events.append(f"logged {record.uring_attempt}")
        logging.getLogger("uring").addHandler(handler)
        self.addCleanup(logging.getLogger("uring").removeHandler, handler)

        @client.around_jobs
        @contextmanager
        def hook(run):
            try:
                yield
            finally:
                events.append("closed")

        def job(run):
            if run.attempt == 1:
                raise OSError("the warehouse is down")

        client.schedule("export", every=360 * 86400, retries=1, backoff=(0, 0)).start(job)
        node.advance(days=360)
        self.assertEqual(events, ["logged 1", "closed", "closed"])
