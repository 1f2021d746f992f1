"""Real workers keep every copy that may be the last, and refuse outdated directories."""

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from tests.client.named_rings.copy_scenario import CopyScenario
from tests.client.named_rings.scenario import SIZE, enter
from tests.long.sim.rings.machine import TTL
from tests.selection import slow
from uring.client.named_rings import membership
from uring.client.named_rings.calls import RingCalls
from uring.client.named_rings.handoff_sender import Handoffs, Transfer
from uring.client.named_rings.storage import Storage
from uring.client.named_rings.stored_state import StoredState
from uring.client.workers.errors import StepFailed
from uring.core.named_rings.store import NamedRing
from uring.core.recipes.rings.copies import CopyState
from uring.errors import Conflict, Forbidden, NotFound, Unavailable
from uring.request_handlers.rings import named_rings as requests
from uring.request_handlers.rings import ring_workers

ALL = set(range(SIZE))
LAST = SIZE - 1


class HandoffTests(CopyScenario):
    @slow
    def test_a_received_copy_that_nobody_commits_is_kept_but_lets_the_ring_settle(self):
        async def give_up(*arguments):
            raise StepFailed("the target's last reply was lost")

        def cancel_moves(draft):
            draft.vnodes = [replace(each, target=each.owner) for each in draft.vnodes]

        self.enter(self.a)
        self.fill(self.a, 1)
        self.patch(Transfer, "commit", give_up)
        self.enter(self.b)
        self.until(lambda: self.b.disk.copy_states[LAST].kind == "received")
        self.patch(Handoffs, "start", lambda *_: None)
        engine = self.world.leader().node.engine
        self.result(NamedRing(engine, self.ring.name).change(cancel_moves))
        self.settle()
        self.assertEqual((self.a.vnodes, self.stored(self.b)[LAST]), (ALL, (1,)))

    @slow
    def test_a_sender_keeps_its_copy_until_the_receiver_confirms(self):
        self.enter(self.a)
        self.fill(self.a, 1)
        ignoring = self.patch(ring_workers.UpdateCopies, "apply", lambda request, draft: None)
        self.enter(self.b)
        self.until(lambda: len(self.b.vnodes) == SIZE // 2)
        self.assertFalse(self.result(self.ring.wait(0.3)))
        self.assertEqual(self.stored(self.a).keys(), ALL)
        ignoring.restore()
        self.settle()
        self.assertEqual(self.stored(self.a).keys(), self.a.vnodes)
        self.assertEqual([each.copies for each in self.state().vnodes], [()] * SIZE)

    @slow
    def test_transfers_are_confirmed_while_another_handoff_is_stuck(self):
        worker = self.enter(self.a)
        self.fill(self.a, 1)
        self.result(worker.serving(vnode=LAST).__aenter__())
        self.enter(self.b)
        self.until(lambda: self.b.vnodes and self.stored(self.a).keys() == ALL - self.b.vnodes)

    def test_a_copy_that_must_be_kept_cannot_be_given_up(self):
        worker = self.enter(self.a)
        giving_up = worker._resources.give_up(
            worker._membership.session, {0: CopyState("dropping")}
        )
        self.assert_fails(StepFailed, "must be kept", giving_up)

    @slow
    def test_a_departure_avoids_a_dead_worker(self):
        for machine in (self.a, self.b, self.c):
            self.enter(machine)
        self.settle()
        self.b.process.crash(loses_power=False)  # its lease is still valid
        self.assertTrue(self.result(self.a.worker.leave(5 * TTL)))

    def test_a_vnode_whose_first_piece_cannot_be_loaded_is_not_dumped_to_its_end(self):
        self.enter(self.a)
        pieces = []

        async def dump(vnode):
            for _ in range(1000):
                pieces.append(vnode)
                yield b"1"

        self.a.process.storage.dump = dump
        self.enter(self.b)
        self.b.process.storage.load = lambda vnode, piece: self.b.process.storage.fail()
        self.until(lambda: self.logged("load has raised"))
        self.assertLess(len(pieces), 200)


@slow
class RivalTests(CopyScenario):
    def test_a_recovery_needs_a_preference_and_keeps_the_losing_copies(self):
        self.start_rivals()
        self.assertFalse(self.result(self.ring.recover()))
        self.assertIn("'a'", self.state().record.cause)
        plan = self.result(self.ring.plan_recovery())
        self.assertEqual({(it["outcome"], len(it["copies"])) for it in plan}, {("contested", 2)})
        self.assertFalse(self.result(self.ring.recover(force=True)))
        self.assertTrue(self.result(self.ring.recover(force=True, prefer="a")))
        self.run_for(2.0)
        self.assertEqual((self.a.vnodes, self.stored(self.b)), (ALL, dict.fromkeys(ALL, (2,))))
        self.assertEqual(self.result(self.ring.kept_copies("b")).keys(), ALL)

    def test_an_operator_can_prefer_the_copies_that_have_lost(self):
        self.start_rivals()
        self.result(self.ring.recover(force=True, prefer="a"))
        self.assert_fails(ValueError, "force", self.ring.recover(prefer="b"))
        self.assertTrue(self.result(self.ring.recover(force=True, prefer="b")))
        self.until(lambda: self.b.vnodes == ALL)
        self.assertEqual(self.result(self.ring.kept_copies("a")).keys(), ALL)

    def test_a_preview_shows_the_served_copies_that_a_preference_would_replace(self):
        self.start_rivals()
        self.result(self.ring.recover(force=True, prefer="a"))
        plan = self.result(self.ring.plan_recovery("b"))
        self.assertEqual([(it["choice"], len(it["copies"])) for it in plan], [("b", 2)] * SIZE)
        state = self.state()
        self.assertEqual((self.a.vnodes, state.needs_reports, state.reported), (ALL, False, ()))

    def test_no_transfer_is_attempted_while_the_target_keeps_a_copy(self):
        self.start_rivals()
        self.result(self.ring.recover(force=True, prefer="a"))
        self.run_for(2.0)
        self.assertEqual(self.logged("in the way"), [])
        (summary,) = self.result(self.operator.client.all_rings())
        self.assertIn("uring ring discard", summary["stuck"][0]["text"])

    def test_a_returning_worker_keeps_a_discarded_copy_while_its_owner_is_down(self):
        self.start_rivals()
        self.result(self.ring.recover(force=True, prefer="a"))
        self.exit(self.b)
        self.result(self.ring.discard("b", self.result(self.ring.kept_copies("b"))))
        self.run_for(1.0)
        self.exit(self.a)
        self.enter(self.b)
        self.run_for(2.0)
        self.assertEqual(self.stored(self.b).keys(), ALL)
        self.enter(self.a)
        self.settle()
        self.assertEqual(self.stored(self.b), dict.fromkeys(self.b.vnodes, (1,)))

    def test_abandoning_the_winner_deletes_no_kept_copy(self):
        self.start_rivals()
        self.result(self.ring.recover(force=True, prefer="a"))
        self.exit(self.a)
        self.result(self.ring.abandon("a"))
        self.run_for(2 * TTL)
        self.assertEqual((self.state().disputed, self.stored(self.b).keys()), (SIZE, ALL))

    def test_discard_deletes_only_the_named_copies_of_served_vnodes(self):
        self.start_rivals()
        self.result(self.ring.recover(force=True, prefer="a"))
        kept = self.result(self.ring.kept_copies("b"))
        self.assertEqual(self.result(self.ring.discard("b", {0: kept[0], 1: "0" * 16})), [1])
        self.until(lambda: 0 not in self.stored(self.b))
        self.exit(self.a)
        self.assertEqual(self.result(self.ring.discard("b", {1: kept[1]})), [1])
        self.assertEqual(self.stored(self.b).keys(), ALL - {0})
        self.assert_fails(NotFound, "no worker", self.ring.kept_copies("c"))


class DirectoryTests(CopyScenario):
    def outdate(self):
        """Return a backup of "a" that a later join has outdated."""
        self.enter(self.a)
        self.fill(self.a, 1)
        self.exit(self.a)
        backup = self.back_up(self.a)
        self.enter(self.a)
        return backup

    @slow
    def test_a_restored_disk_joins_only_after_it_is_accepted_and_only_once(self):
        backup = self.outdate()
        self.exit(self.a)
        self.restore(self.a, backup)
        self.accept_refused(self.a)
        refused = self.back_up(self.a)
        self.assertEqual(self.enter(self.a).vnodes, ALL)
        self.exit(self.a)
        self.restore(self.a, refused)
        self.assertIn("outdated", self.refusal(self.a))

    @slow
    def test_another_join_cancels_an_acceptance(self):
        backup = self.outdate()
        self.exit(self.a)
        current = self.back_up(self.a)
        self.restore(self.a, backup)
        self.accept_refused(self.a)
        accepted = self.back_up(self.a)
        self.restore(self.a, current)
        self.enter(self.a)
        self.exit(self.a)
        self.restore(self.a, accepted)
        self.assertIn("outdated", self.refusal(self.a))

    @slow
    def test_a_new_directory_can_take_a_name_that_owns_and_lists_nothing(self):
        self.enter(self.a)
        self.exit(self.a)  # so that no vnode moves
        self.enter(self.b)
        self.exit(self.b)
        previous = self.state().members["b"].instance
        self.b.lose_disk()
        self.enter(self.b)
        self.assertNotEqual(self.state().members["b"].instance, previous)

    @slow
    def test_a_refused_disk_needs_no_acceptance_once_its_worker_has_left(self):
        backup = self.outdate()
        self.exit(self.a)
        current = self.back_up(self.a)
        self.restore(self.a, backup)
        directory_id = self.refusal(self.a).split()[-1]
        self.restore(self.a, current)
        self.enter(self.b)
        self.assertTrue(self.result(self.enter(self.a).leave(5 * TTL)))
        self.exit(self.a)
        self.assert_fails(NotFound, "start it again", self.ring.accept("a", directory_id))
        self.restore(self.a, backup)
        self.enter(self.a)
        self.until(lambda: self.state().suspended == SIZE)
        self.assertEqual(self.stored(self.a).keys(), ALL)

    @slow
    def test_an_accepted_disk_keeps_the_vnodes_that_have_moved_since(self):
        backup = self.outdate()
        self.enter(self.b)
        self.settle()
        self.exit(self.a)
        self.restore(self.a, backup)
        self.accept_refused(self.a)
        self.enter(self.a)
        self.run_for(1.0)
        self.assertEqual(self.result(self.ring.kept_copies("a")).keys(), self.b.vnodes)
        self.assertEqual((self.state().suspended, self.stored(self.a).keys()), (0, ALL))

    @slow
    def test_a_frozen_worker_exits_when_a_copy_of_its_disk_has_replaced_it(self):
        frozen = self.enter(self.a)
        self.a.process.pause(4 * TTL)
        self.restore(self.b, self.a.disk)
        self.enter(self.b, worker="a")
        self.until(lambda: frozen._admission.is_closed)
        self.assert_fails(Unavailable, "outdated", enter(frozen, 0))
        self.assert_fails(Conflict, "outdated", frozen.leave())
        self.assert_fails(Conflict, "outdated", frozen.__aexit__(None, None, None))

    @slow
    def test_refused_attempts_do_not_fill_the_directory_or_change_its_id(self):
        backup = self.outdate()
        self.exit(self.a)
        self.restore(self.a, backup)
        self.patch(membership, "ATTEMPTS_KEPT", 2)
        refusals = set()
        for _ in range(8):
            refusals.add(self.refusal(self.a))
            self.run_for(0.1)
        self.assertEqual(len(refusals), 1)
        self.assertLessEqual(len(self.directory(self.a)["joins"]["attempts"]), 3)

    def test_a_second_process_waits_for_the_directory(self):
        self.enter(self.a)
        first = self.a.process.worker
        second = self.begin(self.joining(self.a).__aenter__())
        self.run_for(5.0)
        self.assertEqual((second, len(self.logged("to release the directory"))), ([], 1))
        self.result(first.__aexit__(None, None, None))
        self.assertEqual(self.finish(second).vnodes, ALL)

    @slow
    def test_a_deleted_ring_refuses_its_directories_but_can_be_created_again(self):
        self.enter(self.a)
        self.fill(self.a, 1)
        self.assert_fails(Conflict, "running workers", self.ring.delete())
        self.exit(self.a)
        self.result(self.ring.delete())
        self.assertIn("deleted ring", self.refusal(self.a))
        self.assertEqual(self.result(self.operator.client.all_rings()), [])
        self.result(self.ring.create(SIZE))
        self.assertIn("deleted ring", self.refusal(self.a))
        self.assertEqual((self.enter(self.b).vnodes, self.stored(self.a).keys()), (ALL, ALL))


class RecoveryTests(CopyScenario):
    @slow
    def test_a_recovery_does_not_wait_if_no_worker_is_absent(self):
        self.start_rivals()
        self.until(lambda: not self.state().is_waiting)
        began = self.world.now
        self.assertFalse(self.result(self.ring.recover()))
        self.assertLess(self.world.now - began, 1)

    @slow
    def test_a_dry_run_of_a_suspended_ring_needs_no_admin(self):
        def forbid(request, engine):
            raise Forbidden("this needs an admin")

        self.start_rivals()
        self.patch(requests.AdminChange, "run", forbid)
        self.assertEqual(len(self.result(self.ring.plan_recovery())), SIZE)

    def test_a_refused_join_is_not_sent_again(self):
        self.enter(self.a)
        self.exit(self.a)
        self.a.lose_disk()
        self.refusal(self.a)
        self.assertEqual(len(self.directory(self.a)["joins"]["attempts"]), 1)


class LeaseTests(CopyScenario):
    def test_a_cluster_that_starts_over_does_not_grant_a_workers_lease_id_again(self):
        self.enter(self.a)
        lease = self.state().processes["a"].lease
        self.exit(self.a)
        self.replace_cluster()
        self.assertNotIn(lease, [self.result(self.operator.client.grant(5)) for _ in range(5)])


class UnknownDataTests(CopyScenario):
    def test_only_the_first_worker_can_bring_data(self):
        self.a.disk.data[LAST] = (1,)
        self.b.disk.data[LAST] = (2,)
        self.enter(self.a)
        self.assertIn(f"has data in vnode {LAST}", self.refusal(self.b))
        self.assertEqual(list(self.state().members), ["a"])
        self.assertEqual((self.stored(self.a), self.stored(self.b)), ({LAST: (1,)}, {LAST: (2,)}))

    def test_the_slower_of_two_first_workers_is_refused(self):
        self.b.disk.data[LAST] = (2,)
        slower = self.joining(self.b)
        outcome = self.begin(slower.__aenter__())
        self.until(lambda: slower._resources.stored_state.joins.attempts)
        _, resume = self.hold_up_writes(self.b)
        self.b.process.pause(0.5)
        self.enter(self.a)
        resume()
        self.assertIn("has data", str(self.assertRaises(Conflict, self.finish, outcome)))
        self.settle()
        self.assertEqual((list(self.state().members), self.stored(self.b)), (["a"], {LAST: (2,)}))

    @slow
    def test_a_known_directory_is_not_searched(self):
        self.enter(self.a)
        self.fill(self.a, 1)
        self.enter(self.b)
        self.settle()
        self.exit(self.b)
        self.patch(Storage, "find_data", None)
        self.assertEqual(len(self.enter(self.b).vnodes), SIZE // 2)


class DisposableDataTests(CopyScenario):
    hold = False

    @slow
    def test_a_later_worker_joins_despite_its_data_and_drops_it(self):
        self.b.disk.data[LAST] = (2,)
        self.enter(self.a)
        self.enter(self.b)
        self.settle()
        self.assertIn(LAST, self.b.vnodes)
        self.assertEqual(self.stored(self.b), {})


class UpgradeTests(CopyScenario):
    def setUp(self):
        super().setUp()
        self.format_1 = self.store_format_1()

    @slow
    def test_running_workers_are_upgraded_without_losing_their_leases(self):
        self.enter(self.a)
        self.enter(self.b)
        self.settle()
        leases = [each.lease for each in self.state().processes.values()]
        backup = self.back_up(self.a)
        self.format_1.restore()
        self.result(self.ring.upgrade())
        self.until(lambda: self.directory(self.a)["format"] == 2)
        self.assertEqual([each.lease for each in self.state().processes.values()], leases)
        self.exit(self.a)
        self.restore(self.a, backup)
        self.accept_refused(self.a)
        self.assertEqual(len(self.enter(self.a).vnodes), SIZE // 2)

    @slow
    def test_a_kill_during_the_upgrade_keeps_no_copy_of_an_aborted_transfer(self):
        self.enter(self.a)
        self.enter(self.b)
        self.settle()
        self.format_1.restore()
        self.patch(membership.Joining, "record", lambda *_: Deferred())
        self.result(self.ring.upgrade())
        self.b.process.crash(loses_power=False)
        aborted = CopyState("received", self.state().vnodes[0].generation, self.a.instance, "1")
        load = StoredState._load

        def load_with_leftover(stored_state, encoded):
            load(stored_state, encoded)
            stored_state.copy_states[0] = aborted

        self.patch(StoredState, "_load", load_with_leftover)
        self.enter(self.b)
        self.settle()
        self.assertEqual(self.result(self.ring.kept_copies("b")), {})
        self.assertEqual(self.b.disk.copy_states[0].kind, "dropped")

    @slow
    def test_a_directory_of_format_1_joins_a_ring_that_was_created_after_its_read(self):
        self.enter(self.a)
        self.exit(self.a)
        self.format_1.restore()
        self.replace_cluster()
        self.result(self.ring.create(SIZE))
        self.enter(self.b)

        async def read_too_early(joining):
            too_early.restore()

        too_early = self.patch(membership.Joining, "_read", read_too_early)
        self.enter(self.a)
        self.assertIn("a", self.state().processes)

    def test_a_worker_that_races_with_the_creation_does_not_give_the_ring_the_old_format(self):
        self.format_1.restore()

        async def not_found(calls):
            raise NotFound("there is no ring")

        too_early = self.patch(RingCalls, "read", not_found)
        change = RingCalls.change

        def change_after_creation(calls, operation, **fields):
            too_early.restore()
            return change(calls, operation, **fields)

        self.patch(RingCalls, "change", change_after_creation)
        self.assertRaises(NotFound, self.enter, self.a)
        too_early.restore()
        self.enter(self.a)
        self.assertTrue(self.state().lists_copies)


@slow
class UnexpectedUpgradeTests(CopyScenario):
    """The only copies of "b"'s writes are still marked as received when "a" upgrades the ring."""

    def setUp(self):
        super().setUp()
        self.enter(self.a)
        self.fill(self.a, 1)
        self.exit(self.a)
        self.replace_cluster()
        format_1 = self.store_format_1()
        self.result(self.ring.create(SIZE))
        self.enter(self.b)
        self.fill(self.b, 2)
        self.last_copies = self.hand_over_until_received(self.b, self.c)
        format_1.restore()
        self.enter(self.a)

    def assert_kept(self):
        self.run_for(2.0)
        self.assertLessEqual(self.last_copies.items(), self.stored(self.c).items())
        self.assertEqual(self.result(self.ring.kept_copies("c")).keys(), self.last_copies.keys())

    def test_a_forced_recovery_keeps_them(self):
        self.enter(self.c)
        self.assertTrue(self.result(self.ring.recover(force=True, prefer="a")))
        self.assert_kept()

    def test_their_worker_keeps_them_if_it_has_missed_the_recovery(self):
        self.assertTrue(self.result(self.ring.recover(force=True, prefer="a")))
        self.enter(self.c)
        self.assert_kept()

    def test_an_operator_can_prefer_them(self):
        self.enter(self.c)
        self.result(self.ring.recover(force=True, prefer="a"))
        self.assertTrue(self.result(self.ring.recover(force=True, prefer="c")))
        self.assertEqual(self.result(self.ring.kept_copies("a")).keys(), self.last_copies.keys())

    def test_an_operator_can_discard_them(self):
        self.enter(self.c)
        self.result(self.ring.recover(force=True, prefer="a"))
        self.assert_kept()
        self.result(self.ring.discard("c", self.result(self.ring.kept_copies("c"))))
        self.until(lambda: (2,) not in self.stored(self.c).values())


@slow
class ForkedUpgradeTests(CopyScenario):
    """The copies of "a" and "c" have one generation, but only the history of "a" is upgraded."""

    def setUp(self):
        super().setUp()
        format_1 = self.store_format_1()
        self.enter(self.b)
        self.fill(self.b, 1)
        self.settle()
        before_the_upgrade = self.back_up(self.b)
        format_1.restore()
        self.run_for(1.0)
        self.result(self.ring.upgrade())
        self.enter(self.a)
        self.settle()
        self.exit(self.a)
        self.exit(self.b)

        self.replace_cluster()
        self.restore(self.b, before_the_upgrade)
        self.enter(self.b)
        self.assertTrue(self.result(self.ring.recover()))
        self.until(lambda: self.b.vnodes == ALL)
        self.fill(self.b, 2)
        self.last_copies = self.hand_over_until_received(self.b, self.c)

    def assert_kept(self):
        self.run_for(3.0)
        self.assertLessEqual(self.last_copies.items(), self.stored(self.c).items())
        self.assertEqual(self.result(self.ring.kept_copies("c")).keys(), self.last_copies.keys())

    def test_a_forced_recovery_without_their_worker_keeps_the_received_copies(self):
        self.enter(self.a)
        self.until(lambda: self.world.ownership.suspended())
        self.result(self.ring.recover(force=True))
        self.enter(self.c)
        self.assert_kept()

    def test_a_plain_recovery_keeps_the_received_copies(self):
        self.exit(self.b)
        self.replace_cluster()
        for machine in (self.a, self.b, self.c):
            self.enter(machine)
        self.assertTrue(self.result(self.ring.recover()))
        self.assert_kept()
