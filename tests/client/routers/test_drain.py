"""The placement of new sessions during a drain, and the conditions that end it."""

import math

from attrs import evolve

from tests.client.routers.scenario import OPTIONS, Scenario, Use
from tests.client.routers.session_scenario import SessionScenario
from tests.selection import slow
from uring.client.routers import drain
from uring.client.routers.live_key import LiveKey
from uring.client.routers.refusal import STOPPING
from uring.client.routers.session_owners import HERE


class Draining:
    """Applies the rule to a process whose server keeps relaying a stream."""

    def __init__(self, process, seconds):
        self.process = process
        self.rule = drain.Drain(process.world.now, accept_until=0)
        process.owners.drain(seconds)

    @property
    def is_idle(self):
        return self.process.owners.drain_status().is_idle

    def review(self, is_idle=False):
        status = evolve(self.process.owners.drain_status(), is_idle=is_idle)
        return self.rule.review([status], True, self.process.world.now)

    def must_end(self):
        return self.review() is drain.Action.STOP

    def is_replaced(self):
        return self.review() is drain.Action.CLOSE_LISTENERS


class SessionDrainTests(SessionScenario):
    def begin(self, process, seconds=60):
        process.is_draining = True
        return Draining(process, seconds)

    def close_listeners(self, draining, is_idle=False):
        self.until(lambda: draining.review(is_idle) is drain.Action.CLOSE_LISTENERS, within=5)
        draining.rule.note_closed(draining.process.world.now)
        draining.process.owners.announce_closed()

    def test_draining_workers_start_sessions_only_until_a_successor_has_joined(self):
        a, b = self.join_all("ab")
        self.begin(a)
        self.begin(b)
        self.until(lambda: not (a.membership.successors or b.membership.successors))
        self.assertEqual(set(self.start_sessions(a)), {a, b})
        b.cut_off(math.inf)  # so it does not learn of the successor
        c = self.join("c")
        self.until(lambda: a.membership.successors)
        self.assertEqual({*self.start_sessions(a), self.ask(a, HERE)}, {c})
        self.assertIs(self.ask(c, a.session), a)

    def test_a_draining_worker_starts_a_session_if_its_successor_is_dead(self):
        a, b = self.join_all("ab")
        self.begin(a)
        b.kill()
        self.assertIs(self.ask(a, ".1"), a)

    def test_a_drain_is_idle_before_any_session_and_some_time_after_the_last_call(self):
        a = self.join("a")
        draining = self.begin(a)
        self.assertTrue(draining.is_idle)
        use = Use()
        live = self.acquire(a, ".1", use)
        self.assertFalse(draining.is_idle)
        live.leave(use)
        self.assertFalse(draining.is_idle)
        self.pass_time(OPTIONS.idle + 0.01)
        self.assertTrue(draining.is_idle)

    def test_a_drain_ends_at_its_deadline(self):
        draining = self.begin(self.join("a"), 0.2)
        self.assertFalse(draining.must_end())
        self.pass_time(0.2)
        self.assertTrue(draining.must_end())

    @slow
    def test_a_drain_ends_some_time_after_its_last_successor_has_begun_to_stop(self):
        a, b = self.join_all("ab")
        draining = self.begin(a)
        self.pass_time(OPTIONS.successor_timeout)
        self.assertFalse(draining.must_end())
        b.owners.stop(math.inf)
        self.pass_time(OPTIONS.successor_timeout)
        self.assertTrue(draining.must_end())

    def test_a_worker_without_a_successor_ends_its_drain_once_while_others_go_on(self):
        alone = evolve(self.begin(self.join("a")).process.owners.drain_status(), is_idle=False)
        other = evolve(alone, has_successor=True)
        reasons = []
        rule = drain.Drain(0, on_early_end=lambda subject, reason: reasons.append(reason))
        for now, count in ((-0.1, 0), (0, 1), (0.1, 1)):
            action = rule.review([alone, other], False, OPTIONS.successor_timeout + now)
            self.assertEqual((action, len(reasons)), (drain.Action.WAIT, count))
        self.assertIn("successor_timeout", reasons[0])

    def test_a_stop_ends_a_drain_for_good(self):
        a = self.join("a")
        draining = self.begin(a)
        self.assertEqual(a.membership.record.drain_left(a.wall_time() + 10.5), 50)
        a.owners.stop(self.world.now + 1)
        self.assertTrue(draining.must_end())
        self.begin(a)
        self.assertFalse(a.membership.record.is_draining)

    def test_only_a_successor_with_the_same_known_sockets_replaces_a_worker(self):
        drains = []
        for name, sockets in zip("abcde", ("", "1", "2", "", "1"), strict=True):
            process = self.create(name)
            process.forwarding.sockets = sockets
            process.start()
            if name in "abc":
                drains.append(self.begin(process))
        self.until(lambda: process.has_joined)
        self.pass_time(0.1)
        self.assertEqual([each.is_replaced() for each in drains], [False] * 3)
        self.pass_time(drain.ANNOUNCING_SECONDS + 0.1)
        self.assertEqual([each.is_replaced() for each in drains], [False, True, False])

    def join_sharing(self, names):
        processes = [self.create(name) for name in names]
        for each in processes:
            each.forwarding.sockets = "1"
            each.start()
        others = len(processes) - 1
        self.until(lambda: all(each.has_joined for each in processes))
        self.until(lambda: all(len(each.membership.successors) == others for each in processes))
        return processes

    def ends_soon(self, draining):
        self.pass_time(0.5)
        draining.must_end()
        self.pass_time(drain.UNATTENDED_SECONDS + 0.1)
        return draining.must_end()

    def test_a_drain_that_has_left_its_sockets_ends_once_nobody_accepts_on_them(self):
        a, b, c = self.join_sharing("abc")
        draining = self.begin(a)
        self.close_listeners(draining)
        next_drain = self.begin(b)
        c.owners.stop(math.inf)
        self.assertFalse(self.ends_soon(draining))
        self.close_listeners(next_drain, is_idle=True)
        self.assertTrue(self.ends_soon(draining))

    def test_a_drain_that_has_closed_its_sockets_when_idle_needs_nobody_on_them(self):
        (a,) = self.join_sharing("a")
        draining = self.begin(a)
        self.close_listeners(draining, is_idle=True)
        self.assertFalse(self.ends_soon(draining))

    def test_workers_that_are_signalled_together_do_not_replace_each_other(self):
        processes = [self.create(name) for name in "ab"]
        for each in processes:
            each.forwarding.sockets = "1"
            each.start()
        self.until(lambda: all(each.membership.successors for each in processes))
        processes[1].cut_off(math.inf)
        self.begin(processes[0])
        draining = self.begin(processes[1])
        for _ in range(2):
            self.assertFalse(draining.is_replaced())
            self.pass_time(drain.ANNOUNCING_SECONDS + 0.1)


class KeyDrainTests(Scenario):
    def test_a_draining_worker_takes_only_claimed_keys_and_waits_only_for_its_own(self):
        self.join("b")
        a = self.join("a")
        draining = Draining(a, 60)
        self.assertEqual(self.acquire(a, "x", Use()), STOPPING)
        a.owners.table.keys["lookup"] = LiveKey(a.owners.table.shared, "lookup")
        self.assertTrue(draining.is_idle)
        self.result(a.owners.claim("x"))
        self.assertFalse(draining.is_idle)
