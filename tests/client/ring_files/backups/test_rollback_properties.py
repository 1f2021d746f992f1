"""A rollback changes exactly the files that it lists, for generated folders and arguments.

``ROLLBACK_SEEDS=1000:5000`` runs other seeds.
"""

import io
import os
import re
import shlex
from collections import Counter
from contextlib import redirect_stderr
from random import Random

from tests.client.ring_files.backups.rollback_cases import (
    Case,
    Node,
    clear,
    database,
    generate,
    read_tree,
    write_tree,
)
from tests.client.ring_files.backups.rollback_rules import Expected, Request, State, stem_of
from tests.client.ring_files.backups.support import RING, BackupTestCase, Machine, notes
from tests.client.ring_files.folders.crashes import crashing_at
from tests.selection import slow
from uring.cli.exit_codes import Stop
from uring.cli.rings.orders.preview import Preview, Rollback
from uring.cli.rings.orders.undoing import explain_undo
from uring.client.named_rings.errors import BackupError, LoadRefused
from uring.client.ring_files.backups.shared.format import Owner, decode_name
from uring.client.ring_files.backups.shared.options import Patterns
from uring.client.ring_files.backups.shared.rollback_selection import Selection, Tree
from uring.client.ring_files.folders.loading import remove_leftovers
from uring.client.ring_files.folders.swapping import Swap, finish_swaps
from uring.core.recipes.rings.orders import Order

NOBODY = 65534
SEEDS = range(*map(int, os.environ.get("ROLLBACK_SEEDS", "0:200").split(":")))
OUTCOMES = {
    *("no match", "obstacle", "companion", "late obstacle", "late companion", "advice"),
    *("swapped", "forced", "sidecar left", "newer file left", "crash: old", "crash: new"),
    *("no undo", "undone at once", "undone after a backup"),
}


class Refused(Exception):
    def __init__(self, kind, error):
        super().__init__(f"{kind}: {error}")
        self.kind = kind


def files_in(nodes):
    return {it: node for it, node in nodes.items() if node.kind != "folder"}


def values_of(option, words):
    return tuple(it.removeprefix(option) for it in words if it.startswith(option))


