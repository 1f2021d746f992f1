"""A watch hub on a simulated clock."""

from twisted.trial.unittest import SynchronousTestCase

from tests.support.commands import put
from tests.support.watch_harness import Recorder, Replica


class HubTestCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.replica = Replica()
        self.sink = Recorder()

    def puts(self, first: int, last: int) -> None:
        """Store a key at each of these revisions; the first change ever has revision 2."""
        for number in range(first, last + 1):
            self.replica.do(put(f"k{number}", str(number)))

    def pass_time(self, seconds: float) -> None:
        self.replica.clock.advance(seconds)
        self.replica.hub.sweep()
        self.replica.settle()
