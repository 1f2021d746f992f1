"""Where a SessionRouter's requests run."""

import math
from unittest.mock import AsyncMock, Mock

from twisted.internet.defer import Deferred

from tests.client.routers.scenario import Use
from tests.client.routers.session_scenario import SessionScenario
from tests.long.sim.sessions.world import FORGED
from tests.selection import slow
from uring.client.routers.calls import RouterCalls
from uring.client.routers.owners import CONTACT_SECONDS
from uring.client.routers.records import NOT_JOINED
from uring.client.routers.refusal import EXITED, NO_CLUSTER, STOPPING, UNREACHABLE
from uring.client.routers.session_owners import HERE, NOT_REACHED
from uring.client.routers.tags import tag_of
from uring.client.workers.channel import Hello
from uring.client.workers.errors import SessionEnded, StepFailed
from uring.core.recipes.rings.state import Parties
from uring.core.recipes.routers import Worker
from uring.core.recipes.transactions import put_op
from uring.errors import Forbidden


class SessionTests(SessionScenario):
    def test_sessions_stay_with_their_process_and_cost_the_cluster_nothing(self):
        a, b = self.join_all("ab")
        revision = self.world.view._revision
        read = self.replace(b.membership, "read_list", AsyncMock())
        self.assertEqual([self.ask(b, each.session) for each in (a, b)], [a, b])
        self.assertEqual({self.ask(b, HERE) for _ in range(12)}, {b})
        started = self.start_sessions(b)
        self.assertEqual((set(started), started), ({a, b}, self.start_sessions(a)))
        self.assertEqual((read.call_count, self.world.view._revision), (0, revision))

    def test_only_sixteen_hex_digits_before_a_dot_are_a_tag(self):
        self.assertEqual(tag_of(FORGED), FORGED[:16])
        for key in ("", FORGED[:16], FORGED[1:], f"0{FORGED}", FORGED.upper()):
            self.assertEqual(tag_of(key), "")

    def test_a_session_starts_again_without_a_delay_if_its_process_is_dead_or_unknown(self):
        a, b = self.join_all("ab")
        a.kill()
        for key in (a.session, FORGED):
            self.assertIs(self.ask(b, key, within=0.1), b)

    def test_a_listed_process_that_cannot_be_reached_is_retried_with_growing_pauses(self):
        a, b = self.join_all("ab")
        began = self.world.now
        attempt = AsyncMock(side_effect=[UNREACHABLE] * 8)
        self.assertEqual(self.result(b.owners.route(a.session, attempt, began + 1)), NOT_REACHED)
        self.assertTrue(began + 0.5 < self.world.now < began + 1)

    def test_a_lost_machine_is_forgotten_once_its_lease_has_expired(self):
        a, b = self.join_all("ab")
        a.forwarding.isolated_until = math.inf
        a.kill()
        self.assertIs(self.ask(b, a.session), b)
        self.until(lambda: not b.forwarding.pools, within=1)

    def test_a_new_session_is_not_offered_to_a_process_that_was_just_forgotten(self):
        entry, *_ = self.join_all("abc")
        peers = []

        async def attempt(peer, may_claim):
            if peer is not None:
                peers.append(peer)
                entry.owners._processes.by_tag.clear()
            return UNREACHABLE

        self.assertEqual(self.result(entry.owners.route(".1", attempt, math.inf)), STOPPING)
        self.assertEqual(len(peers), 1)

    def test_a_process_that_has_left_the_list_keeps_its_sessions_but_gets_no_new_ones(self):
        a, b = self.join_all("ab")
        a.cut_off(math.inf)
        self.world.revoke(*a.leases())
        self.until(lambda: len(b.membership.workers) == 1)
        self.assertIs(self.ask(b, a.session), a)
        self.assertEqual(set(self.start_sessions(b)), {b})

    def test_a_closed_client_delays_no_request(self):
        a, b = self.join_all("ab")
        self.result(b.client.close())
        self.assertIs(self.ask(b, a.session, within=0.1), a)
        self.assertIn(self.ask(b, FORGED, within=0.1), (a, b))


