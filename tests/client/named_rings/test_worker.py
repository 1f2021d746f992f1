"""What a worker refuses to serve, to drop and to join."""

import json
from unittest.mock import Mock

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from tests.client.named_rings.scenario import SIZE, Scenario, enter
from tests.long.sim.rings.machine import PORT, TTL
from tests.selection import slow
from uring.client import NotOwner
from uring.client.named_rings import state_file
from uring.client.named_rings.calls import RingCalls
from uring.client.named_rings.gates import Gates
from uring.client.named_rings.stored_state import StoredState
from uring.client.workers.channel import Channel
from uring.client.workers.errors import StepFailed
from uring.core.recipes.rings.copies import CopyState
from uring.errors import Conflict, NotFound, Unavailable
from uring.utils.runtime.errors import Unreachable

LAST = SIZE - 1


class ServingTests(Scenario):
    @slow
    def test_a_request_fails_while_the_worker_has_no_lease(self):
        self.start(self.a)
        self.a.process.cut_off(60)
        self.run_for(TTL)
        self.assert_fails(Unavailable, "has lost its lease", enter(self.a.worker, 0))

    @slow
    def test_a_request_for_a_stopped_worker_says_how_to_continue(self):
        self.start_filled(self.a, self.b)
        self.stop(self.b)
        self.run_for(0.1)
        self.assert_fails(Unavailable, "uring ring abandon", enter(self.a.worker, LAST))

    @slow
    def test_a_request_for_a_vnode_without_an_owner_fails(self):
        self.start(self.b)
        worker = self.result(self.joining(self.a).__aenter__())
        self.assertTrue(self.result(worker.leave()))
        self.stop(self.b)
        self.result(self.ring.abandon("b"))
        self.result(self.ring.delete())
        self.result(self.ring.create(SIZE))
        self.run_for(0.1)
        self.assert_fails(Unavailable, "has no owner", enter(worker, 0))

    @slow
    def test_a_request_for_a_suspended_vnode_asks_for_a_recovery(self):
        self.start_filled(self.a)
        self.replace_cluster()
        self.until(lambda: self.logged("waits for a recovery"))
        self.assert_fails(Unavailable, "uring ring recover", enter(self.a.worker, 0))

    def test_an_owner_without_the_data_does_not_serve(self):
        self.start(self.a)
        self.result(self.a.worker._resources.stored_state.save({0: CopyState()}))
        self.revoke_lease(self.a)
        self.until(lambda: self.logged("has missing data"))
        self.assert_fails(Unavailable, "is missing", enter(self.a.worker, 0))

    @slow
    def test_a_request_for_another_workers_vnode_is_refused_without_waiting(self):
        self.start_filled(self.a, self.b)
        began = self.world.now
        error = self.assertRaises(NotOwner, self.result, enter(self.a.worker, LAST, timeout=1.0))
        self.assertEqual(error.owner.name, "b")
        self.assertLess(self.world.now - began, 1.0)

    def test_a_request_needs_either_a_key_or_a_vnode(self):
        self.start(self.a)
        self.assertRaises(TypeError, self.a.worker.serving)
        self.assertRaises(TypeError, self.a.worker.serving, "key", vnode=0)

    def test_an_open_block_cannot_be_entered_again(self):
        self.start(self.a)
        block = self.a.worker.serving(vnode=0)
        self.result(block.__aenter__())
        self.assert_fails(RuntimeError, "this block is open", block.__aenter__())

    @slow
    def test_a_vnode_is_not_opened_under_a_lease_that_has_ended(self):
        self.start_filled(self.a)
        self.start(self.b)
        self.settle()
        self.stop(self.b)
        gates = self.patch(Gates, "open", Mock())
        syncs = []

        async def save(stored_state, copy_states):
            syncs.append(Deferred())
            await syncs[-1]

        saving = self.patch(StoredState, "save", save)
        self.b.turn_on()
        self.until(lambda: syncs)
        self.revoke_lease(self.b)
        self.until(lambda: self.logged("has stopped serving"))
        saving.restore()
        syncs[0].callback(None)
        Gates.open.assert_not_called()
        gates.restore()
        self.until(lambda: len(self.b.vnodes) == SIZE // 2)

    @slow
    def test_nothing_is_dropped_under_a_lease_that_has_ended(self):
        self.start_filled(self.a)
        self.start(self.b)
        copy_states = self.a.worker._resources.stored_state.copy_states
        self.until(lambda: any(copy_state.kind == "dropping" for copy_state in copy_states))
        self.a.worker._membership.end_session("")
        self.a.process.cut_off(60)
        self.run_for(1.0)
        self.assertEqual(self.logged("a.1: drop("), [])

    @slow
    def test_a_drop_that_outlasts_its_lease_is_not_reported_as_failed(self):
        self.start_filled(self.a)
        waiting = self.hold_up(self.a, "drop")
        self.start(self.b)
        self.until(lambda: waiting)
        self.revoke_lease(self.a)
        self.run_for(1.0)
        self.assertEqual(self.logged("drop has not returned"), [])

    @slow
    def test_a_failing_storage_logs_one_traceback_in_a_minute(self):
        self.start_filled(self.a)
        self.start(self.b)
        self.b.process.storage.work = self.b.process.storage.fail
        self.run_for(5.0)
        self.assertEqual(len(self.logged("has failed")), 1)


class LifecycleTests(Scenario):
    @slow
    def test_a_worker_that_has_left_and_exited_can_be_asked_to_leave_again(self):
        self.start(self.a)
        worker = self.result(self.joining(self.b).__aenter__())
        self.assertTrue(self.result(worker.leave()))
        self.result(worker.__aexit__(None, None, None))
        self.assertTrue(self.result(worker.leave()))

    def test_a_worker_that_has_exited_cannot_leave_and_frees_its_port(self):
        worker = self.result(self.joining(self.a).__aenter__())
        self.result(worker.__aexit__(None, None, None))
        self.assert_fails(RuntimeError, "only a running worker", worker.leave())
        network = self.a.process.runtime.network(None)
        self.assertRaises(
            Unreachable,
            self.result,
            network.connect(f"a:{PORT}", Channel(self.a.process.runtime), 1),
        )

    def test_a_worker_is_entered_only_once(self):
        worker = self.joining(self.a)
        self.assert_fails(RuntimeError, "only a running worker", worker.leave())
        self.assertRaises(RuntimeError, worker.serving, vnode=0)
        self.result(worker.__aenter__())
        self.assert_fails(RuntimeError, "already been used", worker.__aenter__())
        self.result(worker.__aexit__(None, None, None))
        self.assert_fails(RuntimeError, "only a running worker", worker.leave())
        self.assert_fails(Unavailable, "has exited", enter(worker, 0))

    @slow
    def test_a_restart_cancels_a_departure_whose_request_arrives_later(self):
        self.start_filled(self.a, self.b)
        calls = RingCalls(self.ring._context, self.ring.name)
        for lease in (0, self.state().processes["b"].lease):
            self.stop(self.b)
            self.start(self.b)
            self.result(calls.leave("b", self.b.instance, lease))
            self.run_for(TTL)
            self.settle()
            self.assertEqual((self.state().members["b"].weight, len(self.b.vnodes)), (1, SIZE // 2))

    @slow
    def test_a_departure_does_not_interrupt_its_own_worker(self):
        self.start_filled(self.a, self.b)
        leave = RingCalls.leave

        async def answer_late(calls, *arguments):
            has_left = await leave(calls, *arguments)
            await self.b.process.sleep(0.5)
            return has_left

        self.patch(RingCalls, "leave", answer_late)
        self.assertTrue(self.result(self.b.worker.leave()))
        self.assertEqual(self.logged("joins again"), [])

    def test_a_name_that_stays_in_use_is_refused(self):
        self.start(self.a)
        second = self.joining(self.b, worker="a")
        self.assert_fails(Conflict, "another process runs as 'a'", second.__aenter__())

    def test_a_worker_that_loses_its_lease_while_it_joins_does_not_start(self):
        joining = self.begin(self.joining(self.a).__aenter__())
        self.until(lambda: self.logged("sends join"))
        waiting, resume = self.hold_up_writes(self.a)
        self.until(lambda: waiting)
        self.revoke_lease(self.a)
        self.run_for(0.1)
        resume()
        self.assertIn("lost its lease", str(self.assertRaises(Unavailable, self.finish, joining)))

    def test_a_worker_whose_cluster_goes_back_while_it_joins_does_not_start(self):
        worker = self.joining(self.a)
        joining = self.begin(worker.__aenter__())
        self.until(lambda: worker._resources.stored_state.memory)
        follower = worker._resources.follower
        follower.state = replace(follower.state, revision=0)
        follower._update = lambda state: None
        self.assertIn("back in time", str(self.assertRaises(Unavailable, self.finish, joining)))

    @slow
    def test_a_ring_that_does_not_exist_has_no_size_and_no_recovery(self):
        ring = self.operator.client.ring("none")
        self.assertRaises(RuntimeError, getattr, ring, "size")
        self.assert_fails(NotFound, "there is no ring", ring.read_size())
        self.assert_fails(NotFound, "there is no ring", ring.recover())

    def test_a_read_that_the_replacement_of_the_cluster_overtakes_fails(self):
        follower = self.ring._follower
        follower.observers.append(lambda: follower.state and follower.cluster_replaced())
        self.assert_fails(Unavailable, "replaced", follower.read())


class DirectoryTests(Scenario):
    def edit(self, **fields):
        file = self.a.disk.volume.names[f"{self.a.directory}/{state_file.NAME}"]
        file.data = json.dumps(json.loads(file.data) | fields).encode()

    def assert_damaged(self, **fields):
        self.start(self.a)
        self.stop(self.a)
        self.edit(**fields)
        self.assert_fails(Conflict, "is damaged", self.joining(self.a).__aenter__())

    def test_a_directory_of_a_newer_release_is_refused(self):
        self.assert_damaged(format=99)

    def test_a_directory_that_lacks_marks_is_refused(self):
        self.assert_damaged(marks=[])

    def test_a_directory_that_does_not_decode_is_refused(self):
        self.assert_damaged(marks="none")

    def test_the_directory_of_another_worker_or_ring_is_refused(self):
        self.start(self.a)
        self.stop(self.a)
        for ring, worker in ((self.ring.name, "b"), ("other", "a")):
            self.edit(ring=ring, worker=worker)
            self.assert_fails(Conflict, "belongs to the worker", self.joining(self.a).__aenter__())

    def test_a_worker_does_not_join_if_it_cannot_store_the_attempt(self):
        self.patch(StoredState, "sync", Mock(side_effect=StepFailed("the disk has failed")))
        self.assert_fails(Unavailable, "the disk has failed", self.joining(self.a).__aenter__())
        self.assertEqual(self.state().members, {})

    def test_a_directory_is_not_written_after_it_is_unlocked(self):
        self.joining(self.a)
        stored_state = StoredState(self.a.process.runtime, self.a.directory, "ring", "a")
        self.result(stored_state.open())
        stored_state.remember(self.state())
        stored_state.close()
        self.assert_fails(StepFailed, "the worker has exited", stored_state.sync())