class RollbackTestCase(BackupTestCase):
    def setUp(self):
        super().setUp()
        self.seen = Counter()
        self.base /= "case"
        self.base.mkdir()
        if os.geteuid() == 0:
            for path in (self.base, self.base.parent):
                os.chown(path, NOBODY, -1)
            os.seteuid(NOBODY)
            self.addCleanup(os.seteuid, 0)

    def run_case(self, case, random):
        clear(self.base)
        self.case = case
        self.random = random
        self.states = {}
        self.backup = self.create_backup()
        self.a = Machine(self, "a", token=1)
        write_tree(self.a.folder, case.earlier)
        self.back_up(case.earlier_groups)
        self.before = self.clock.seconds() + 1
        if case.last != case.earlier:
            write_tree(self.a.folder, case.last)
        self.back_up(case.groups)
        last = self.state_before(None)
        if case.live != case.last:
            write_tree(self.a.folder, case.live)
        rollback = Rollback(
            RING, str(self.backup), self.before, 1, case.texts, case.force, case.force
        )
        if done := self.follow_advice(rollback):
            self.check_undo(*done, last)

    def back_up(self, groups):
        self.clock.advance(10)
        self.a.restart()
        self.a.open(patterns=groups)
        self.a.back_up()
        self.backed_up = read_tree(self.a.folder)

    def state_before(self, before):
        """A plain restore says what a state has, and involves no selection."""
        manifest, _ = self.reader(before).choose(1)
        if manifest.number not in self.states:
            names = (name for name, entry in manifest.entries.items() if entry.is_database)
            databases = {os.fsdecode(decode_name(it)) for it in names}
            nodes = read_tree(self.restored(before)) if manifest.entries else {}
            self.states[manifest.number] = State(nodes, databases)
        return self.states[manifest.number]

    def follow_advice(self, rollback):
        """Add each printed --file.  That can reveal further companions, but must come to an end."""
        advised = ()
        while True:
            try:
                return rollback, self.roll_back(rollback)
            except Refused as refusal:
                self.seen[refusal.kind] += 1
                self.assertFalse(advised and refusal.kind == "no match", refusal)
                found = re.search(r"add ('?--file=.*?)(, and so on|\.  If|$)", str(refusal))
                if not found:
                    return None
                advised = values_of("--file=", shlex.split(found[1]))
                self.assertFalse(set(advised) <= set(rollback.files), refusal)
                self.seen["advice"] += 1
                rollback = rollback._replace(files=rollback.files + advised)

    def roll_back(self, rollback):
        """Return the order, or raise Refused.  Check either outcome against the rules."""
        groups = self.case.groups
        wanted = self.states.get(rollback.state) or self.state_before(rollback.before)
        last = self.state_before(None)
        request = Request(rollback.files, {*wanted.nodes, *last.nodes}, groups)
        preview = Preview(rollback, groups)
        self.check_preview(preview, rollback, request, last, wanted)
        order = Order(
            "id",
            "rollback",
            preview.choice.number,
            preview.selection.patterns,
            keeps_sets=not rollback.force,
        )
        "".join(order.files).encode()  # an order is stored as JSON
        live = State.of(read_tree(self.a.folder))
        expected = Expected(request, live, State.of(request.returning(wanted)))
        self.check_swap(order, expected)
        self.seen["swapped"] += 1
        self.seen["forced"] += bool(expected.companions)
        self.check_listed(preview.changes(), expected, live, last)
        return order

    def check_preview(self, preview, rollback, request, last, wanted):
        expected = Expected(request, last, wanted)
        causes = {
            "no match": self.unmatched(rollback.allows_absent, request, last, wanted),
            "obstacle": expected.obstacles,
            "companion": not rollback.force and expected.companions,
        }
        try:
            preview.check()
        except (Stop, BackupError) as error:
            kind = "obstacle" if "in the way" in str(error) else "companion"
            kind = kind if isinstance(error, Stop) else "no match"
            self.assertTrue(causes[kind], error)
            raise Refused(kind, error) from None
        self.assertFalse(any(causes.values()), causes)
        changes = dict.fromkeys(expected.leaving, "removed")
        for path in wanted.files & expected.returning.keys():
            if path not in last.files:
                changes[path] = "brought back"
            elif wanted.nodes[path].data != last.nodes[path].data:
                changes[path] = "reverted"
            else:
                changes[path] = "reverted, if it has changed since the last backup"
        self.assertEqual(preview.changes(), changes)

    def unmatched(self, allows_absent, request, last, wanted):
        states = list(self.states.values()) if allows_absent else [wanted]
        for text in request.texts:
            alone = request._replace(texts=(text,))
            if any(map(alone.returning, states)):
                continue
            others = request._replace(texts=tuple(it for it in request.texts if it != text))
            rest = Expected(others, last, wanted)
            if not (rest.returning and any(map(alone.selects, rest.obstacles | rest.companions))):
                return text
        return None

    def check_swap(self, order, expected):
        root = self.a.root
        old = read_tree(root)
        live = read_tree(self.a.folder)
        causes = {
            "late obstacle": expected.obstacles,
            "late companion": order.keeps_sets and expected.companions,
        }
        for step in self.random.randrange(self.random.choice((8, 40, 80))), None:
            swap = Swap(str(root), 1)
            swap.prepare()
            self.reader().download(1, order, str(swap.new_files), self.case.groups)
            aside = None
            try:
                with crashing_at(step):
                    aside = swap.begin(Selection.of(order, self.case.groups), order.keeps_sets)
                    swap.finish()
                    break
            except LoadRefused as error:
                kind = "late obstacle" if "in the way" in str(error) else "late companion"
                self.assertTrue(causes[kind], error)
                swap.discard()
                self.assertEqual(read_tree(root), old)
                raise Refused(kind, error) from None
            with crashing_at(self.random.randrange(30)):
                finish_swaps(str(root))
            self.assertEqual(finish_swaps(str(root)), [])
            remove_leftovers(str(root))
            self.seen["crash: old" if aside is None else "crash: new"] += 1
            if aside is not None:
                break
            self.assertEqual(read_tree(root), old)
        self.assertFalse(any(causes.values()), causes)
        self.assertEqual(read_tree(self.a.folder), expected.nodes)
        self.assertEqual(list(aside.files), sorted(expected.leaving))
        self.assertEqual(bool(aside.folder), bool(aside.files))
        added = {it: node for it, node in read_tree(root).items() if it not in old}
        added = {it: node for it, node in added.items() if not it.startswith("1/")}
        folder = f".replaced/{aside.folder}"
        self.assertEqual(files_in(added), {f"{folder}/{it}": live[it] for it in aside.files})
        strays = [it for it in added if not f"{it}/".startswith(f"{folder}/")]
        self.assertIn(strays, ([], [".replaced"]))

    def check_listed(self, listed, expected, live, last):
        def is_newer(path):
            return live.nodes.get(path) != self.backed_up.get(path) or path not in last.files

        self.assertLessEqual(files_in(expected.returning).keys(), listed.keys())
        for path in expected.leaving - listed.keys():
            if stem_of(path) in expected.databases:
                self.assertTrue(stem_of(path) in listed or is_newer(stem_of(path)), path)
                self.seen["sidecar left"] += 1
            else:
                self.assertTrue(is_newer(path), path)
                self.seen["newer file left"] += 1

    def check_undo(self, rollback, order, last):
        case = self.case
        rolled_back = read_tree(self.a.folder)
        is_caught_up = self.random.random() < 0.5
        self.a.owner = Owner("a", 2, lease=1)
        if is_caught_up:
            self.back_up(case.groups)
            self.state_before(None)
        loaded = Tree.of(self.reader(rollback.before).choose(1)[0])
        with redirect_stderr(io.StringIO()) as printed:
            command = explain_undo(rollback, order, 1, case.groups, loaded)
        if command is None:
            self.assertIs(self.state_before(rollback.before), last)
            self.seen["no undo"] += 1
            return
        self.assertIsNot(self.state_before(rollback.before), last)
        self.assertIn("to undo this rollback, run: ", printed.getvalue())
        words = shlex.split(command)
        state = int(words[words.index("--state") + 1])
        self.assertIs(self.states[state], last)
        texts = values_of("--file=", words)
        if not is_caught_up:
            self.backed_up = {}
        try:
            options = {"force": "--force" in words, "allows_absent": "--allow-absent" in words}
            self.roll_back(rollback._replace(before=None, state=state, files=texts, **options))
        except Refused as refusal:
            # Only what is newer than the last backup may stand in its way.
            self.assertNotEqual(refusal.kind, "no match", refusal)
            self.assertNotEqual(case.live, case.last, refusal)
            return
        undone = files_in(read_tree(self.a.folder))
        for path, _ in files_in(rolled_back).items() ^ files_in(case.live).items():
            # The backup has no sidecars, and a newer database can have taken this name for one.
            is_orphan = stem_of(path) and path not in last.files
            if not is_orphan and not self.is_log_of_newer_database(path):
                self.assertEqual(undone.get(path), files_in(last.nodes).get(path), path)
        self.seen["undone after a backup" if is_caught_up else "undone at once"] += 1

    def is_log_of_newer_database(self, path):
        """Only that database has made the rollback select this name."""
        stem = stem_of(path)
        return stem in State.of(self.case.live).databases - State.of(self.case.last).databases


