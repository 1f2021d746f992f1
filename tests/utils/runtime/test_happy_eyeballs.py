"""Attempts that race, and the addresses of a name."""

from functools import partial

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from uring.errors import NoLeader, Unauthorized
from uring.utils.runtime.connector import Connector
from uring.utils.runtime.errors import Unreachable
from uring.utils.runtime.happy_eyeballs import DELAY_SECONDS, hedge, race
from uring.utils.runtime.twisted import TwistedRuntime


def pass_time(clock, seconds):
    """Run each timer when it is due; one large step of the clock would be a pause."""
    end = clock.seconds() + seconds + 1e-9
    while (due := min((it.getTime() for it in clock.getDelayedCalls()), default=end)) < end:
        clock.advance(due - clock.seconds())
    clock.advance(end - clock.seconds())


class RaceTests(SynchronousTestCase):
    def setUp(self):
        self.clock, self.begun, self.cancelled, self.discarded = Clock(), [], [], []

    def wait(self, seconds):
        pass_time(self.clock, seconds)

    def attempt(self, name):
        outcome = Deferred(lambda _: self.cancelled.append(name))
        self.begun.append((name, outcome))
        return outcome

    def race(self, names, **options):
        attempts = [partial(self.attempt, name) for name in names]
        running = race(TwistedRuntime(self.clock), attempts, 1.0, **options)
        return Deferred.fromCoroutine(running)

    @property
    def names(self):
        return "".join(name for name, _ in self.begun)

    def test_first_is_not_given_up(self):
        """The next attempt begins after the delay, and a slow first one can still win."""
        racing = self.race("abc")
        self.wait(0.9)
        self.assertEqual(self.names, "a")
        self.wait(0.1)
        self.begun[0][1].callback("slow")
        self.assertEqual((self.successResultOf(racing), self.cancelled), ("slow", ["b"]))
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_pause(self):
        """A pause of this process is no reason for another attempt: the answer may have come."""
        for start in (partial(self.race, "ab"), self.hedge):
            self.setUp()
            start()
            self.clock.advance(5)
            self.wait(0.9)
            self.assertEqual(len(self.begun), 1)
            self.wait(0.1)
            self.assertEqual(len(self.begun), 2)

    def test_failures(self):
        """A failure starts the next attempt at once; the answer of a node is the error of all."""
        racing = self.race("abc")
        for index, error in enumerate((Unreachable("a"), NoLeader("b"), Unreachable("c"))):
            self.begun[index][1].errback(error)
        self.failureResultOf(racing, NoLeader)

    def test_final_error(self):
        """An error that the other attempts would have as well ends the race."""
        racing = self.race("ab")
        self.begun[0][1].errback(Unauthorized("no"))
        self.failureResultOf(racing, Unauthorized)
        self.assertEqual(self.names, "a")

    def test_repeat(self):
        """An attempt that hangs does not keep a failed one from being repeated."""
        racing = self.race("ab", repeat=True)
        self.wait(1)
        self.begun[1][1].errback(NoLeader("not yet"))
        self.wait(1)
        self.begun[2][1].callback("elected")
        self.assertEqual((self.successResultOf(racing), self.names), ("elected", "abb"))

    def test_late_result(self):
        """The result of an attempt that ignores its cancellation is discarded."""
        self.attempt = lambda name: Deferred(lambda outcome: outcome.callback(name))
        racing = self.race("ab", discard=self.discarded.append)
        self.wait(1)
        racing.cancel()
        self.failureResultOf(racing, CancelledError)
        self.assertEqual(self.discarded, ["a", "b"])

    def hedge(self):
        attempt = partial(self.attempt, "a")
        return Deferred.fromCoroutine(hedge(TwistedRuntime(self.clock), attempt, 1.0, id))

    def test_hedge_keeps_the_first(self):
        """A further attempt that fails or hangs does not end the first one."""
        hedging = self.hedge()
        self.wait(1)
        self.begun[1][1].errback(NoLeader("not yet"))
        self.wait(4)
        self.assertEqual((self.names, self.cancelled), ("aaaa", ["a"]))
        self.begun[0][1].callback("slow")
        self.assertEqual((self.successResultOf(hedging), self.cancelled), ("slow", ["a", "a"]))
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_hedge_errors(self):
        """Any error of the first attempt ends all of them, and so does a final one of another."""
        for index, error in enumerate((Unreachable("a"), Unauthorized("no"))):
            self.setUp()
            hedging = self.hedge()
            self.wait(1)
            self.begun[index][1].errback(error)
            self.failureResultOf(hedging, type(error))
            self.assertEqual(self.cancelled, ["a"])


class Addresses(Connector):
    """Only the address of IPv4 answers, and it speaks first."""

    async def _look_up(self, host, port):
        return [(6, "one"), (6, "two"), (4, "three")]

    async def _connect_tcp(self, address, receiver, timeout):
        if address[0] == 6:
            await Deferred()
        receiver.data_received(b"hello")
        return address[1]

    async def _attach(self, sock, receiver):
        raise NotImplementedError


class AddressTests(SynchronousTestCase):
    def test_family_that_hangs(self):
        """The other family comes second, and the receiver gets all that the winner has sent."""
        clock, received = Clock(), []
        self.data_received = received.append
        network = Addresses(TwistedRuntime(clock), None, None)
        connecting = Deferred.fromCoroutine(network.connect("name:1", self, 3.0))
        pass_time(clock, DELAY_SECONDS)
        self.assertEqual((self.successResultOf(connecting), received), ("three", [b"hello"]))
        self.assertEqual(clock.getDelayedCalls(), [])
