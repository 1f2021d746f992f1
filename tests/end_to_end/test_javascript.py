"""The worker for Node.js in examples/javascript, beside a real node."""

import re
import time
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from contrib import ROOT
from tests.selection import slow
from tests.support.nodes import running_nodes
from tests.support.programs import Program, environment, find_node
from tests.support.waiting import wait_until


def counts(worker, verb):
    """Return the last number that the worker has printed for each partition."""
    return dict(re.findall(rf"partition (\d) {verb} at (\d+)", worker.output))


class CountTests(SynchronousTestCase):
    @slow
    def test_graceful_move_continues_from_the_checkpoint(self):
        command = [find_node(), ROOT / "examples/javascript/count.js"]
        directory = Path(self.mktemp()).absolute()
        directory.mkdir(parents=True)
        (node,) = self.enterContext(running_nodes(directory, 1))
        variables = environment(directory, URING_ENDPOINTS=node.address)
        first, second = (Program(command, directory / f"{n}.log", env=variables) for n in "ab")
        with first:
            wait_until(lambda: len(counts(first, "starts")) == 4, "four partitions")
            time.sleep(2)  # it counts seconds, and a checkpoint of 0 would prove nothing
            with second:
                wait_until(lambda: len(counts(second, "starts")) == 2, "two moves")
                self.assertEqual(first.stop(), 0, first.output)
                wait_until(lambda: len(counts(second, "starts")) == 4, "the other two moves")
                self.assertEqual(second.stop(), 0, second.output)
        self.assertEqual(counts(second, "starts"), counts(first, "stops"))
        self.assertNotIn("0", counts(second, "starts").values())
