"""The output and errors of ``uring ring``, with the cluster's replies given by the test."""

import json
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.ring_support import summary_with, uring_ring
from uring.cli import exit_codes
from uring.client import RingNode
from uring.client.sync import Client, Ring

PLAN = {"ring": "users", "digest": "1", "add": []}


class Commands(SynchronousTestCase):
    def setUp(self):
        self.calls = []
        self.summary = summary_with(format=2)
        self.worker = self.summary["workers"][0]
        self.patch(Client, "all_rings", lambda client: [self.summary])
        self.patch(Client, "ring_size", lambda client: None)

    def answer(self, kind, method, result=None):
        def call(_, *arguments, **options):
            self.calls.append((method, *arguments, *options.values()))
            return result

        self.patch(kind, method, call)

    def output(self, *words, code=0):
        result = uring_ring(*words, *(() if "--json" in words else ["--text"]))
        self.assertEqual(result.exit_code, code, result.output)
        return result.output

    def named(self, *words, code=0):
        return self.output(*words, "--ring", "users", code=code)


class ShowTests(Commands):
    def test_json_is_the_summary(self):
        self.assertEqual(json.loads(self.named("show", "--json")), self.summary)

    def test_a_worker_without_weight_is_leaving(self):
        self.worker["weight"] = 0
        self.assertRegex(self.named("show"), "a +leaving")

    def test_moves_are_counted_even_if_they_are_not_listed(self):
        move = {"source": None, "target": "a", "vnodes": 1, "ranges": [[0, 0]]}
        self.summary.update(pending=3, moves=[move])
        self.assertRegex(self.named("show"), "(?s)a +receiving.*3 of 4 vnodes still.*and 2 more")

    def test_an_unsettled_ring_without_moves_says_what_it_waits_for(self):
        self.assertIn("still opening", self.named("show"))

    def test_the_list_has_the_default_ring_and_warns_of_a_damaged_one(self):
        self.summary["error"] = "its keys are damaged"
        self.answer(Client, "ring_size", 8)
        self.answer(Client, "ring_nodes", [RingNode("n", [0])])
        self.answer(Client, "ring_handoffs", {"nodes": [], "waiting": 0})
        self.assertRegex(self.output("list"), "(?s)its keys are damaged.*mring +8 +1")

    def test_loading_vnodes_are_shown_and_count_as_unserved(self):
        order = {"worker": "a", "rollback": False, "state": "loading", "cause": ""}
        self.summary["orders"] = [{**order, "vnodes": 3, "ranges": [[1, 3]]}]
        self.assertRegex(self.named("show"), "(?s)a +loading.*loading 3 vnodes.*vnodes 1-3")
        self.assertEqual(json.loads(self.output("list", "--json"))[0]["unserved"], 3)
        self.assertIn(
            "loading 3 vnodes", uring_ring("wait", "--ring=users", "--timeout=0.1").output
        )

    def test_a_dead_workers_backup_is_advised_before_abandoning_it(self):
        self.worker["alive"] = False
        self.assertRegex(self.named("show"), "(?s)from a backup.*ring abandon")

    def test_the_backup_column_appears_only_if_a_worker_reports_a_backup(self):
        self.assertNotIn("backup", self.named("show").lower())
        self.worker["backup"] = None
        self.assertNotIn("backup", self.named("show").lower())

    def test_each_workers_backup_has_its_age_or_is_unknown(self):
        backup = {"id": "x", "age": 12.4, "interval": 10, "failing": False, "cause": ""}
        backups = {"a": backup, "b": backup | {"age": 0}, "c": backup | {"age": None}, "d": None}
        workers = [self.worker | {"name": name, "backup": it} for name, it in backups.items()]
        self.summary.update(workers=workers, unchecked="")
        output = self.named("show")
        self.assertRegex(output, "(?i)target +backup +value")
        self.assertRegex(output, r"\na .* 12 s ago .*\nb .* 0 s ago .*(\n[cd] .* unknown .*){2}")
        self.assertIn("'d' of the ring 'users': reports no backup", output)

    def test_a_dry_run_is_advised_before_force_if_all_workers_run(self):
        self.summary["suspended"] = 1
        self.assertRegex(self.named("show"), "(?s)--dry-run.*users --force")


