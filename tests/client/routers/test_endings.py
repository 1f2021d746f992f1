"""The rules by which a key ends, which need neither a worker nor a clock."""

import math
from typing import get_args

from attrs import evolve
from twisted.trial.unittest import SynchronousTestCase

from tests.client.routers.scenario import Use
from uring.client.routers import endings
from uring.client.routers.endings import LISTENERS, SOCKETS, Move, MoveAttempt, Outcome, Phase, Stop
from uring.client.routers.options import KeyOptions
from uring.client.routers.uses import UseKind

OPTIONS = KeyOptions(None, idle=60, timeout=12, shutdown_timeout=20, max_keys=5)
KINDS = get_args(UseKind)


def use(kind, **attributes):
    created = Use(kind)
    vars(created).update(attributes)
    return created


class PhaseTests(SynchronousTestCase):
    def phase(self, now, *uses, listeners=LISTENERS):
        return endings.phase(uses, listeners, now, OPTIONS)

    def test_keys_close_if_they_have_only_listeners(self):
        self.assertIs(self.phase(100), Phase.CLOSED)
        self.assertIs(self.phase(100, use("socket"), use("events")), Phase.CLOSED)

    def test_a_call_pauses_its_key_for_a_second_and_then_lets_it_serve(self):
        for kind in ("read", "request", "upload", "download", "background"):
            self.assertIs(self.phase(0.9, use("socket"), use(kind)), Phase.PAUSED, kind)
            self.assertIs(self.phase(1, use(kind, began=1), use(kind)), Phase.SERVING, kind)

    def test_a_task_lets_its_key_serve_immediately(self):
        self.assertIs(self.phase(0, use("task")), Phase.SERVING)

    def test_an_event_stream_is_awaited_unless_it_counts_as_a_listener(self):
        self.assertIs(self.phase(1, use("events"), listeners=SOCKETS), Phase.SERVING)

    def test_keys_serve_again_while_an_interrupted_listener_cleans_up_slowly(self):
        socket = use("socket", interrupted_at=0)
        self.assertIs(self.phase(2.9, socket), Phase.CLOSED)
        self.assertIs(self.phase(3, socket), Phase.SERVING)

    def test_the_grace_is_two_seconds_or_a_third_of_a_short_timeout(self):
        self.assertEqual(endings.grace(OPTIONS), 2)
        self.assertEqual(endings.grace(evolve(OPTIONS, timeout=1.5)), 0.5)


class StopTests(SynchronousTestCase):
    def test_a_stop_closes_interrupts_cancels_abandons_and_gives_up_in_this_order(self):
        stop = Stop(OPTIONS, 100)
        times = stop.close_at, stop.cancel_at, stop.abandon_at, stop.give_up_at(0)
        self.assertEqual(times, (95, 102, 103, 115))

    def test_short_timeouts_shorten_the_time_for_which_a_worker_is_closed(self):
        self.assertEqual(Stop(evolve(OPTIONS, shutdown_timeout=4), 100).close_at, 98)
        self.assertEqual(Stop(evolve(OPTIONS, timeout=2), 100).close_at, 99)

    def test_a_relayed_call_that_begins_during_the_stop_gets_the_full_time(self):
        self.assertEqual(Stop(OPTIONS, 100).deadline_of(50), 100)
        self.assertEqual(Stop(OPTIONS, 100).deadline_of(90), 110)


class CancellationTests(SynchronousTestCase):
    def cancelled(self, now, stop_at=math.inf, **attributes):
        calls = [use(kind, interrupted_at=0, **attributes) for kind in KINDS if kind != "task"]
        return {it.kind for it in calls if endings.must_cancel(it, now, Stop(OPTIONS, stop_at))}

    def test_only_sockets_reads_and_responses_are_cancelled_after_the_grace(self):
        self.assertEqual(self.cancelled(1.9), set())
        for now in (2, 1000):
            self.assertEqual(self.cancelled(now), {"socket", "events", "read", "download"})

    def test_a_call_that_has_noticed_its_disconnect_gets_timeout_to_clean_up(self):
        self.assertEqual(self.cancelled(11.9, has_noticed_disconnect=True), set())
        self.assertEqual(self.cancelled(12, has_noticed_disconnect=True), self.cancelled(2))

    def test_a_call_is_not_cancelled_while_it_is_in_a_thread(self):
        self.assertEqual(self.cancelled(1000, has_thread=True), set())

    def test_a_stop_cancels_every_call_after_the_grace(self):
        self.assertEqual(self.cancelled(6.9, stop_at=5, has_thread=True), set())
        self.assertEqual(self.cancelled(7, stop_at=5, has_thread=True), set(KINDS) - {"task"})


