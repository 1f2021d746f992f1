"""What each end of a transfer refuses."""

from msgspec.structs import replace

from tests.client.named_rings.scenario import SIZE, Peer, Scenario
from tests.selection import slow
from uring.client.named_rings import handoff_receiver
from uring.client.workers.channel import (
    BATCH_MAX,
    STRANGER_BYTES,
    Accepted,
    Challenge,
    Offer,
    Received,
)
from uring.client.workers.errors import StepFailed
from uring.client.workers.port import STRANGERS_MAX
from uring.core.recipes.rings.copies import CopyState

STAYING = 0
MOVING = SIZE - 1


class ReceiverTests(Scenario):
    """The scripted worker "a" owns all vnodes, and half of them are due to move to "b"."""

    def setUp(self):
        super().setUp()
        self.peer = Peer(self, self.a)
        self.peer.join()
        self.start(self.b)
        self.parties = self.peer.parties(self.b)
        self.generation = self.state().vnodes[MOVING].generation

    def greet(self, **fields):
        return self.result(self.peer.greet(self.b, replace(self.parties, **fields)))

    def offer(self, channel, vnode=MOVING, attempt=1):
        return self.peer.offer(channel, {vnode: self.generation}, attempt)

    def test_a_sender_without_the_secret_is_refused(self):
        greeting = self.peer.greet(self.b, self.parties, secret=b"guessed")
        self.assert_fails(StepFailed, "does not know the ring's secret", greeting)

    def test_a_sender_of_another_ring_is_refused(self):
        greeting = self.peer.greet(self.b, self.parties, ring="other")
        self.assert_fails(StepFailed, "leads to another worker", greeting)

    def test_a_transfer_to_a_previous_process_is_refused(self):
        parties = replace(self.parties, receiver_lease=self.parties.receiver_lease + 1)
        self.assert_fails(StepFailed, "lost its lease", self.peer.greet(self.b, parties))

    def test_a_sender_that_has_lost_its_lease_is_refused(self):
        channel = self.greet(sender_lease=self.peer.lease + 1000)
        self.assert_fails(StepFailed, "the sender has lost its lease", self.offer(channel))

    def test_a_stranger_cannot_make_the_worker_buffer_much(self):
        channel = self.result(self.peer.connect(self.b))
        self.result(channel.receive(Challenge))
        self.result(channel.send_piece(0, bytes(STRANGER_BYTES + 1)))
        self.assert_fails(StepFailed, "the connection was closed", channel.next_frame())

    @slow
    def test_the_oldest_of_too_many_strangers_is_disconnected(self):
        channels = [self.result(self.peer.connect(self.b)) for _ in range(STRANGERS_MAX + 1)]
        self.run_for(0.1)
        self.assertEqual([bool(each.error) for each in channels], [True] + [False] * STRANGERS_MAX)

    def test_an_offer_of_unknown_vnodes_is_refused(self):
        for generations in ({-1: 0}, {SIZE: 0}, dict.fromkeys(range(BATCH_MAX + 1), 0)):
            offering = self.peer.offer(self.greet(), generations)
            self.assert_fails(StepFailed, "unknown ones", offering)

    def test_an_offer_of_too_many_vnodes_is_refused(self):
        self.patch(handoff_receiver, "BATCH_MAX", 1)
        offering = self.peer.offer(self.greet(), dict.fromkeys(range(2), self.generation))
        self.assert_fails(StepFailed, "too many vnodes", offering)

    def test_a_worker_without_a_lease_refuses_a_transfer(self):
        self.hold_up_writes(self.b)  # so it cannot join again
        self.revoke_lease(self.b)
        self.until(lambda: self.logged("has stopped serving"))
        self.assert_fails(StepFailed, "lost its lease", self.peer.greet(self.b, self.parties))

    def test_a_message_out_of_turn_is_refused(self):
        channel = self.greet()
        channel.send(Received({}))
        self.assert_fails(StepFailed, "Received instead of Offer", channel.next_frame())
        channel = self.greet()
        self.result(self.offer(channel))
        channel.send(Received({}))
        self.assert_fails(StepFailed, "Received instead of a piece", channel.next_frame())

    def test_a_copy_of_another_generation_is_refused(self):
        refused = self.result(self.peer.offer(self.greet(), {MOVING: self.generation - 1}))
        self.assertEqual(refused, {MOVING: "the vnode has another owner"})

    def test_a_vnode_with_another_target_is_refused(self):
        channel = self.greet()
        refused = self.result(self.offer(channel, STAYING))
        self.assertEqual(refused, {STAYING: "the vnode has another target"})
        self.result(self.peer.send(channel, STAYING, b"7"))
        self.assertEqual(self.b.disk.data[STAYING], ())

    def test_an_older_attempt_does_not_overwrite_a_newer_one(self):
        channel = self.greet()
        self.result(self.offer(channel, attempt=2))
        self.assertEqual(self.result(self.peer.send(channel, MOVING, b"7")), {})
        channel.abort()
        for attempt in (1, 2):
            channel = self.greet()
            refused = self.result(self.offer(channel, attempt=attempt))
            self.assertEqual(refused, {MOVING: "a newer attempt has arrived"})
            channel.abort()
        self.assertEqual(self.b.disk.data[MOVING], (7,))

    def test_a_rival_copy_is_not_overwritten(self):
        self.b.disk.data[MOVING] = (7,)
        stored_state = self.b.worker._resources.stored_state
        self.result(stored_state.save({MOVING: CopyState("held", self.generation)}))
        self.assertIn("rival", self.result(self.offer(self.greet()))[MOVING])
        self.assertEqual(self.b.disk.data[MOVING], (7,))

    def test_a_transfer_ends_with_the_lease_of_its_sender(self):
        channel = self.greet()
        self.result(self.offer(channel))
        self.revoke_lease(self.a)
        self.run_for(0.5)
        self.assertTrue(channel.error)

    @slow
    def test_nothing_is_dropped_for_a_transfer_that_has_ended(self):
        self.run_for(1.0)
        waiting, resume = self.hold_up_writes(self.b)
        self.greet().send(Offer(1, {MOVING: self.generation}, 5.0))
        self.until(lambda: waiting)
        self.b.process.cut_off(60)
        self.until(lambda: self.logged("has stopped serving"))
        resume()
        self.run_for(1.0)
        self.assertEqual(self.logged("drop("), [])


