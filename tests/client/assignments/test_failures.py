"""Work that fails or hangs, and workers that lose their partitions."""

from contextlib import contextmanager
from random import Random
from unittest import mock

from twisted.internet.defer import CancelledError, Deferred, succeed

from tests.client.assignments.base import TTL, AssignmentsTestCase, raising
from tests.selection import slow
from tests.support.simulated_process import Process
from uring.client import put_op
from uring.client.assignments import follower
from uring.client.assignments.error_store import RETRY_SECONDS, ErrorStore
from uring.client.assignments.runner import RETURNED, STUCK, STUCK_SECONDS
from uring.client.leases.renewal import HeldLease
from uring.client.results import Item
from uring.client.watches.followed_keys import FollowedKeys
from uring.client.workers.restarts import RECOVERED_SECONDS
from uring.core.recipes.assignments import AssignmentKeys
from uring.errors import Forbidden, Unavailable


class Fatal(BaseException):
    pass


class FailingWorkTests(AssignmentsTestCase):
    @slow
    def test_failing_work_is_restarted_with_backoff_and_disturbs_no_neighbour(self):
        self.behaviours = {
            "raises": raising(ValueError("no")),
            "fatal": raising(Fatal()),
            "cancelled": raising(CancelledError()),
            "returns": lambda item: succeed(None),
        }
        self.begin("a", count=1)
        self.add("good", *self.behaviours)
        self.pass_time(20)
        starts = {name: len(items) for name, items in self.starts.items()}
        self.assertEqual(starts, dict.fromkeys(self.behaviours, 5) | {"good": 1})
        self.assertEqual(
            {each.name: each.error for each in self.done(self.bots.list(failing=True))},
            {
                "raises": "ValueError: no",
                "fatal": "Fatal",
                "cancelled": "CancelledError",
                "returns": RETURNED,
            },
        )
        self.assertEqual(len(self.flushLoggedErrors()), 3)

    def test_listing_the_failing_items_reads_no_others(self):
        self.behaviours["acme"] = lambda item: succeed(None)
        self.add("acme", "good", data=7)
        self.begin("a", count=1)
        with mock.patch.object(
            AssignmentKeys, "name_in", autospec=True, side_effect=AssignmentKeys.name_in
        ) as name_in:
            (failing,) = self.done(self.bots.list(failing=True))
        self.assertEqual((failing.name, failing.data, failing.error), ("acme", 7, RETURNED))
        self.assertEqual(name_in.call_count, 1)

    def test_error_is_cleared_when_the_next_owner_succeeds(self):
        self.behaviours["acme"] = lambda item: succeed(None)
        self.add("acme")
        self.begin("a")
        self.stop("a")
        self.behaviours.clear()
        self.begin("b")
        self.assertEqual(self.error_of("acme"), RETURNED)
        self.pass_time(RECOVERED_SECONDS)
        self.assertIsNone(self.error_of("acme"))

    def test_error_is_stored_after_a_transient_failure(self):
        self.assert_error_is_stored_after(Unavailable("no leader"))

    def test_error_is_stored_after_a_refusal(self):
        self.assert_error_is_stored_after(Forbidden("read-only token"))

    def assert_error_is_stored_after(self, error):
        """The item is reported only once, so only a retry of the write can store its error."""

        async def fail(*args):
            raise error

        outage = self.patch(ErrorStore, "_write", fail)
        self.behaviours["acme"] = lambda item: self.behaviours.clear() or succeed(None)
        self.begin("a", count=1)
        self.add("acme")
        self.assertIsNone(self.error_of("acme"))
        outage.restore()
        self.pass_time(RETRY_SECONDS)
        self.assertEqual(self.error_of("acme"), RETURNED)

    def test_new_data_ends_the_backoff_and_removal_leaves_no_key(self):
        self.behaviours["acme"] = lambda item: Deferred() if item.data else succeed(None)
        self.add("acme")
        self.begin("a", settle=9)
        self.add("acme", data=1)
        self.assertEqual((self.holders["acme"].data, self.error_of("acme")), (1, None))
        self.add("acme")
        self.done(self.bots.remove("acme"))
        self.assertEqual(self.keys("assignments/"), [])

    def test_invalid_value_is_an_error_of_that_item_only(self):
        self.done(self.client.txn(then=[put_op(AssignmentKeys("bots").item("bad"), b"\xff")]))
        self.add("good")
        self.begin("a", count=1)
        self.assertEqual(list(self.holders), ["good"])
        self.assertIn("add the item again", self.error_of("bad"))
        self.flushLoggedErrors(ValueError)

    def test_item_beyond_the_limit_gets_an_error_and_waits_for_room(self):
        self.begin("a", max_items=2)
        self.add("first", "second", "third", "fourth")
        self.assertEqual(sum("already serves" in line for line in self.logged), 1)
        self.assertIn("already serves 2 items", self.error_of("third"))
        self.done(self.bots.remove("first"))
        self.pass_time(1.1)
        self.assertEqual(list(self.holders), ["second", "third"])

    def test_exit_stops_the_worker(self):
        self.behaviours["exits"] = raising(SystemExit(3))
        self.begin("a")
        self.add("good", "exits")
        self.assertEqual(self.failureResultOf(self.workers["a"][1], SystemExit).value.code, 3)
        self.assertEqual(self.holders, {})

    def test_work_can_stop_its_own_worker_as_it_starts(self):
        self.behaviours["acme"] = lambda item: self.workers["a"][0].stop() or Deferred()
        self.add("acme")
        self.begin("a", count=1, named=True)
        self.successResultOf(self.workers["a"][1])


