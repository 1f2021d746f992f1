"""Data without a state is a copy of unknown age, which only an operator can serve or delete."""

from twisted.internet.defer import Deferred

from tests.client.named_rings.copy_scenario import CopyScenario
from tests.client.named_rings.scenario import SIZE, enter
from tests.long.sim.rings.storage import Storage
from tests.selection import slow
from uring.client.named_rings.calls import RingCalls
from uring.client.named_rings.membership import Joining
from uring.core.named_rings import recovery
from uring.errors import NotFound, Unavailable

LEFTOVERS = (9,)


class FoundScenario(CopyScenario):
    """The worker "a" has the vnodes 0 and 1, and has handed 2 and 3 over to "b"."""

    def setUp(self):
        super().setUp()
        self.form_ring()

    def form_ring(self):
        self.enter(self.a)
        self.fill(self.a, 1)
        self.enter(self.b)
        self.settle()

    def put(self, machine, files):
        for vnode, data in files.items():
            machine.disk.data[vnode] = data
            machine.disk.sync(vnode)

    def lose(self, machine):
        """Replace the machine's disk with an empty one, and return the data that it had."""
        files = self.stored(machine)
        self.exit(machine)
        machine.lose_disk()
        return files

    def bring_back(self, machine, files):
        self.put(machine, files)
        self.accept_refused(machine)
        self.enter(machine)

    def force(self, **options):
        self.assertTrue(self.result(self.ring.recover(force=True, **options)))
        self.run_for(0.5)

    def plan(self, prefer=None):
        plan = self.result(self.ring.plan_recovery(prefer))
        return {each["vnode"]: each["choice"] or each["outcome"] for each in plan}

    def kept(self, machine):
        return self.result(self.ring.kept_copies(machine.name))


class NewDirectoryTests(FoundScenario):
    @slow
    def test_restored_files_are_served_only_after_a_forced_recovery(self):
        files = self.lose(self.b)
        self.bring_back(self.b, files)
        self.assertFalse(self.result(self.ring.recover()))
        self.assert_fails(Unavailable, "suspended", enter(self.b.worker, 2))
        self.assertEqual((self.a.vnodes, self.kept(self.b).keys()), ({0, 1}, {2, 3}))
        self.force()
        self.settle()
        self.assertEqual((self.b.vnodes, self.stored(self.b)), ({2, 3}, files))
        self.assertEqual(self.kept(self.b), {})

    @slow
    def test_an_empty_disk_is_advised_to_restore_a_backup_before_abandoning(self):
        self.lose(self.b)
        self.assertRegex(self.refusal(self.b), "restore a backup.*ring abandon")

    @slow
    def test_the_dry_run_names_the_vnodes_that_would_start_empty(self):
        self.bring_back(self.b, {2: self.lose(self.b)[2]})
        self.assertEqual(self.plan(), {2: "b", 3: "empty"})

    @slow
    def test_files_that_are_restored_or_removed_after_a_dry_run_count(self):
        files = self.lose(self.b)
        self.bring_back(self.b, {2: files[2]})
        self.plan()
        self.put(self.b, {2: (), 3: files[3]})
        self.assertEqual(self.plan(), {2: "empty", 3: "b"})
        self.put(self.b, files)
        self.force()
        self.assertEqual(self.stored(self.b), files)

    @slow
    def test_two_lost_workers_each_get_their_own_vnodes_despite_older_backups(self):
        older = dict.fromkeys(range(SIZE), LEFTOVERS)
        backups = {each: older | self.lose(each) for each in (self.a, self.b)}
        for machine, files in backups.items():
            self.bring_back(machine, files)
        self.force()
        self.assertEqual((self.a.vnodes, self.b.vnodes), ({0, 1}, {2, 3}))
        self.assertEqual({each: self.stored(each) for each in backups}, backups)

    @slow
    def test_a_kill_during_the_accepted_join_needs_no_second_acceptance(self):
        files = self.lose(self.b)
        self.put(self.b, files)
        self.accept_refused(self.b)
        hanging = self.patch(Joining, "_remember", lambda *_: Deferred())
        self.begin(self.joining(self.b).__aenter__())
        self.until(lambda: self.state().suspended)
        self.b.process.crash(loses_power=True)
        hanging.restore()
        self.enter(self.b)
        self.force()
        self.assertEqual((self.b.vnodes, self.stored(self.b)), ({2, 3}, files))

    @slow
    def test_the_original_disk_can_be_accepted_in_turn(self):
        original = self.b.disk
        self.lose(self.b)
        self.bring_back(self.b, {2: LEFTOVERS})
        self.force()
        self.exit(self.b)
        self.b.install(original)
        self.bring_back(self.b, {})
        self.force()
        self.assertEqual((self.b.vnodes, self.stored(self.b)), ({2, 3}, {2: (1,), 3: (1,)}))

    @slow
    def test_earlier_releases_refuse_the_directory_only_while_it_has_found_data(self):
        self.bring_back(self.b, self.lose(self.b))
        self.assertEqual(self.directory(self.b)["format"], 3)
        self.exit(self.b)
        self.enter(self.b)
        self.force()
        self.assertEqual(self.directory(self.b)["format"], 2)


