"""Sharing of the reactor thread among clients."""

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from uring.utils.reactor.fair_share import (
    ITERATION_SECONDS,
    SLICE_SECONDS,
    WAITING_SECONDS,
    FairShare,
)


class Busy:
    """A client whose request takes ``seconds``."""

    def __init__(self, test: FairShareTests, name: str, seconds: float) -> None:
        self.test, self.name, self.left = test, name, seconds

    def come(self, is_new: bool = True) -> None:
        turns, clock = self.test.turns, self.test.clock
        if not turns.enter():
            turns.later(self.come, is_new)
            return
        try:
            self.test.served.append(self.name)
            while self.left > 0:
                step = min(self.left, SLICE_SECONDS / 4)
                clock.rightNow += step
                self.left -= step
                if turns.is_over:
                    break
        finally:
            turns.leave()
        if self.left > 0:
            turns.later(lambda: self.come(False), False)


class FairShareTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock, self.served = Clock(), list[str]()
        self.turns = FairShare(self.clock)

    def iterate(self) -> float:
        """Run one iteration of the reactor; return the time that clients used."""
        before = self.clock.seconds()
        # Not by Clock.advance: what is done takes time, so it would do what that calls for, too.
        for call in self.clock.getDelayedCalls():
            func = call.func  # type: ignore[attr-defined]
            call.cancel()
            func()
        return self.clock.seconds() - before

    def test_little_work(self) -> None:
        """A short request is served at once, without a timer."""
        Busy(self, "a", ITERATION_SECONDS / 4).come()
        self.assertEqual(self.served, ["a"])
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_earlier_iterations(self) -> None:
        """Clients had to wait for the next iteration because of the work of earlier ones."""
        for _ in range(5):
            self.served.clear()
            for name in "abc":
                Busy(self, name, ITERATION_SECONDS / 5).come()
            self.assertEqual(self.served, ["a", "b", "c"])
            self.iterate()

    def test_much_work_of_one(self) -> None:
        """A single client can use all the time of an iteration, but not more."""
        client = Busy(self, "a", 3 * ITERATION_SECONDS)
        client.come()
        self.assertAlmostEqual(client.left, 2 * ITERATION_SECONDS)
        while client.left > 0:
            self.assertLess(self.iterate(), ITERATION_SECONDS + SLICE_SECONDS)

    def test_crowd(self) -> None:
        """Many busy clients delay all other work by at most one iteration."""
        crowd = [Busy(self, str(n), 1.0) for n in range(100)]
        for client in crowd:
            client.come()
        self.assertLess(self.clock.seconds(), ITERATION_SECONDS + SLICE_SECONDS)
        for _ in range(100):
            self.assertLess(self.iterate(), WAITING_SECONDS + 2 * SLICE_SECONDS)
        left = [client.left for client in crowd[1:]]
        self.assertLess(max(left) - min(left), 3 * SLICE_SECONDS)

    def test_stream_of_newcomers(self) -> None:
        """A client that needs another slice gets it, although new clients never stop coming."""
        client = Busy(self, "a", ITERATION_SECONDS + 3 * SLICE_SECONDS)
        client.come()
        for _ in range(5):
            for _ in range(30):
                Busy(self, "new", SLICE_SECONDS / 2).come()
            self.iterate()
        self.assertLessEqual(client.left, 0)

    def test_newcomer(self) -> None:
        """A new client does not wait for all busy clients."""
        for n in range(100):
            Busy(self, str(n), 1.0).come()
        while len(set(self.served)) < 100:
            self.iterate()
        Busy(self, "new", SLICE_SECONDS / 4).come()
        for _ in range(2):
            self.iterate()
        self.assertIn("new", self.served)

    def test_work_within_work(self) -> None:
        """Nested work counts for the slice of the same client."""
        self.assertTrue(self.turns.enter())
        self.assertTrue(self.turns.enter())
        self.turns.leave()
        self.clock.rightNow += ITERATION_SECONDS
        self.assertFalse(self.turns.enter())
        self.turns.leave()
        self.assertFalse(self.turns.enter())
        self.clock.advance(0)
        self.assertTrue(self.turns.enter())
