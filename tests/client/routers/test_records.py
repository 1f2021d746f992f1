"""How a worker removes leftover records, notices deleted ones, and waits after a restore."""

from unittest.mock import patch

from tests.client.routers.scenario import Scenario, Use
from tests.long.sim.routers.plots import Replacement
from uring.client.routers import records
from uring.client.routers.live_key import LiveKey
from uring.client.routers.membership import Membership
from uring.client.routers.stages import Stage
from uring.core.recipes.routers import record_of
from uring.core.recipes.transactions import put_op
from uring.errors import Conflict, OutcomeUnknown, Unavailable

SWEEP_SECONDS = 3


class SweepTests(Scenario):
    def setUp(self):
        super().setUp()
        self.replace(records, "SWEEP_SECONDS", SWEEP_SECONDS)
        self.worker = self.join("a", idle=60)
        self.owners = self.worker.owners

    def lose_reply_to_claim(self, key):
        calls = self.owners._membership.calls
        txn = calls.txn

        async def lose_reply(*arguments):
            calls.txn = txn
            await txn(*arguments)
            raise OutcomeUnknown("no node responded")

        calls.txn = lose_reply
        self.failureResultOf(self.finished(self.owners.claim(key)), Unavailable)
        self.assertIn(key, self.world.view.records)

    def write_record(self, key):
        """Imitate a claim that takes effect long after it was sent."""
        put = put_op(record_of(self.world.router_name, key), "late", self.owners.identity.lease)
        self.result(self.owners._membership.calls.txn([], [put]))

    def test_the_record_of_a_claim_whose_reply_is_lost_is_deleted_soon(self):
        self.lose_reply_to_claim("x")
        self.until(lambda: not self.world.view.records, within=0.5)

    def test_a_leftover_is_deleted_and_a_live_key_stays(self):
        live = self.result(self.owners.claim("live"))
        self.write_record("left")
        self.until(lambda: "left" not in self.world.view.records, within=SWEEP_SECONDS + 0.1)
        self.pass_time(0.1)
        self.assertEqual(list(self.world.view.records), ["live"])
        self.assertEqual(list(self.owners.table.keys), ["live"])
        self.assertTrue(live.is_held)

    def test_a_stopping_worker_deletes_a_leftover_before_it_refuses_the_key(self):
        self.write_record("x")
        self.owners.stop(self.world.now + 1)
        self.assertEqual(self.acquire(self.worker, "x", Use()).code, "busy")
        self.assertEqual(self.world.view.records, {})

    def test_a_key_whose_record_an_operator_has_deleted_is_lost(self):
        use = Use()
        live = self.acquire(self.worker, "x", use)
        self.world.delete_record("x")
        self.until(lambda: not live.is_held, within=SWEEP_SECONDS + 0.1)
        self.assertTrue(use.is_interrupted)

    def test_a_worker_whose_record_was_deleted_leaves_the_next_record_alone(self):
        other = self.join("b", idle=60)
        first = self.result(self.owners.claim("x"))
        self.world.delete_record("x")
        self.until(lambda: not self.world.view.records)
        second = self.result(other.owners.claim("x"))
        self.until(lambda: first.stage is Stage.DONE, within=SWEEP_SECONDS + 0.1)
        self.assertEqual(self.world.view.records["x"].revision, second.token)

    def test_a_failed_sweep_is_repeated_soon(self):
        calls = self.owners._membership.calls
        lease_keys = calls.lease_keys

        async def fail_once(lease):
            calls.lease_keys = lease_keys
            raise Unavailable("no node responded")

        calls.lease_keys = fail_once
        self.lose_reply_to_claim("x")
        self.until(lambda: not self.world.view.records, within=1)

    def test_a_sweep_that_is_due_while_the_lease_is_not_held_follows_soon(self):
        self.lose_reply_to_claim("x")
        with patch.object(Membership, "held", None):
            self.pass_time(0.5)
        self.assertIn("x", self.world.view.records)
        self.until(lambda: not self.world.view.records, within=1)


class ClaimTests(Scenario):
    def setUp(self):
        super().setUp()
        self.worker = self.join("a")
        self.membership = self.worker.owners._membership

    def test_a_worker_that_has_not_joined_refuses_without_asking_the_cluster(self):
        acquiring = self.start("b").owners.acquire("x", Use(), False, 60)
        self.assertEqual(self.successResultOf(acquiring), records.NOT_JOINED)

    def test_a_lookup_claims_nothing(self):
        self.assertEqual(self.acquire(self.worker, "x", Use(), may_claim=False).code, "free")
        self.assertEqual(self.world.view.records, {})

    def test_a_claim_of_an_owned_key_names_the_lease_of_its_owner(self):
        self.acquire(self.worker, "x", Use())
        refusal = self.acquire(self.join("b"), "x", Use())
        self.assertEqual((refusal.code, refusal.owner), ("moved", self.membership.lease.id))

    def test_the_reply_to_a_claim_does_not_count_after_its_lease_has_ended(self):
        txn = self.membership.calls.txn

        async def outlast_lease(*arguments):
            self.membership.calls.txn = txn
            done = await txn(*arguments)
            self.membership.lose_lease("the test has ended it")
            return done

        self.membership.calls.txn = outlast_lease
        with patch.object(LiveKey, "serve") as serve:
            self.assertEqual(self.acquire(self.worker, "x", Use()), records.NOT_JOINED)
        serve.assert_not_called()

    def test_a_worker_gives_up_a_lease_that_a_claim_has_found_to_be_gone(self):
        lease = self.membership.lease
        with patch.object(self.membership.calls, "txn", side_effect=Conflict("no such lease")):
            self.assertEqual(self.acquire(self.worker, "x", Use()), records.NOT_JOINED)
        self.assertIsNot(self.membership.lease, lease)


class RestoreTests(Scenario):
    def test_no_key_is_claimed_while_a_worker_from_before_the_restore_may_hold_it(self):
        self.world.plot = plot = Replacement(self.world)
        plot.ttl = 6.0
        old = self.join("a", idle=60)
        plot._back_up()
        live = self.result(old.owners.claim("x"))
        old.pause(30)
        plot.replace("restored")
        new = self.join("b")
        self.assertTrue(live.is_held)
        refusal = self.acquire(new, "x", Use())
        self.assertIn("the cluster was restored", refusal.text)
        self.until(lambda: not new.owners._membership.is_restoring)
        self.assertFalse(live.is_held)
        self.assertGreater(self.result(new.owners.claim("x")).token, live.token)