@slow
class OldDirectoryTests(FoundScenario):
    def test_current_files_are_served_although_the_directory_predates_their_move(self):
        backup = self.back_up(self.b)
        self.assertTrue(self.result(self.a.worker.leave()))
        files = self.lose(self.b)
        self.restore(self.b, backup)
        self.put(self.b, files)
        self.enter(self.b)
        self.until(lambda: self.state().missing("b"))
        self.assertEqual(self.plan(), {0: "b", 1: "b"})
        self.force()
        self.assertEqual((len(self.b.vnodes), self.stored(self.b)), (SIZE, files))

    def test_an_accepted_directory_keeps_the_files_of_other_workers_vnodes(self):
        self.exit(self.b)
        backup = self.back_up(self.b)
        self.enter(self.b)
        self.exit(self.b)
        self.restore(self.b, backup)
        self.bring_back(self.b, {0: LEFTOVERS})
        self.assertEqual(self.kept(self.b).keys(), {0})
        self.assertFalse(self.result(self.a.worker.leave(2)))
        self.assertEqual((self.a.vnodes, self.stored(self.b)[0]), ({0}, LEFTOVERS))


class LeftoverTests(FoundScenario):
    def setUp(self):
        super().setUp()
        self.put(self.a, {2: LEFTOVERS})

    def assert_overwritten_by_a_handoff(self):
        self.assertEqual(self.kept(self.a), {})
        self.assertTrue(self.result(self.b.worker.leave(10)))
        self.assertEqual(self.stored(self.a), dict.fromkeys(range(SIZE), (1,)))

    @slow
    def test_a_restart_does_not_keep_them(self):
        self.exit(self.a)
        self.enter(self.a)
        self.assert_overwritten_by_a_handoff()

    @slow
    def test_a_plain_recovery_does_not_keep_them(self):
        self.replace_cluster()
        self.until(lambda: not self.a.vnodes)
        self.assertTrue(self.result(self.ring.recover()))
        self.assert_overwritten_by_a_handoff()

    @slow
    def test_a_dry_run_shows_both_copies_but_does_not_keep_them(self):
        (doubtful,) = self.result(self.ring.plan_recovery("a"))
        copies = {each["worker"]: each["kind"] for each in doubtful["copies"]}
        self.assertEqual((doubtful["choice"], copies), ("a", {"a": "found", "b": "held"}))
        self.assert_overwritten_by_a_handoff()

    @slow
    def test_a_mistyped_preference_does_not_keep_them(self):
        self.assert_fails(NotFound, "typo", self.ring.recover(force=True, prefer="typo"))
        self.assert_overwritten_by_a_handoff()

    @slow
    def test_a_forced_recovery_keeps_them_until_they_are_discarded(self):
        self.force()
        self.assertEqual((self.b.vnodes, self.stored(self.a)[2]), ({2, 3}, LEFTOVERS))
        self.assertEqual(self.result(self.ring.discard("a", self.kept(self.a))), [])
        self.until(lambda: 2 not in self.stored(self.a))
        self.settle()
        self.assert_overwritten_by_a_handoff()

    @slow
    def test_an_operator_can_prefer_them_which_keeps_the_served_copy(self):
        self.force(prefer="a")
        self.assertIn(2, self.a.vnodes)
        self.assertEqual((self.stored(self.a)[2], self.stored(self.b)[2]), (LEFTOVERS, (1,)))
        self.assertEqual(self.kept(self.b).keys(), {2})

    @slow
    def test_they_stay_kept_in_an_empty_cluster(self):
        self.force()
        kept = self.kept(self.a)
        self.patch(recovery, "keep_found", lambda *_: None)  # as if the reports were forgotten, too
        self.replace_cluster()
        self.until(lambda: not self.a.vnodes)
        self.assertTrue(self.result(self.ring.recover()))
        self.until(lambda: self.kept(self.a) == kept)
        self.assertEqual(self.stored(self.a)[2], LEFTOVERS)

    @slow
    def test_they_do_not_delay_the_vnodes_of_an_abandoned_worker(self):
        self.lose(self.b)
        self.result(self.ring.abandon("b"))
        self.settle()
        self.assertEqual(self.stored(self.a).keys(), {0, 1})

    @slow
    def test_requests_without_a_survey_make_the_worker_keep_them_before_they_are_chosen(self):
        self.lose(self.b)
        self.replace_cluster()
        self.until(lambda: not self.a.vnodes)
        self.assertFalse(self.result(self.ring.recover()))
        self.result(self.ring.abandon("b"))
        calls = RingCalls(self.ring._context, self.ring.name)
        self.assertEqual(self.result(calls.change("RecoverRing", force=True)), {"suspended": 1})
        self.until(lambda: self.state().reported)
        self.result(calls.change("RecoverRing", force=True))
        self.until(lambda: 2 in self.a.vnodes)
        self.assertEqual(self.stored(self.a)[2], LEFTOVERS)


