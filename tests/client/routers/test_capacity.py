"""Which key a full worker evicts, and who gets its place."""

import math
from unittest.mock import patch

import msgspec
from attrs import evolve
from twisted.internet.defer import Deferred

from tests.client.routers.scenario import Scenario, Use
from tests.client.routers.table_scenario import IDLE, MOMENT, TIMEOUT, TableScenario
from uring.client.routers import links
from uring.client.routers.capacity import Capacity
from uring.client.routers.live_key import LiveKey
from uring.client.routers.records import FULL
from uring.client.routers.refusal import Refusal


class CapacityTests(TableScenario):
    def limit(self, max_keys, min_idle=math.inf, **options):
        shared = self.table.shared
        shared.options = evolve(shared.options, max_keys=max_keys, **options)
        self.capacity = Capacity(shared, min_idle)

    async def operate(self, live):
        capacity = self.capacity
        try:
            if capacity.take(live) or await capacity.make_room(
                live, self.clock.seconds() + TIMEOUT
            ):
                return await super().operate(live)
            return FULL
        finally:
            capacity.remove(live)

    def stall(self, key):
        use = Use("upload")
        use.waiting_since = self.clock.seconds()
        self.live = self.successResultOf(self.request(use, key))
        return use

    def use_briefly(self, key):
        use = self.begin(key=key)
        self.live.leave(use)

    def can_make_room(self):
        asking = Deferred.fromCoroutine(self.capacity.can_make_room())
        self.pass_time(0.001)
        return self.successResultOf(asking)

    def test_a_key_is_stalled_once_all_of_its_calls_have_waited_two_seconds(self):
        self.limit(1)
        self.stall("x")
        self.pass_time(1)
        self.stall("x")
        self.assert_happens_at(3, self.can_make_room)

    def test_accepted_working_and_starting_keys_stay(self):
        self.limit(4)
        self.use_briefly("idle")
        self.stall("accepted")
        self.live.is_wanted = True
        self.stall("working")
        self.live.admit(Use())
        self.starting = Deferred()
        self.request(Use(), "starting")
        self.pass_time(5)
        self.assertEqual(self.successResultOf(self.request(Use(), "new")), FULL)

    def test_a_lost_key_is_not_evicted(self):
        self.limit(1)
        self.stall("x")
        self.live.lose()
        self.pass_time(2)
        self.assertFalse(self.can_make_room())
        self.assertTrue(self.capacity.has_leaving_keys)

    def test_a_key_that_is_closed_for_a_move_is_not_evicted(self):
        self.limit(1)
        self.stall("x")
        self.live.close("move")
        self.pass_time(2)
        self.assertFalse(self.can_make_room())

    def test_each_new_key_interrupts_the_oldest_one_and_gets_the_next_free_place(self):
        self.limit(3)
        uses = [self.stall(key) for key in "abc"]
        self.pass_time(2)
        first, second = (self.request(Use(), key) for key in "xy")
        self.assertEqual([each.is_interrupted for each in uses], [True, True, False])
        self.assertTrue(self.capacity.has_leaving_keys)
        self.assertEqual(self.table.keys["a"].closed_for, {"room"})
        self.assertIn("is full", str(self.logged))
        self.capacity.remove(LiveKey(self.table.shared, "refused"))
        self.table.keys["b"].leave(uses[1])
        self.pass_time(0)
        self.assertEqual(self.successResultOf(first).key, "x")
        self.assertNoResult(second)

    def test_a_call_that_ignores_its_eviction_is_abandoned_after_five_seconds(self):
        self.limit(1)
        self.stall("x")
        self.pass_time(2)
        request = self.request(Use(), "new")
        self.assert_happens_at(7, lambda: request.called)

    def test_a_key_that_has_waited_in_vain_is_refused_and_keeps_no_place(self):
        self.limit(1, min_idle=0)
        self.use_briefly("x")
        self.exiting = Deferred()
        request = self.request(Use(), "new")
        self.pass_time(TIMEOUT)
        self.assertEqual(self.successResultOf(request), FULL)
        self.exiting.callback(None)
        self.pass_time(0)
        self.assertTrue(self.can_make_room())

    def test_nothing_is_evicted_for_a_free_place_or_after_the_deadline(self):
        self.limit(2, min_idle=0)
        self.use_briefly("x")
        for deadline, has_place in ((TIMEOUT, True), (0, False)):
            making = self.capacity.make_room(LiveKey(self.table.shared, "new"), deadline)
            self.assertIs(self.successResultOf(making), has_place)
        self.assertTrue(self.live.is_idle)

    def test_idle_keys_of_a_ring_go_first_unless_they_were_used_since_the_scan(self):
        self.limit(4, min_idle=0)
        self.stall("stalled")
        for key in "abc":
            self.use_briefly(key)
        self.pass_time(2)
        self.begin(key="x")
        self.use_briefly("b")
        self.begin(key="y")
        self.assertEqual(list(self.table.keys), ["stalled", "b", "x", "y"])
        self.assertEqual(self.logged, [])

    def test_a_staying_key_can_be_evicted_after_idle(self):
        self.limit(1, IDLE, keeps_idle_keys=True)
        self.use_briefly("x")
        self.assert_happens_at(IDLE, self.can_make_room)

    def test_staying_keys_go_after_those_of_strangers_with_one_warning(self):
        self.limit(4, IDLE, keeps_idle_keys=True)
        for key in ("newer", "older", "newer"):
            self.use_briefly(key)
            self.pass_time(IDLE)
        use = self.stall("redirected")
        self.live.has_redirected = True
        self.live.leave(use)
        self.stall("stalled")
        for key in ("stalled", "redirected", "older", "newer"):
            self.pass_time(2)
            self.assertIn(key, self.table.keys)
            self.request(Use(), f"after {key}")
            self.pass_time(5)
            self.assertNotIn(key, self.table.keys)
        self.assertEqual(sum("longest idle" in it["log_format"] for it in self.logged), 1)

    def test_a_flood_shares_one_scan_which_sees_the_latest_state(self):
        self.limit(1, min_idle=0)
        use = self.begin()
        with patch.object(self.capacity, "_scan", wraps=self.capacity._scan) as scan:
            flood = [self.request(Use(), str(number)) for number in range(20)]
            self.live.leave(use)
            self.pass_time(MOMENT)
        self.assertEqual(scan.call_count, 2)
        self.assertEqual([self.successResultOf(each) for each in flood].count(FULL), 19)