@slow
class PropertyTests(RollbackTestCase):
    def test_a_rollback_and_its_undo_change_exactly_the_selected_files(self):
        for seed in SEEDS:
            random = Random(seed)
            case = generate(random)
            try:
                self.run_case(case, random)
            except Exception as error:
                raise AssertionError(f"ROLLBACK_SEEDS={seed}:{seed + 1} fails") from error
        if len(SEEDS) > 100:
            self.assertEqual(set(+self.seen), OUTCOMES)


def tree_of(*names, version=0):
    """``a/`` is a folder, ``a@`` a link, and ``a=`` a database with its log."""
    tree = {}
    for name in names:
        if name.endswith("="):
            files = database(2 * version + 1).items()
            tree |= {name[:-1] + suffix: Node("file", data) for suffix, data in files}
        elif name.endswith("/"):
            tree[name[:-1]] = Node("folder", mode=0o555 if version else 0o750)
        elif name.endswith("@"):
            tree[name[:-1]] = Node("link", b"nowhere")
        else:
            tree[name] = Node("file", b"%d" % version)
    return tree


class RareCaseTests(RollbackTestCase):
    """The same checks, for what few seeds generate."""

    def check(self, earlier, last, texts, outcomes, live=None, force=False, **groups):
        last = tree_of(*last.split(), version=1)
        live = last if live is None else tree_of(*live.split(), version=2)
        groups = Patterns(**groups)
        case = Case(tree_of(*earlier.split()), last, live, groups, groups, (*texts.split(),), force)
        self.seen.clear()
        for seed in range(4):
            self.run_case(case, Random(seed))
        refusals = {"no match", "obstacle", "companion", "late obstacle", "late companion"}
        self.assertEqual(set(self.seen) & {*refusals, "swapped"}, set(outcomes.split(", ")))

    @slow
    def test_the_advised_companion_needs_no_force_although_it_is_new(self):
        self.check("7.duckdb", "7.duckdb 7.duckdb.wal", "7.duckdb", "companion, swapped")

    def test_new_companions_alone_need_force(self):
        self.check("8", "7 7.wal", "7 7.wal", "no match")

    @slow
    def test_a_stray_log_does_not_return_to_a_database_that_stays(self):
        self.check("7-wal", "7=", "7-wal", "obstacle, swapped")

    @slow
    def test_the_undo_returns_a_stray_log_that_has_made_way_for_a_database(self):
        self.check("7=", "7/ 7-wal 7-wal.1", "7", "swapped")

    @slow
    def test_a_longer_number_is_no_companion(self):
        self.check("7 70", "7 70", "7", "swapped")

    def test_a_folder_with_an_excluded_file_does_not_make_way_for_a_file(self):
        self.check("7", "7/ 7/a.log", "7", "late obstacle", exclude=("*.log",))

    @slow
    def test_a_name_with_brackets_is_literal_also_if_only_the_last_backup_has_it(self):
        self.check("a1", "a1 a[1]", "a[1]", "swapped", force=True)

    @slow
    def test_a_database_returns_with_the_commits_of_its_log(self):
        self.check("7= 8=", "7= 8=", "7", "swapped", exclude=("*-wal",))
        self.roll_back(Rollback(RING, str(self.backup), self.before, 1, ("7",)))
        self.assertEqual([notes(self.a.folder / it) for it in "78"], [[1], [3]])