class OldFormatTests(FoundScenario):
    def form_ring(self):
        format_1 = self.store_format_1()
        super().form_ring()
        format_1.restore()

    @slow
    def test_a_move_that_leftovers_block_does_not_prevent_the_upgrade_and_their_discard(self):
        self.put(self.a, {2: LEFTOVERS})
        self.force()
        self.assertFalse(self.result(self.b.worker.leave(3)))
        self.assertEqual(self.b.vnodes, {2})
        self.result(self.ring.upgrade())
        self.assertEqual(self.result(self.ring.discard("a", self.kept(self.a))), [])
        self.until(lambda: len(self.a.vnodes) == SIZE)
        self.assertEqual(self.stored(self.a), dict.fromkeys(range(SIZE), (1,)))

    @slow
    def test_a_new_directory_with_restored_files_needs_an_upgraded_ring(self):
        self.put(self.b, self.lose(self.b))
        self.assertIn("it needs an upgraded ring", self.refusal(self.b))


class AbandonTests(FoundScenario):
    def abandon_a_after_restoring_on_b(self):
        self.put(self.b, self.lose(self.a))
        self.result(self.ring.abandon("a"))

    @slow
    def test_the_vnodes_wait_for_restored_files_if_no_worker_was_running(self):
        files = self.lose(self.a) | self.lose(self.b)
        self.assertEqual([self.result(self.ring.abandon(name)) for name in "ab"], [2, 2])
        self.put(self.c, files)
        self.assertEqual(self.enter(self.c).vnodes, set())
        self.assertFalse(self.result(self.ring.recover()))
        self.force()
        self.assertEqual((len(self.c.vnodes), self.stored(self.c)), (SIZE, files))

    @slow
    def test_a_new_owner_does_not_delete_restored_files_to_start_empty(self):
        self.abandon_a_after_restoring_on_b()
        self.until(lambda: self.state().missing("b") == [0, 1])
        self.force()
        self.assertEqual((len(self.b.vnodes), len(self.stored(self.b))), (SIZE, SIZE))

    def test_a_storage_without_has_data_is_refused(self):
        self.put(self.c, {3: LEFTOVERS})
        self.patch(Storage, "has_data", property())
        error = self.assertRaises(TypeError, self.enter, self.c)
        self.assertIn("Storage.has_data is missing", str(error))
        self.assertEqual(
            (self.stored(self.c), "c" in self.state().members), ({3: LEFTOVERS}, False)
        )


class DisposableDataTests(FoundScenario):
    hold = False

    @slow
    def test_a_storage_needs_no_has_data(self):
        self.patch(Storage, "has_data", property())
        self.enter(self.c)
        self.until(lambda: self.c.vnodes)

    @slow
    def test_a_new_owner_drops_whatever_it_finds(self):
        self.put(self.b, self.lose(self.a))
        self.until(lambda: len(self.b.vnodes) == SIZE)
        self.assertEqual(self.stored(self.b).keys(), {2, 3})


@slow
class FailingSearchTests(FoundScenario):
    def test_a_drop_that_follows_a_slow_search_counts_as_running(self):
        searches = self.hold_up(self.b, "has_data")
        drops = self.hold_up(self.b, "drop")
        self.lose(self.a)
        self.result(self.ring.abandon("a"))
        for _ in range(2):
            self.until(lambda: searches)
            self.assertEqual(len(self.b.worker._resources.storage.busy), 1)
            searches.pop().callback(None)
        self.until(lambda: drops)
        self.assertEqual(self.b.worker._resources.storage.busy, {0: "drop"})

    def test_nothing_is_forced_while_has_data_raises(self):
        files = self.lose(self.b)
        self.a.process.storage.has_data = lambda vnode: self.a.process.storage.fail()
        self.bring_back(self.b, files)
        self.assertFalse(self.result(self.ring.recover(force=True)))
        self.assertTrue(self.logged("has_data has raised"))

    def test_a_hanging_has_data_is_reported_and_not_called_again(self):
        calls = self.hold_up(self.a, "has_data")
        self.bring_back(self.b, self.lose(self.b))
        self.until(lambda: self.logged("has_data of vnode 2 has not returned in"))
        self.run_for(2.0)
        self.assertEqual((len(calls), self.state().unreported), (1, ["a"]))
