"""Idle keys give way when file descriptors are short, in a process with simulated descriptors."""

import errno
from contextlib import asynccontextmanager

from attrs import evolve
from twisted.internet.defer import Deferred

from tests.client.routers.scenario import Use
from tests.client.routers.table_scenario import IDLE, MOMENT, TIMEOUT, TableScenario
from uring.client.routers.descriptors import PLENTY, Usage
from uring.client.routers.live_key import LiveKey


class BudgetTestCase(TableScenario):
    limit = 300
    others = 20
    """The descriptors that belong to no key."""
    per_key = 3

    def setUp(self):
        super().setUp()
        self.files = {}
        self.counts = 0

    def count_descriptors(self):
        self.counts += 1
        return Usage(self.others + sum(self.files.values()), self.limit)

    @asynccontextmanager
    async def lifespan(self, live):
        self.events.append(live.key)
        await self.runtime.sleep(0.001)
        if self.count_descriptors().free < self.per_key:
            raise OSError(errno.EMFILE, "Too many open files")
        self.files[live.key] = self.per_key
        yield
        await (self.exiting or self.runtime.sleep(0.001))
        del self.files[live.key]

    def visit(self, *keys, stays=False):
        """Send a request to all keys at the same time, and return how many were refused."""
        outcomes = []

        def respond(outcome, use):
            outcomes.append(outcome)
            if isinstance(outcome, LiveKey) and not stays:
                outcome.is_wanted = True
                outcome.leave(use)

        for key in keys:
            use = Use()
            self.request(use, str(key)).addCallback(respond, use)
        while len(outcomes) < len(keys):
            self.pass_time(0.005)
        return sum(not isinstance(each, LiveKey) for each in outcomes)

    def visit_in_turn(self, count):
        return sum(self.visit(number) for number in range(count))


class IdleKeyTests(BudgetTestCase):
    def test_the_newest_keys_stay_and_leave_a_third_free(self):
        self.assertEqual(self.visit_in_turn(120), 0)
        self.assertEqual([*map(int, self.files)], [*range(60, 120)])

    def test_there_is_one_warning(self):
        self.visit_in_turn(70)
        (warning,) = self.logged
        self.assertIn("ulimit -n", warning["log_format"])

    def test_no_key_ends_while_there_is_room(self):
        self.visit_in_turn(55)
        self.pass_time(MOMENT)
        self.assertEqual((len(self.files), self.logged), (55, []))

    def test_busy_and_recently_used_keys_stay(self):
        self.visit("busy", stays=True)
        self.visit_in_turn(55)
        self.visit(0)
        self.visit(*range(100, 110))
        self.assertEqual({"busy", "0", "1"} & self.files.keys(), {"busy", "0"})

    def test_keys_end_when_other_code_opens_files(self):
        self.visit_in_turn(55)
        self.others += 100
        self.pass_time(10 * MOMENT)
        self.assertIn(self.count_descriptors().free, range(100, 110))

    def test_a_high_limit_needs_less_than_a_third_free(self):
        self.limit = 10 * PLENTY
        self.others = 8 * PLENTY
        self.visit_in_turn(3)
        self.assertEqual(len(self.files), 3)

    def test_a_few_connections_do_not_make_a_burst_end_keys(self):
        self.per_key = 0
        self.visit("idle")
        self.others += 50
        self.visit(*range(20))
        self.assertIn("idle", self.files)

    def test_keys_with_many_files_are_served(self):
        self.per_key = 130
        self.assertEqual(self.visit_in_turn(6), 0)

    def test_an_unusually_large_key_starts_on_its_second_attempt(self):
        self.visit_in_turn(60)
        self.per_key = 200
        self.assertEqual([self.visit("large"), self.visit("large")], [1, 0])


class BurstTests(BudgetTestCase):
    def test_a_first_burst_beyond_the_limit_is_served(self):
        self.assertEqual(self.visit(*range(120)), 0)

    def test_a_burst_of_large_keys_displaces_idle_ones_without_delay(self):
        self.per_key = 30
        self.visit_in_turn(6)
        self.assertEqual(self.visit(*range(100, 130)), 0)
        self.assertLess(self.clock.seconds(), 1)

    def test_room_is_kept_for_files_that_the_first_requests_open(self):
        self.visit_in_turn(60)
        self.per_key = 0
        for number in range(100, 110):
            self.visit(number, stays=True)
        self.assertGreater(self.count_descriptors().free, 120)

    def test_keys_start_together_while_there_is_room(self):
        for key in "abc":
            self.request(Use(), key)
        self.assertEqual(self.events, [*"abc"])

    def test_a_key_does_not_wait_for_keys_that_stay_busy(self):
        self.per_key = 130
        self.visit("busy", stays=True)
        self.pass_time(MOMENT)
        self.request(Use(), "new")
        self.assertIn("new", self.events)


class WaitTests(BudgetTestCase):
    per_key = 130

    def setUp(self):
        super().setUp()
        self.visit("old")
        self.exiting = Deferred()
        self.new = LiveKey(self.table.shared, "new")
        self.table.start(self.new, self.operate)
        self.pass_time(MOMENT)

    def test_a_key_starts_once_the_idle_one_has_closed_its_files(self):
        self.assertEqual(self.events, ["old"])
        self.exiting.callback(None)
        self.pass_time(MOMENT)
        self.assertEqual(self.events, ["old", "new"])

    def test_a_hanging_exit_delays_a_key_for_half_of_the_timeout(self):
        self.assert_happens_at(TIMEOUT / 2, lambda: "new" in self.events)

    def test_a_key_that_must_end_stops_waiting_and_never_starts(self):
        self.new.end(abandon_at=TIMEOUT)
        self.pass_time(MOMENT)
        self.assertEqual((self.events, [*self.table.keys]), (["old"], ["old"]))

    def test_a_key_whose_lease_has_expired_never_starts(self):
        self.lease.seconds_left = 0
        self.pass_time(TIMEOUT / 2)
        self.assertEqual(self.events, ["old"])


class CostTests(BudgetTestCase):
    def test_requests_of_a_live_key_count_nothing(self):
        self.visit("x")
        self.counts = 0
        self.visit("x", "x")
        self.assertEqual(self.counts, 0)

    def test_nothing_is_counted_without_a_lifespan(self):
        shared = self.table.shared
        shared.options = evolve(shared.options, lifespan=None)
        self.assertEqual((self.visit("x"), self.counts), (0, 0))

    def test_no_timer_outlasts_the_last_key(self):
        self.visit_in_turn(2)
        self.pass_time(IDLE + MOMENT)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_the_reviews_go_on_after_one_key_has_ended(self):
        self.visit_in_turn(2)
        self.table.keys["0"].close("room")
        self.pass_time(MOMENT)
        self.others = 250
        self.pass_time(2 * MOMENT)
        self.assertEqual(self.files, {})