class MoveTests(SynchronousTestCase):
    def setUp(self):
        self.move = Move(OPTIONS)

    def test_a_move_waits_for_a_lasting_use_for_shutdown_timeout(self):
        for kind in ("upload", "download", "task", "request"):
            move = Move(OPTIONS)
            postponed = [move.is_postponed([use(kind)], now) for now in (100, 119.9, 120)]
            self.assertEqual(postponed, [True, True, False], kind)

    def test_listeners_and_young_calls_neither_postpone_a_move_nor_use_up_its_wait(self):
        self.assertFalse(self.move.is_postponed([use("socket"), use("events"), use("read")], 0))
        self.assertTrue(self.move.is_postponed([use("task")], 100))

    def test_a_socket_whose_transfer_keeps_failing_is_closed_ever_more_rarely(self):
        closed_at = []
        for now in range(2000):
            if not self.move.is_postponed([use("socket")], now):
                closed_at.append(now)
                self.move.conclude(Outcome.MOVED, [], True, now)
        self.assertEqual(closed_at, [0, 5, 30, 155, 755, 1355, 1955])

    def test_a_retry_is_not_delayed_if_it_would_interrupt_nothing(self):
        self.move.conclude(Outcome.MOVED, [], True, 0)
        self.assertFalse(self.move.is_postponed([use("read", began=1)], 1))

    def test_an_attempt_that_has_interrupted_nothing_causes_no_backoff(self):
        self.move.conclude(Outcome.WITHDRAWN, [], False, 0)
        self.assertFalse(self.move.is_postponed([use("socket")], 0))

    def test_a_failed_attempt_is_repeated_after_the_backoff_without_another_wait(self):
        self.move.conclude(Outcome.FAILED, [], False, 0)
        self.assertTrue(self.move.is_postponed([], 4.9))
        self.assertFalse(self.move.is_postponed([use("download")], 5))

    def test_a_vnode_that_stays_after_its_keys_have_ended_gets_a_new_wait(self):
        self.move.conclude(Outcome.FAILED, [], False, 0)
        self.move.conclude(Outcome.MOVED, [], False, 5)
        self.assertFalse(self.move.has_failed)
        self.assertTrue(self.move.is_postponed([use("download")], 100))

    def test_only_an_attempt_that_ends_before_the_keys_makes_a_move_slow(self):
        for outcome in Outcome:
            move = Move(OPTIONS)
            move.conclude(outcome, [], False, 0)
            self.assertEqual(move.is_slow, outcome is not Outcome.MOVED, outcome)

    def test_only_a_use_that_another_attempt_would_not_end_prevents_that_attempt(self):
        stragglers = use("request"), use("background"), use("socket", interrupted_at=0)
        others = use("read"), use("download"), use("socket"), use("task")
        self.move.conclude(Outcome.FAILED, stragglers + others, False, 0)
        for each in stragglers:
            self.assertTrue(self.move.is_postponed([each], 1000), each.kind)
        self.assertFalse(self.move.is_postponed(others, 1000))

    def test_a_post_that_has_begun_to_stream_no_longer_prevents_the_next_attempt(self):
        post = use("request")
        self.move.conclude(Outcome.FAILED, [post], False, 0)
        post.kind = "download"
        self.assertFalse(self.move.is_postponed([post], 5))


class AttemptTests(SynchronousTestCase):
    def setUp(self):
        self.move = Move(OPTIONS)
        self.attempt = MoveAttempt(self.move, began=0)

    def interrupted(self, now):
        return {kind for kind in KINDS if self.attempt.must_interrupt(use(kind), now)}

    def test_nothing_is_interrupted_until_the_young_calls_have_ended(self):
        self.assertIsNone(self.attempt.review([use("socket"), use("request")], 0.5))
        self.assertEqual(self.interrupted(0.5), set())
        self.assertIsNone(self.attempt.review([use("socket")], 0.6))
        self.assertIn("socket", self.interrupted(0.6))

    def test_an_attempt_is_withdrawn_if_a_call_turns_out_to_be_long(self):
        self.assertIs(self.attempt.review([use("request")], 1), Outcome.WITHDRAWN)

    def test_a_closed_vnode_interrupts_sockets_and_tasks_and_after_the_grace_its_streams(self):
        self.attempt.review([], 0)
        self.attempt.review([], 1)
        self.assertEqual(self.interrupted(1.9), {"socket", "task"})
        self.assertEqual(self.interrupted(2), {"socket", "task", "upload", "download", "events"})

    def test_long_polls_are_interrupted_after_the_grace_once_an_attempt_has_failed(self):
        self.move.conclude(Outcome.FAILED, [], False, -10)
        self.attempt.review([use("read")], 0)
        self.assertNotIn("read", self.interrupted(1.9))
        self.assertEqual(set(KINDS) - self.interrupted(2), {"request", "background"})

    def test_an_attempt_fails_if_a_use_outlasts_timeout(self):
        self.attempt.review([], 0)
        self.assertIsNone(self.attempt.review([use("request")], 11.9))
        self.assertIs(self.attempt.review([use("request")], 12), Outcome.FAILED)

    def test_an_attempt_waits_for_a_cleanup_that_is_about_to_be_cancelled(self):
        self.attempt.review([], 0)
        stream = use("events", interrupted_at=2)
        self.assertIsNone(self.attempt.review([stream], 14.9))
        self.assertIs(self.attempt.review([stream], 15), Outcome.FAILED)

    def test_an_attempt_does_not_wait_for_a_cleanup_in_a_thread(self):
        self.attempt.review([], 0)
        stream = use("events", interrupted_at=2, has_thread=True)
        self.assertIs(self.attempt.review([stream], 12), Outcome.FAILED)

    def test_the_lifespans_get_timeout_after_the_last_use(self):
        self.attempt.review([use("socket")], 5)
        self.assertIsNone(self.attempt.review([], 16.9))
        self.assertIs(self.attempt.review([], 17), Outcome.FAILED)
