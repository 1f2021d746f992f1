"""Keys that end together share their releases, and each record keeps its own condition."""

from types import SimpleNamespace

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from uring.client.routers.releases import BATCH_MAX, GATHER_SECONDS, Releases
from uring.core.recipes.transactions import compare, delete_op
from uring.errors import Unavailable
from uring.utils.runtime.twisted import TwistedRuntime


class ReleaseTests(SynchronousTestCase):
    def setUp(self):
        self.clock = Clock()
        self.sent = []
        self.replies = []
        self.failures = []
        self.membership = SimpleNamespace(
            runtime=TwistedRuntime(self.clock), held=object(), calls=self
        )
        self.releases = Releases(self.membership, self.failures.append)

    async def txn(self, conditions, operations):
        self.sent.append((conditions, operations))
        self.replies.append(Deferred())
        return SimpleNamespace(succeeded=await self.replies[-1])

    def release(self, records):
        lease = self.membership.held
        return [Deferred.fromCoroutine(self.releases.release(it, 7, lease)) for it in records]

    def assert_sent(self, *batches):
        expected = [
            ([compare(it, "revision", 7) for it in batch], [*map(delete_op, batch)])
            for batch in batches
        ]
        self.assertEqual(self.sent, expected)

    def test_the_first_release_is_sent_immediately_and_the_others_in_batches(self):
        first, *others = map(str, range(BATCH_MAX + 2))
        releasing = self.release([first, *others])
        self.assert_sent([first])
        self.clock.advance(GATHER_SECONDS)
        self.assert_sent([first], others[:BATCH_MAX], others[BATCH_MAX:])
        self.assertNoResult(releasing[1])
        self.replies[1].callback(True)
        self.successResultOf(releasing[1])

    def test_a_release_after_its_batch_was_sent_gets_another(self):
        for records in ("ab", "c"):
            self.release(records)
            self.clock.advance(GATHER_SECONDS)
        self.assert_sent("a", "b", "c")

    def test_a_changed_record_does_not_keep_the_others_of_its_batch(self):
        self.release("abc")
        self.clock.advance(GATHER_SECONDS)
        for number in range(3):
            self.replies[number].callback(False)
        self.assert_sent("a", "bc", "b", "c")

    def test_nothing_is_sent_under_a_lease_that_has_ended(self):
        self.release("ab")
        self.membership.held = object()
        self.release("c")
        self.clock.advance(GATHER_SECONDS)
        self.assert_sent("a", "c")

    def test_a_failure_is_reported_and_ends_the_wait_of_its_whole_batch(self):
        releasing = self.release("abc")
        self.clock.advance(GATHER_SECONDS)
        self.replies[1].errback(Unavailable("down"))
        self.assertEqual([self.successResultOf(each) for each in releasing[1:]], [None, None])
        self.assertEqual(len(self.failures), 1)
