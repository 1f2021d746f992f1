"""A worker's announcements are cheap for the others, and a late one does no lasting harm."""

from tests.client.named_rings.scenario import Scenario
from tests.selection import slow
from uring.client.named_rings.calls import RingCalls
from uring.core.recipes.rings.copies import CopyState


class AnnouncementTests(Scenario):
    def announce(self, name, **changes):
        """Send an announcement behind the worker's back, as a delayed request does."""
        process = self.state().processes[name]
        fields = {"missing": process.missing, "settled": process.settled} | changes
        calls = RingCalls(self.ring._context, self.ring.name)
        self.result(calls.step("AnnounceProgress", worker=name, lease=process.lease, **fields))
        self.run_for(1.0)

    @slow
    def test_progress_makes_no_other_worker_read_the_ring(self):
        self.start_filled(self.a, self.b)
        self.run_for(1.0)
        before = self.a.worker._resources.follower.state
        self.announce("b", settled=self.state().newest_token + 1)
        self.assertIs(self.a.worker._resources.follower.state, before)

    @slow
    def test_the_ring_settles_again_after_a_late_announcement(self):
        self.start_filled(self.a, self.b)
        self.run_for(1.0)
        self.announce("b", settled=0)
        self.assertTrue(self.state().is_settled)

    @slow
    def test_missing_data_is_reported_again_after_a_late_announcement(self):
        self.start(self.a)
        self.result(self.a.worker._resources.stored_state.save({0: CopyState()}))
        self.revoke_lease(self.a)
        self.until(lambda: self.logged("has missing data"))
        self.run_for(1.0)
        self.announce("a", missing=[])
        self.assertEqual(self.state().missing("a"), [0])

    def test_a_late_announcement_of_missing_data_is_withdrawn(self):
        self.start_filled(self.a)
        self.run_for(1.0)
        self.announce("a", missing=[(0, self.state().vnodes[0].generation)])
        self.assertEqual(self.state().missing("a"), [])
