"""A held lease is reported as lost, exactly once, as soon as it cannot be relied on."""

from tests.client.base import TTL, MemoryClusterTestCase
from uring.client.leases.renewal import HeldLease
from uring.client.witness.program import BY_WITNESS
from uring.core.recipes.known_cluster import REPLACED


class LossTests(MemoryClusterTestCase):
    def setUp(self):
        super().setUp()
        context = self.client._context
        self.losses = []
        self.lease = HeldLease(context.lease_calls(TTL), context.runtime, TTL, self.losses.append)
        self.addCleanup(self.lease.stop)
        self.done(self.lease.begin())

    def test_a_lease_is_lost_when_its_cluster_is_replaced(self):
        self.lease.cluster_replaced()
        self.lease.cluster_replaced()
        self.assertEqual((self.losses, self.lease.seconds_left), ([REPLACED], 0))

    def test_a_lease_that_ran_out_while_the_loop_was_blocked_is_lost_at_the_next_check(self):
        self.lease.check()
        self.assertEqual(self.losses, [])
        self.clock.rightNow += TTL  # without running any timer
        self.lease.check()
        self.lease.check()
        self.assertEqual(self.losses, ["the lease was not renewed for 2.7 s"])

    def test_a_revoked_lease_is_lost_at_its_next_renewal(self):
        self.done(self.client.revoke(self.lease.id))
        self.pass_time(TTL / 2)
        self.assertEqual(self.losses, ["the lease expired or was revoked"])
        self.assertEqual(self.lease.seconds_left, 0)

    def test_a_renewal_that_is_confirmed_too_late_does_not_revive_the_lease(self):
        async def confirm_late(lease):
            self.clock.rightNow += self.lease.seconds_left + 0.01
            return TTL

        self.lease.calls.keep_alive = confirm_late
        self.clock.advance(TTL / 3)
        self.assertEqual(self.lease.seconds_left, 0)
        self.assertEqual(len(self.losses), 1)

    def test_a_renewal_by_the_witness_does_not_revive_a_lease_that_was_given_up(self):
        self.lease.give_up()
        self.lease._times[BY_WITNESS] = self.clock.seconds() + TTL
        self.assertEqual(self.lease.seconds_left, 0)

    def test_a_lease_that_is_stopped_during_a_renewal_is_not_reported_as_lost(self):
        async def stop_meanwhile(lease):
            self.lease.stop()
            return TTL

        self.lease.calls.keep_alive = stop_meanwhile
        self.pass_time(TTL)
        self.assertEqual(self.losses, [])

    def test_a_lease_that_is_discarded_after_the_client_has_closed_sends_nothing(self):
        self.done(self.lease.calls.former.close())
        self.cluster.asked.clear()
        self.lease.discard()
        self.pass_time(1)
        self.assertEqual(self.cluster.asked, [])