class SizeTests(Commands):
    def test_a_number_creates_the_ring(self):
        self.answer(Ring, "create")
        self.answer(Client, "set_ring_size")
        self.patch(Client, "ring_size", lambda client: 8)
        self.named("size", "4")
        self.output("size", "8")
        self.assertEqual(self.calls, [("create", 4, True), ("set_ring_size", 8, None)])

    def test_a_default_ring_without_a_size_is_an_error(self):
        self.assertIn("no size yet", self.output("size", code=1))


class PlanTests(Commands):
    def setUp(self):
        super().setUp()
        self.file = Path(self.mktemp())
        loads = {"before": {}, "after": {}}
        self.found = {"plan": PLAN, "loads": loads, "relocations": {}, "moves": 0, "minimum": 0}
        self.answer(Client, "plan_ring", self.found)
        self.answer(Client, "commit_ring")

    def test_a_plan_needs_a_change(self):
        self.assertIn("at least one change", self.named("plan", code=exit_codes.BAD_USE))

    def test_a_plan_is_printed_and_saved(self):
        output = self.named("plan", "--remove", "a", "--json", "--out", str(self.file))
        self.assertEqual(json.loads(output), self.found)
        self.assertEqual(json.loads(self.file.read_text()), PLAN)

    def test_adding_a_worker_can_only_be_previewed(self):
        self.found["plan"] = PLAN | {"add": ["b"]}
        self.assertIn("cannot be committed", self.named("plan", "--add", "b"))

    def test_only_a_plan_for_this_ring_is_committed(self):
        for content, options, text in (
            (["digest"], (), "not a plan"),
            ({}, (), "not a plan"),
            (PLAN | {"ring": 5}, (), "made for the ring 5"),
            (PLAN, ("--ring", "other"), "made for the ring 'users'"),
        ):
            self.file.write_text(json.dumps(content))
            self.assertIn(text, uring_ring("commit", str(self.file), *options).output)
        self.assertEqual(self.calls, [])


class RecoveryTests(Commands):
    def test_recover_says_whether_all_vnodes_are_served(self):
        self.answer(Ring, "recover", True)
        self.assertIn("all vnodes of the ring 'users' are served", self.named("recover"))
        self.answer(Ring, "recover", False)
        self.assertIn("are not served", self.named("recover", code=exit_codes.CONFLICT))

    def test_the_dry_run_gives_each_copys_age_if_it_is_known(self):
        held = {"worker": "a", "kind": "held", "generation": 7, "is_from_original_ring": True}
        found = {"worker": "b", "kind": "found", "generation": None, "is_from_original_ring": None}
        copies = [each | {"status": None} for each in (held, found)]
        doubtful = {"vnode": 0, "copies": copies, "outcome": "copy", "choice": "a"}
        self.answer(Ring, "plan_recovery", [doubtful])
        output = self.named("recover", "--dry-run")
        self.assertIn("a: served, generation 7, from another ring of this name\n", output)
        self.assertIn("b: data of unknown age, found in its storage\n", output)

    def test_the_dry_run_does_not_advise_a_force_that_would_decide_nothing(self):
        doubtful = {"vnode": 0, "copies": [], "outcome": "unknown", "choice": None}
        self.answer(Ring, "plan_recovery", [doubtful])
        self.assertNotIn("--force", self.named("recover", "--dry-run"))

    def test_a_recovery_is_advised_before_discarding_restored_copies(self):
        self.summary["suspended"] = 1
        self.worker["kept"] = [[0, 0]]
        self.assertRegex(self.named("show"), "(?s)recover the ring first.*ring discard")

    def test_accept_warns_if_the_worker_is_running(self):
        self.answer(Ring, "accept")
        self.assertIn("a is running", self.named("accept", "a", "0" * 16, "--yes"))

    def test_discard_advises_an_upgrade_if_the_ring_lists_no_copies(self):
        self.summary["format"] = 1
        self.answer(Ring, "kept_copies", {})
        self.assertIn("uring ring upgrade", self.named("discard", "a"))

    def test_abandon_without_a_ring_names_the_rings(self):
        self.assertIn("has: users", self.output("abandon", "a", code=exit_codes.BAD_USE))
