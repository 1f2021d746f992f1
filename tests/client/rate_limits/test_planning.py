"""The slots that one transaction reserves."""

from twisted.trial.unittest import SynchronousTestCase

from uring.core.rate_limits.planning import Round, Waiter
from uring.core.rate_limits.storage import Now
from uring.core.recipes.rate_limits import LimitedCall, State


class RoundTests(SynchronousTestCase):
    def test_burst_that_is_late_several_times_gets_all_its_slots(self):
        waiters = [Waiter(LimitedCall(1, 20, 2.0), 0, 0, None) for _ in range(20)]
        state = State()
        late = []
        for now in (1, 2, 3, 4):
            state, plan = Round(waiters, late, now - 0.05, 0).plan(state, Now(now, now))
            late = list(plan.slots.values())
            self.assertEqual(len(late), len(waiters), now)
            # One caller makes its call, and blocks the event loop until the others are late.
            del waiters[0], late[0]