class OutageTests(SessionScenario):
    @slow
    def test_sessions_outlast_an_outage_that_ends_all_leases(self):
        a, b = self.join_all("ab")
        self.world.turn_off(1)
        self.until(lambda: not (a.leases() or b.leases()))
        self.assertIs(self.ask(b, a.session), a)
        self.assertEqual(set(self.start_sessions(b)), {a, b})

    def test_being_unlisted_does_not_count_after_the_entry_has_lost_its_lease_too(self):
        a, b = self.join_all("ab")
        self.pass_time(0.55)  # so that it registers again between two reviews
        a.cut_off(math.inf)
        self.world.revoke(*a.leases())
        b.membership.lose_lease("revoked")
        self.until(lambda: b.has_joined and len(b.membership.workers) == 1)
        self.assertFalse(b.owners._processes.is_unlisted(a.tag))

    @slow
    def test_a_worker_that_starts_in_an_outage_waits_for_the_others_to_register_again(self):
        a = self.join("a")
        self.world.turn_off(1)
        b = self.start("b")
        self.until(lambda: b.starting.called, within=CONTACT_SECONDS + 0.1)
        self.assertEqual([self.ask(b, key) for key in (".1", a.session)], [b, NO_CLUSTER])
        a.cut_off(math.inf)
        self.world.turn_on(1)
        self.until(lambda: b.has_joined)
        self.world.revoke(a.checks.leases[0].id)
        self.until(lambda: len(b.membership.workers) == 1)
        b.owners._processes.by_tag.clear()  # as if its first list had come only now
        a.cut_off(0.1)
        self.assertIs(self.ask(b, a.session), a)


class JoinTests(SessionScenario):
    def test_a_startup_waits_until_the_worker_is_listed_if_the_cluster_responds(self):
        secret = Deferred()
        self.replace(RouterCalls, "secret", Mock(return_value=secret))
        a = self.start("a")
        self.pass_time(CONTACT_SECONDS + 0.1)
        self.assertFalse(a.starting.called)
        secret.callback(b"secret")
        self.until(lambda: a.starting.called, within=0.1)
        self.assertTrue(a.has_joined)

    def test_a_cancelled_startup_leaves_no_port_and_no_lease(self):
        a = self.create("a")
        starting = Deferred.fromCoroutine(a.owners.start(a.forwarding))
        self.until(lambda: self.world.view.leases)
        starting.cancel()
        self.pass_time(0.1)
        self.failureResultOf(starting, a.runtime.Cancelled)
        self.assertFalse(self.world.listeners[a.address].is_open)
        self.assertEqual((self.world.view.leases, a.owners.table.keys), ({}, {}))

    def test_a_refused_worker_starts_sessions_and_refuses_others_without_a_delay(self):
        a = self.join("a")
        self.replace(RouterCalls, "secret", Mock(side_effect=Forbidden("no")))
        b = self.start("b")
        self.until(lambda: b.starting.called, within=0.1)
        self.assertEqual(self.ask(b, a.session, within=0.1), NOT_JOINED)
        self.assertEqual(set(self.start_sessions(b)), {b})

    def test_a_routers_worker_is_no_peer_and_keeps_later_workers_out(self):
        membership = self.join("a").membership
        record = Worker("old:1", "old", "host", 5).encode()
        self.result(membership.calls.txn([], [put_op(membership.key_of(7), record)]))
        b = self.start("b")
        self.until(lambda: b.starting.called)
        self.assertIn("is a Router with the same name", b.membership.obstacle)
        self.assertEqual(list(membership.workers), [membership.held.id])

    def test_a_connection_must_name_this_router_and_this_tag_and_needs_the_secret(self):
        a = self.join("a")
        own = a.owners.identity

        def handler_for(group, number):
            hello = Hello(group, Parties("other", 1, own.name, number), b"", b"")
            return a.owners._handler_for(hello)

        self.assertEqual(self.successResultOf(handler_for(own.group, own.lease)).secret, own.secret)
        self.failureResultOf(handler_for("other", own.lease), StepFailed)
        self.failureResultOf(handler_for(own.group, 1), StepFailed)
        a.membership.secret = b""
        self.failureResultOf(handler_for(own.group, own.lease), SessionEnded)


class StopTests(SessionScenario):
    def test_a_stopping_worker_admits_only_its_own_sessions_and_then_none(self):
        a = self.join("a")
        a.owners.stop(self.world.now + 1)
        self.assertEqual(self.acquire(a, ".1", Use()), STOPPING)
        self.assertEqual(self.acquire(a, a.session, Use(), False).key, a.tag)
        self.until(lambda: a.owners.stopping.is_closed)
        self.assertEqual(self.successResultOf(a.owners.acquire("", Use(), False, 0)), EXITED)

    def test_a_request_waits_while_the_sessions_are_closed_but_not_once_they_have_ended(self):
        a = self.join("a")
        use = Use()
        live = self.acquire(a, ".1", use)
        live.close("stop")
        self.assertEqual(self.successResultOf(a.owners.acquire("", Use(), False, 0)), STOPPING)
        waiting = Deferred.fromCoroutine(a.owners.acquire("", Use(), False, math.inf))
        self.assertNoResult(waiting)
        live.leave(use)
        self.until(lambda: waiting.called, within=0.2)
        self.assertEqual(self.successResultOf(waiting), EXITED)
