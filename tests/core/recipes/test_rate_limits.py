"""The rules of rate limits."""

from hypothesis import example, given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from uring.core.recipes.rate_limits import (
    HORIZON_SECONDS_MAX,
    POSTPONE_SECONDS,
    POSTPONE_SPACING_SECONDS,
    PREFIX,
    LimitedCall,
    Postponed,
    State,
    portable_value,
)

NOW = 1000.0
ERROR = 1e-6
seconds = st.integers(0, 400).map(lambda quarters: quarters / 4)
intervals = st.sampled_from([1 / 64, 0.25, 1.0, 8.0, 4096.0])
times = seconds.map(lambda each: NOW - 50 + each)
states = st.builds(State, st.just(NOW), times, times, times, intervals, has_horizon=st.just(True))
calls = st.builds(
    lambda cost, spare, interval: LimitedCall(cost, cost + spare, interval),
    st.integers(1, 5),
    st.integers(0, 5),
    intervals,
)
steps = st.lists(
    st.tuples(
        st.sampled_from(["call", "call", "refund", "refund several", "pause", "sleep"]),
        st.integers(0, 11),
    ),
    max_size=40,
)
REFILL = [("call", 3), ("call", 0)]


class CallTests(SynchronousTestCase):
    @given(st.integers(1, 4), steps)
    @example(4, [("call", 3), ("call", 3), ("call", 0), ("refund", 1), ("refund", 0), *REFILL])
    def test_calls_that_are_not_refunded_keep_the_limit(self, burst, steps):
        state = State()
        now = NOW
        made = []
        for step, number in steps:
            if step == "call":
                call = LimitedCall(1 + number % burst, burst, 1.0)
                state, time = state.reserve(now, call)
                self.assertGreaterEqual(time, max(now, state.paused_until))
                made.append((time, call))
            elif step == "refund" and made:
                time, call = made.pop(number % len(made))
                state = state.refund(now, call, time)
            elif step == "refund several":
                unused = slice(number % 3, None, 1 + number % 2)
                state = state.refund_all(now, made[unused])
                del made[unused]
            elif step == "pause":
                state = state.pause(now + number / 4)
            else:
                now += number / 4
        for start, _ in made:
            for end in (time for time, _ in made if time >= start):
                cost = sum(call.cost for time, call in made if start <= time <= end)
                self.assertLessEqual(cost, burst + end - start)

    @given(states, calls, seconds)
    def test_refund_of_the_last_call_frees_its_slot(self, state, call, delay):
        reserved, time = state.reserve(NOW, call)
        refunded = reserved.refund(NOW + delay, call, time)
        self.assertEqual(refunded.slot(NOW + delay, call), state.slot(NOW + delay, call))

    @given(states, calls, times, seconds)
    def test_horizon_is_short_and_grows_with_the_wait(self, state, call, since, longer):
        slot = state.slot(NOW, call._replace(cost=1))
        junior = state.reservable_from(NOW, call, since)
        senior = state.reservable_from(NOW, call, since - longer)
        self.assertTrue(slot - HORIZON_SECONDS_MAX <= senior <= junior < slot)

    @given(states, intervals)
    def test_changed_rate_never_delays_a_call_or_frees_a_reserved_slot(self, state, interval):
        changed = state.at_rate(NOW, interval)
        self.assertLessEqual(changed.busy_until, state.busy_until)
        self.assertGreaterEqual(
            changed.busy_until, min(state.busy_until, NOW + HORIZON_SECONDS_MAX)
        )
        self.assertEqual(changed.at_rate(NOW, interval), changed)
        if interval >= state.interval:
            self.assertEqual(changed, state)


class StoredValueTests(SynchronousTestCase):
    @given(states, st.integers(1, 2**32))
    def test_stored_value_stands_for_the_state(self, state, version):
        stored = State.decode(state.for_version(version).encode())
        self.assertEqual(stored.at_version(version).busy_until, state.busy_until)

    @given(states, st.integers(1, 10**6), st.integers(1, 10**6))
    def test_portable_value_means_the_same_at_any_version(self, state, version, other):
        value = portable_value(PREFIX + "a", state.for_version(version).encode(), version)
        self.assertEqual(State.decode(value).at_version(other), state.for_any_version())

    def test_other_values_are_portable_as_they_are(self):
        for key, value in (("a", '{"interval": 1}'), (PREFIX + "a", b"\xff"), (PREFIX, '{"a": 1}')):
            self.assertEqual(portable_value(key, value, 5), value)


class PostponementTests(SynchronousTestCase):
    @given(seconds, intervals, st.integers(1, 50), st.floats(0, 1e6))
    def test_jobs_come_back_in_order_and_soon(self, delay, cost, jobs, abandoned_queue):
        state = State(queue_end=NOW + abandoned_queue)
        previous = 0
        for ahead in range(jobs):
            state, time = state.postpone(NOW, NOW + delay, cost, 0)
            self.assertGreaterEqual(time, NOW + min(delay, POSTPONE_SECONDS))
            self.assertGreater(time, previous + min(cost, POSTPONE_SPACING_SECONDS) - ERROR)
            self.assertLess(time, NOW + POSTPONE_SECONDS + ahead * POSTPONE_SPACING_SECONDS + ERROR)
            previous = time
        self.assertEqual(state.busy_until, 0)

    @given(times, times, intervals)
    def test_turn_of_the_jobs_is_followed_by_one_of_the_others(self, time, until, turn):
        jobs = Postponed(until, 0, turn)
        end = jobs.turn_end(time)
        self.assertTrue(time <= end <= max(time, min(until, time + max(turn, 1))))
        self.assertEqual(jobs.turn_end(end), end)

    @given(states, calls, seconds, seconds)
    def test_caller_gives_way_only_if_it_can_wait_longer(self, state, call, job_wait, wait):
        state, _ = state.postpone(NOW, state.slot(NOW, call), call.seconds, job_wait)
        end = state.gives_way_until(NOW, call, wait, NOW + wait)
        if end is not None:
            self.assertGreater(wait, job_wait)
            self.assertLessEqual(end + call.seconds, NOW + wait)