class HangingWorkTests(AssignmentsTestCase):
    def test_partition_moves_only_after_its_hanging_item_which_is_named(self):
        finished = self.ignore_loss("hangs")
        self.add("hangs", "neighbour")
        self.begin("a", count=1)
        self.begin("b", count=1)
        self.workers["a"][0].stop()
        self.pass_time(STUCK_SECONDS + 0.2)
        self.assertEqual((self.owners, self.error_of("hangs")), ({"hangs": "a"}, STUCK))
        self.assertEqual(sum("'hangs' of 'bots':" in line for line in self.logged), 1)
        self.assertEqual(sum("'neighbour'" in line for line in self.logged), 0)
        finished.callback(None)
        self.pass_time(0.3)
        self.assertEqual(self.owners, {"hangs": "b", "neighbour": "b"})

    def test_stop_within_also_limits_the_work_of_a_removed_item(self):
        limits = []

        @contextmanager
        def killed_after(lease, seconds):
            limits.append(seconds)
            yield
            limits.remove(seconds)

        self.patch(HeldLease, "killed_after", killed_after)
        finished = self.ignore_loss("hangs")
        self.add("hangs")
        self.begin("a", stop_within=1)
        self.done(self.bots.remove("hangs"))
        self.pass_time(0.6)
        self.assertEqual((limits, sum(STUCK in line for line in self.logged)), ([1], 1))
        finished.callback(None)
        self.assertEqual(limits, [])


class LostPartitionTests(AssignmentsTestCase):
    def may_overlap(self, previous):
        """The work of a paused or killed process cannot be told to stop."""
        return not previous.is_held

    def test_worker_with_a_revoked_lease_does_not_start_an_item_of_its_successor(self):
        membership = self.begin("a", count=1).partitions._membership
        self.begin("b", count=1)
        for watch in membership._following:  # as if the news of its loss were delayed
            watch.cancel()
        self.done(self.client.revoke(membership._lease.id))
        self.pass_time(0.1)
        self.add("acme")
        self.assertEqual((self.owners, len(self.starts["acme"])), ({"acme": "b"}, 1))

    def test_items_of_a_node_that_is_behind_are_not_served(self):
        key, stale_reads = AssignmentKeys("bots").item("removed"), [True]

        class Behind(FollowedKeys):
            async def _read(self):
                if stale_reads and stale_reads.pop():
                    self.revision = 1
                    return {key: Item(key, '{"data":1}', 1, 1)}, [key]
                return await super()._read()

        self.patch(follower, "FollowedKeys", Behind)
        self.add("acme")
        self.begin("a", count=1, settle=1.5)
        self.assertEqual(list(self.starts), ["acme"])

    def test_work_stops_during_an_outage_and_resumes_with_the_changes(self):
        process = Process(self.cluster, "a")
        self.add("kept", "removed")
        self.begin("a", process.client)
        process.cut_off(2 * TTL)
        self.done(self.bots.remove("removed"))
        self.add("new")
        self.pass_time(TTL)
        self.assertEqual(self.holders, {})
        self.pass_time(3 * TTL)
        self.assertEqual(self.holders.keys(), {"kept", "new"})

    @slow
    def test_random_changes_and_faults_leave_each_item_with_one_holder(self):
        random, expected = Random(1), {}
        processes = [Process(self.cluster, name) for name in "abc"]
        for process in processes:
            self.begin(process.name, process.client, count=8)
        for step in range(400):
            name, process, luck = (
                str(random.randrange(30)),
                random.choice(processes),
                random.random(),
            )
            if luck < 0.6:
                expected[name] = step
                self.done(self.bots.add(name, step))
            elif luck < 0.92:
                expected.pop(name, None)
                self.done(self.bots.remove(name))
            else:
                random.choice([process.pause, process.cut_off])(random.uniform(0, 2 * TTL))
            self.pass_time(random.choice([0, 0.05, 0.4]))
        self.pass_time(70)
        held = {name: item.data for name, item in self.holders.items() if item.is_held}
        self.assertEqual(held, expected)
        self.assertEqual(sum(len(bots.partitions.now) for bots, _ in self.workers.values()), 8)
        self.flushLoggedErrors(Unavailable)
