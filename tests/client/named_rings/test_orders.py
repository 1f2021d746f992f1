"""What a worker with a backup does about a cancelled order, and what it advises."""

from unittest.mock import Mock

from tests.client.named_rings.scenario import SIZE, Scenario, enter
from tests.selection import slow
from uring.client.named_rings.calls import RingCalls
from uring.client.named_rings.storage import BackupSource
from uring.errors import Unavailable


class OrderTests(Scenario):
    def setUp(self):
        super().setUp()
        self.unfinished_swaps = []
        self.source = Mock(BackupSource)
        self.source.has_files.return_value = False
        self.source.is_of_earlier_ring.return_value = False
        self.source.list_replaced.return_value = []

    def join(self):
        joining = self.joining(self.a)
        self.a.process.storage._bind_to_ring_worker = self.bind
        return self.result(joining.__aenter__())

    def bind(self, binding):
        binding.link.source = self.source
        binding.link.unfinished_swaps = self.unfinished_swaps

    @slow
    def test_a_swap_that_still_fails_after_a_restart_closes_only_its_vnode(self):
        self.start(self.a)
        self.settle()
        self.stop(self.a)
        self.unfinished_swaps = [1]
        self.source.finish_swap.side_effect = OSError("no space")
        worker = self.join()
        self.result(enter(worker, 0))
        self.assertRaises(Unavailable, self.result, enter(worker, 1))
        self.assertTrue(self.logged("vnode 1: no space"))
        self.source.finish_swap.side_effect = None
        self.result(enter(worker, 1, timeout=5))

    @slow
    def test_a_rollback_that_is_cancelled_during_its_drain_revokes_no_block(self):
        async def block():
            async with worker.serving(vnode=0):
                await self.a.process.sleep(2)

        worker = self.join()
        self.settle()
        state = self.state()
        outcome = self.begin(block())
        backup = {"backup": "id", "size": SIZE, "lineages": sorted(state.lineages)}
        order = {"vnode": 0, "token": state.vnodes[0].token, "manifest": 1, "files": ["7"]}
        self.result(self.ring._calls.change("RollBackVnode", **backup, **order))
        self.run_for(0.5)
        self.result(self.ring._calls.change("RecoverRing", force=True))
        self.run_for(0.5)
        self.result(enter(worker, 0, timeout=0.2))
        self.finish(outcome)
        self.settle()
        self.source.begin_swap.assert_not_called()
        self.assertEqual(self.state().record.rolled_back, ())

    @slow
    def test_a_load_that_overtakes_the_begin_of_new_vnodes_is_not_disputed(self):
        step = RingCalls.step

        async def lose_begin(calls, operation, **fields):
            if operation == "BeginVnodes":
                raise Unavailable("no answer")
            return await step(calls, operation, **fields)

        self.patch(RingCalls, "step", lose_begin)
        self.join()
        self.until(lambda: all(self.a.disk.copy_states[it].kind == "held" for it in range(SIZE)))
        backup = {"backup": "id", "size": SIZE, "lineages": [1]}
        self.result(self.ring._calls.change("LoadVnodes", everything=True, **backup))
        self.run_for(10)
        self.assertEqual(self.state().suspended, 0)
        self.assertEqual(self.source.finish_swap.call_count, SIZE)

    def leave_with_failing_listing(self, seconds):
        """Return the ring's members, after "a" has left."""

        def list_replaced():
            if self.world.now < works_at:
                raise OSError("the disk is busy")
            return [(0, "folder")]

        self.start(self.b)
        self.settle()
        works_at = self.world.now + seconds
        self.source.list_replaced.side_effect = list_replaced
        self.assertTrue(self.result(self.join().leave(30)))
        return self.state().members

    @slow
    def test_a_worker_announces_its_replaced_files_before_it_leaves(self):
        self.assertEqual(self.leave_with_failing_listing(3)["a"].replaced, (0,))

    @slow
    def test_a_worker_that_cannot_list_its_replaced_files_still_leaves(self):
        self.assertNotIn("a", self.leave_with_failing_listing(3600))

    def test_a_served_vnode_is_no_longer_flagged_as_unserved(self):
        self.join()
        self.settle()
        self.assertEqual({each.is_unserved for each in self.a.disk.copy_states.values()}, {False})

    def test_a_new_ring_does_not_log_its_advice_for_each_vnode(self):
        self.source.is_of_earlier_ring.return_value = True
        self.join()
        self.run_for(3)
        retry, problem = self.logged("--everything")
        self.assertIn(f"and {SIZE - 1} more", retry)
        self.assertNotIn("will retry", problem)

    def test_the_advice_for_missing_data_names_the_backup_first(self):
        unusable = self.join()._membership.reconciler.unusable
        state = self.state()
        unusable.missing[0] = state.vnodes[0].generation
        unusable.report(state)
        self.assertRegex(self.logged("no current copy")[0], "--from BACKUP --lost a.*--force")
