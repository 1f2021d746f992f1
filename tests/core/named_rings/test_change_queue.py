"""Announcements that wait for their turn share one commit."""

from twisted.internet.defer import Deferred

from tests.core.named_rings.fixture import TwoWorkers
from uring.core.named_rings import change_queue
from uring.errors import BadRequest
from uring.request_handlers.rings.named_rings import AnnounceProgress


class BatchTests(TwoWorkers):
    def setUp(self):
        super().setUp()
        self.join("c")
        self.revision = self.state().revision
        self.lock = self.engine.locks["named-ring/users"]
        self.successResultOf(self.lock.acquire())  # as if another change were running

    def announce(self, name, missing=()):
        request = AnnounceProgress(
            ring="users", worker=name, lease=self.leases[name], missing=list(missing), settled=7
        )
        return Deferred.fromCoroutine(request.run(self.engine))

    def finish(self, *requests):
        """Return the workers whose progress is recorded once these requests have succeeded."""

        async def wait():
            for each in requests:
                await each

        self.lock.release()
        self.result(wait())
        return [name for name, each in self.state().processes.items() if each.settled == 7]

    def test_waiting_announcements_need_one_commit(self):
        self.assertEqual(self.finish(*map(self.announce, "abc")), ["a", "b", "c"])
        self.assertEqual(self.state().revision, self.revision + 1)

    def test_a_full_batch_leaves_the_rest_to_the_next_commit(self):
        self.patch(change_queue, "RIDERS_MAX", 1)
        self.assertEqual(self.finish(*map(self.announce, "abc")), ["a", "b", "c"])
        self.assertEqual(self.state().revision, self.revision + 2)

    def test_an_invalid_announcement_fails_alone(self):
        first = self.announce("a")
        invalid = self.announce("b", missing=[(2, 0)])
        self.assertEqual(self.finish(first, self.announce("c")), ["a", "c"])
        self.failureResultOf(invalid, BadRequest)

    def test_the_others_are_committed_if_the_first_is_cancelled(self):
        first, *others = map(self.announce, "abc")
        first.cancel()
        self.failureResultOf(first)
        self.assertEqual(self.finish(*others), ["b", "c"])
