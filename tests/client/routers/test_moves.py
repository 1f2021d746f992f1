"""How a handoff ends the keys of a vnode, with real gates and on a simulated clock."""

import math
from contextlib import contextmanager
from types import SimpleNamespace

from attrs import evolve
from twisted.internet.defer import Deferred

from tests.client.routers.table_scenario import GRACE, MOMENT, TIMEOUT, TableScenario
from uring.client.named_rings.gates import FIRST_SECONDS, Gates
from uring.client.routers.endings import LASTING_SECONDS
from uring.client.routers.moves import Moves
from uring.utils.runtime.base import Condition

VNODE = 1


class Problems(dict):
    def report(self, number, text):
        self[number] = text

    def resolve(self, number):
        self.pop(number, None)


class MoveTestCase(TableScenario):
    def setUp(self):
        super().setUp()
        self.problems = Problems()
        self.gates = Gates(lambda function: function(), lambda vnode: None)
        self.gates.open(VNODE, self.lease)
        resources = SimpleNamespace(
            gates=self.gates,
            runtime=self.runtime,
            changes=Condition(self.runtime),
            problems=lambda *arguments: self.problems,
        )
        self.moves = Moves(self.table, resources)

    async def operate(self, live):
        self.gates.enter(VNODE, live, is_urgent=False)
        try:
            await super().operate(live)
        finally:
            self.gates.exit(VNODE, live)

    def configure(self, **changes):
        shared = self.table.shared
        shared.options = evolve(shared.options, **changes)

    @contextmanager
    def attempt(self):
        self.gates.drain(VNODE)
        with self.moves.draining([VNODE]):
            yield
        self.gates.reopen(VNODE)


class BatchTests(MoveTestCase):
    def assertGoesAlone(self):
        self.assertTrue(self.moves.goes_alone(VNODE))
        self.assertGreater(self.moves.patience(VNODE), TIMEOUT)

    def assertJoinsBatch(self):
        self.assertFalse(self.moves.goes_alone(VNODE))
        self.assertEqual(self.moves.patience(VNODE), FIRST_SECONDS)

    def test_a_vnode_without_keys_joins_a_batch_and_is_not_reviewed(self):
        for lifespan in (self.lifespan, None):
            self.configure(lifespan=lifespan)
            self.assertJoinsBatch()
            self.assertEqual(self.moves.review(0), math.inf)

    def test_a_vnode_with_a_lifespan_to_end_goes_alone(self):
        self.begin()
        self.assertGoesAlone()

    def test_without_a_lifespan_a_vnode_joins_a_batch_while_its_requests_are_young(self):
        self.configure(lifespan=None)
        self.begin()
        self.assertJoinsBatch()
        self.pass_time(LASTING_SECONDS)
        self.assertGoesAlone()

    def test_a_vnode_that_its_batch_has_left_behind_goes_alone(self):
        self.configure(lifespan=None)
        self.begin()
        with self.attempt():
            self.pass_time(FIRST_SECONDS)
        self.assertGoesAlone()


class AttemptTests(MoveTestCase):
    def test_the_gate_and_the_keys_reopen_once_a_request_turns_out_to_be_long(self):
        self.begin()
        with self.attempt():
            self.assertFalse(self.admits(self.live))
            self.assert_happens_at(LASTING_SECONDS, lambda: self.gates.is_open(VNODE))
            self.assertTrue(self.admits(self.live))
        self.assertEqual(self.problems, {})

    def test_an_attempt_that_was_cut_short_interrupts_nothing_later(self):
        stream = self.begin("events")
        self.gates.drain(VNODE)
        with self.moves.draining([VNODE]):
            self.pass_time(MOMENT)
        self.pass_time(GRACE + MOMENT)
        self.assertFalse(stream.is_interrupted)


class ReportTests(MoveTestCase):
    def fail_attempt(self):
        with self.attempt():
            self.pass_time(TIMEOUT + MOMENT)

    def begin_overlong_request(self):
        self.configure(shutdown_timeout=0)
        self.begin()

    def test_a_request_that_does_not_return_is_blamed(self):
        self.begin_overlong_request()
        self.fail_attempt()
        self.assertIn("a request or a task of the key 'x' has not returned", self.problems[VNODE])

    def test_a_lifespan_whose_exit_raises_is_blamed(self):
        self.exiting = Deferred()
        use = self.begin()
        self.live.leave(use)
        with self.attempt():
            self.pass_time(MOMENT)
            self.exiting.errback(OSError("cannot save"))
            self.pass_time(MOMENT)
        self.assertIn("the lifespan of the key 'x' has failed to end", self.problems[VNODE])

    def test_a_lifespan_whose_exit_hangs_is_blamed(self):
        self.exiting = Deferred()
        use = self.begin()
        self.live.leave(use)
        self.fail_attempt()
        self.assertIn("lifespan has not ended in time", self.problems[VNODE])

    def test_the_report_ends_when_the_vnode_no_longer_has_to_move(self):
        self.begin_overlong_request()
        self.fail_attempt()
        self.assertIn(VNODE, self.problems)
        self.moves.forget(VNODE)
        self.assertEqual(self.problems, {})