class SenderTests(Scenario):
    """Half of the vnodes of "a" are due to move to the scripted worker "b"."""

    def setUp(self):
        super().setUp()
        self.start_filled(self.a)
        self.peer = Peer(self, self.b)

    def first_offer(self):
        offers = self.peer.listen()
        self.peer.join()
        self.until(lambda: offers)
        return offers[0]

    def test_nothing_is_offered_to_a_process_without_the_secret(self):
        offers = self.peer.listen(secret=b"guessed")
        self.peer.join()
        self.run_for(1.0)
        self.assertEqual(offers, [])
        self.assertTrue(self.logged("is not a worker of this ring"))

    @slow
    def test_a_transfer_ends_with_the_lease_of_its_target(self):
        channel, _ = self.first_offer()
        self.revoke_lease(self.b)
        self.run_for(0.5)
        self.assertTrue(channel.error)

    def test_an_open_block_is_not_blamed_if_the_connection_closes_during_the_drain(self):
        channel, offer = self.first_offer()
        (vnode,) = offer.generations
        self.result(self.a.worker.serving(vnode=vnode).__aenter__())
        channel.send(Accepted({}))
        self.until(lambda: self.a.worker._resources.gates.is_draining(vnode))
        channel.abort()
        self.run_for(0.09)
        self.assertFalse(self.a.worker._membership.reconciler._handoffs._drains.is_postponed(vnode))

    @slow
    def test_a_sender_that_has_lost_its_lease_sends_no_commit(self):
        channel, _ = self.first_offer()
        waiting, resume = self.hold_up_writes(self.a)
        channel.send(Accepted({}))
        channel.send(Received({}))
        self.until(lambda: waiting)
        self.revoke_lease(self.a)
        self.until(lambda: self.logged("has stopped serving"))
        resume()
        self.run_for(0.5)
        self.assertEqual(self.logged("sends commit"), [])