class RouterTests(Scenario):
    def fill(self, **options):
        self.worker = self.join("a", max_keys=1, **options)
        self.live = self.result(self.worker.owners.claim("old"))
        self.pass_time(1)

    def evicting(self):
        use = Use()
        use.may_evict = True
        return use

    def test_a_full_worker_evicts_only_when_it_is_asked_to(self):
        self.fill(keeps_idle_keys=True)
        self.assertTrue(self.acquire(self.worker, "new", Use()).can_evict)
        self.assertTrue(self.live.is_held)
        self.assertEqual(self.acquire(self.worker, "new", self.evicting()).key, "new")
        self.assertEqual(list(self.world.view.records), ["new"])
        self.assertFalse(self.worker.client.health().notices)

    def test_a_request_that_may_evict_does_not_share_the_refusal_of_one_that_may_not(self):
        self.fill(keeps_idle_keys=True)
        acquire = self.worker.owners.acquire
        others = [Deferred.fromCoroutine(acquire("new", Use(), True, math.inf)) for _ in range(2)]
        self.assertEqual(self.acquire(self.worker, "new", self.evicting()).key, "new")
        self.assertEqual([self.successResultOf(each).code for each in others], ["full"] * 2)

    def test_nothing_is_evicted_for_a_key_that_has_an_owner(self):
        self.fill(keeps_idle_keys=True)
        self.acquire(self.join("b"), "taken", Use())
        self.assertEqual(self.acquire(self.worker, "taken", self.evicting()).code, "moved")
        self.assertTrue(self.live.is_held)

    def test_a_claim_evicts(self):
        self.fill(keeps_idle_keys=True)
        Deferred.fromCoroutine(self.worker.owners.acquire("new", Use(), True, math.inf))
        self.assertEqual(self.result(self.worker.owners.claim("new")).key, "new")

    def test_an_accepted_key_is_not_evicted_before_idle(self):
        self.fill(idle=60)
        for use in (Use(), self.evicting()):
            self.assertEqual(self.acquire(self.worker, "new", use), FULL)
        self.assertIn("max_keys", str(self.worker.client.health().notices))

    def test_frames_of_0_11_evict_nothing(self):
        scope = {"type": "http", "path": "/", "headers": []}
        self.assertFalse(msgspec.convert(["Request", "k", True, 1, scope], links.Request).may_evict)
        self.assertFalse(msgspec.convert(["Refusal", "full", "", 0], Refusal).can_evict)
