"""When a SessionRouter takes another process for gone.  The test answers all reads and probes."""

import math
from types import SimpleNamespace
from unittest.mock import Mock

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.support.router_keys import TAG
from uring.client.results import Item
from uring.client.routers.known_processes import (
    READ_PAUSE_SECONDS,
    READ_SECONDS,
    REJOIN_SECONDS,
    REVIEW_SECONDS,
    KnownProcesses,
)
from uring.client.routers.owners import CONTACT_SECONDS
from uring.client.routers.refusal import EXITED, STOPPING, UNREACHABLE
from uring.client.routers.tags import number_of
from uring.core.recipes.routers import Worker
from uring.errors import Forbidden
from uring.utils.runtime.base import Condition
from uring.utils.runtime.twisted import TwistedRuntime

TTL = 10
OWN = Worker("a:1", "a", "host", 0, tag=TAG[::-1])
OTHER = Worker("b:1", "b", "host", 0, tag=TAG)


def item(value):
    return Item("key", value, 1, 1, lease=1)


def pending(calls):
    calls.append(Deferred())
    return calls[-1]


class KnownProcessesTestCase(SynchronousTestCase):
    def setUp(self):
        self.clock = Clock()
        runtime = TwistedRuntime(self.clock)
        self.reads = []
        self.probes = []
        self.lease = SimpleNamespace(seconds_left=TTL, ttl=TTL)
        self.membership = SimpleNamespace(
            record=OWN,
            keys={},
            ttl=TTL,
            held=self.lease,
            error=None,
            changed=Condition(runtime),
            read_list=lambda: pending(self.reads),
        )
        self.forwarding = Mock(probe=lambda peer: pending(self.probes))
        context = SimpleNamespace(runtime=runtime)
        self.processes = KnownProcesses(context, self.membership, self.forwarding)
        self.probing = runtime.start(self.processes.keep_probing())
        self.addCleanup(self.probing.cancel)
        self.addCleanup(runtime.start(self.processes.keep_reading()).cancel)

    def watch(self, *others):
        self.membership.workers = dict(enumerate((OWN, *others)))
        self.processes.update()
        self.membership.changed.notify()

    def look_up(self, deadline=100):
        return Deferred.fromCoroutine(self.processes.look_up(TAG, deadline))

    def assert_unlisted_only_after_a_ttl(self):
        self.clock.advance(TTL - 1)
        self.assertFalse(self.processes.is_unlisted(TAG))
        self.clock.advance(1)
        self.assertTrue(self.processes.is_unlisted(TAG))


class GoneTests(KnownProcessesTestCase):
    def setUp(self):
        super().setUp()
        self.watch(OTHER)

    def proofs(self):
        outcomes = None, STOPPING, UNREACHABLE, EXITED
        return [each for each in outcomes if self.processes.is_gone(TAG, each)]

    def test_an_unreachable_process_is_gone_only_if_it_is_unlisted(self):
        self.assertEqual(self.proofs(), [EXITED])
        self.watch()
        self.assertEqual(self.proofs(), [UNREACHABLE, EXITED])

    def test_being_unlisted_does_not_count_while_the_own_lease_is_overdue(self):
        self.watch()
        self.lease.seconds_left = TTL / 3
        self.assertEqual(self.proofs(), [EXITED])

    def test_an_outage_is_noticed_without_any_request(self):
        self.membership.held = None
        self.clock.advance(REVIEW_SECONDS)
        self.membership.held = self.lease
        self.watch()
        self.assert_unlisted_only_after_a_ttl()

    def test_an_unlisted_process_gets_one_probe_at_a_time_until_it_is_gone(self):
        self.clock.advance(REVIEW_SECONDS)
        self.assertEqual(self.probes, [])
        self.watch()
        for outcome in (None, UNREACHABLE):
            self.clock.pump([REVIEW_SECONDS] * 2)
            self.probes.pop().callback(outcome)
        self.assertEqual((self.probes, self.processes.by_tag), ([], {}))
        self.forwarding.cut.assert_called_once_with(number_of(TAG))
        self.assertTrue(self.processes.is_unlisted(TAG))

    def test_a_process_stays_known_if_it_is_listed_again_during_its_probe(self):
        self.watch()
        self.clock.advance(REVIEW_SECONDS)
        self.watch(OTHER)
        self.probes.pop().callback(EXITED)
        self.assertIn(TAG, self.processes.by_tag)

    def test_probes_end_with_the_membership(self):
        self.watch(Worker("c:1", "c", "host", 0, tag="c" * 16))
        self.clock.advance(REVIEW_SECONDS)
        self.probing.cancel()
        self.assertTrue(self.probes[0].called)
        self.assertTrue(self.probing.is_cancelled)


class UnknownTagTests(KnownProcessesTestCase):
    def test_a_flood_shares_one_read_that_begins_after_it_and_after_a_pause(self):
        first = self.look_up()
        flood = [self.look_up() for _ in range(100)]
        self.reads.pop().callback([])
        self.assertTrue(self.successResultOf(first))
        self.assertEqual((self.reads, flood[0].called), ([], False))
        self.clock.advance(READ_PAUSE_SECONDS)
        self.reads.pop().callback([])
        self.assertTrue(all(map(self.successResultOf, flood)))
        self.clock.advance(TTL)
        self.assertEqual(self.reads, [])

    def test_a_process_that_only_a_read_has_found_counts_as_listed_for_a_ttl(self):
        self.look_up()
        values = "{", Worker("c:1", "c", "host", 5).encode(), OWN.encode(), OTHER.encode()
        self.reads.pop().callback(list(map(item, values)))
        self.assertEqual(list(self.processes.by_tag), [TAG])
        self.assert_unlisted_only_after_a_ttl()

    def test_a_late_read_does_not_overrule_the_watch(self):
        self.look_up()
        self.watch(OTHER)
        self.watch()
        self.reads.pop().callback([item(OTHER.encode())])
        self.assertTrue(self.processes.is_unlisted(TAG))

    def test_without_the_cluster_all_unknown_tags_are_gone_after_one_read(self):
        self.watch()
        waiting = [self.look_up(), self.look_up()]
        self.clock.advance(READ_SECONDS)
        self.assertTrue(all(map(self.successResultOf, waiting)))

    def test_no_tag_is_gone_for_a_worker_that_has_never_read_the_list(self):
        waiting = self.look_up()
        self.reads.pop().errback(Forbidden("no"))
        self.assertFalse(self.successResultOf(waiting))

    def test_a_late_first_list_counts_only_once_the_others_have_had_time_to_register(self):
        self.clock.advance(CONTACT_SECONDS)
        self.watch()
        patient = self.look_up(math.inf)
        hurried = self.look_up(CONTACT_SECONDS + READ_SECONDS)
        self.clock.advance(READ_SECONDS)
        self.assertFalse(self.successResultOf(hurried))
        self.assertNoResult(patient)
        self.clock.advance(REJOIN_SECONDS)
        self.assertTrue(self.successResultOf(patient))

    def test_a_later_list_makes_nobody_wait(self):
        self.watch()
        self.clock.advance(CONTACT_SECONDS)
        waiting = self.look_up()
        self.reads.pop().callback([])
        self.assertTrue(self.successResultOf(waiting))

    def test_a_worker_that_starts_after_a_restore_waits_for_a_tag(self):
        waiting = self.look_up(1)
        self.reads.pop().callback([item("")])
        self.assertNoResult(waiting)
        self.watch(OTHER)
        self.assertTrue(self.successResultOf(waiting))
