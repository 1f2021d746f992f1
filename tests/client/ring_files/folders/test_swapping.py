"""A swap deletes nothing, and a crash leaves either the old or the new files."""

import errno
import os
from itertools import count
from pathlib import Path
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from tests.client.ring_files.folders.crashes import crashing_at
from tests.selection import slow
from tests.support.disk import directory_in_memory
from uring.client.named_rings.errors import FilesInUse, LoadRefused
from uring.client.ring_files.backups.shared.options import Patterns
from uring.client.ring_files.backups.shared.rollback_selection import Selection
from uring.client.ring_files.folders.files import SQLITE_HEADER
from uring.client.ring_files.folders.loading import remove_leftovers
from uring.client.ring_files.folders.swapping import Swap, finish_swaps, list_replaced, plan_swap

HEADER = SQLITE_HEADER.decode()
TENANT = {"7.db": f"{HEADER}new", "7.db-wal": "new", "uploads/7/late": "new"}
NEIGHBOR = {"8.db": f"{HEADER}other", "8.db-wal": "other", "uploads/8/a": "other"}
BACKUP = {"7.db": f"{HEADER}old", "uploads/7/early": "old"}
PATTERNS = ("7.db", "uploads/7/*")


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def read(folder):
    return {str(it.relative_to(folder)): it.read_text() for it in folder.rglob("*") if it.is_file()}


class SwapTests(SynchronousTestCase):
    def prepare(self, live=TENANT | NEIGHBOR, backup=BACKUP):
        self.root = Path(self.enterContext(directory_in_memory()))
        write(self.root / "3", live)
        swap = Swap(str(self.root), 3)
        swap.prepare()
        write(swap.new_files, backup)
        return swap

    def outcome(self):
        replaced = [read(self.root / ".replaced" / name) for _, name in list_replaced(self.root)]
        return read(self.root / "3"), replaced

    def swap_until(self, step, swap, patterns):
        """Return whether the swap has ended before that call of the system."""
        with crashing_at(step):
            swap.begin(Selection(tuple(patterns)))
            swap.finish()
            return True
        return False

    @slow
    def test_a_restart_after_any_step_has_all_old_or_all_new_files(self):
        both = TENANT | NEIGHBOR
        for live, patterns, swapped in (
            (both, PATTERNS, (BACKUP | NEIGHBOR, [TENANT])),
            (both, (), (BACKUP, [both])),
            ({}, (), (BACKUP, [])),
        ):
            steps = count()
            while not self.swap_until(next(steps), self.prepare(live), patterns):
                finish_swaps(self.root)
                remove_leftovers(self.root)
                self.assertIn(self.outcome(), [(live, []), swapped])
                self.assertLessEqual(set(os.listdir(self.root)), {"3", ".replaced"})
            self.assertEqual(self.outcome(), swapped)
            self.assertGreater(next(steps), 2)

    def refuse_to_rename(self, name):
        """Do what overlayfs does with a folder in its lower layer."""
        rename = Path.rename

        def refusing(source, target):
            if source.match(f"3/{name}"):
                raise OSError(errno.EXDEV, os.strerror(errno.EXDEV), str(source))
            return rename(source, target)

        self.patch(Path, "rename", refusing)

    @slow
    def test_a_swap_is_undone_if_its_last_old_file_cannot_leave_also_after_a_restart(self):
        self.refuse_to_rename("uploads/7/late")
        with self.assertRaises(LoadRefused):
            for step in count():
                self.assertFalse(self.swap_until(step, self.prepare(), PATTERNS))
                self.assertEqual(finish_swaps(self.root), [])
                self.assertEqual(self.outcome(), (TENANT | NEIGHBOR, []))
        self.assertEqual(self.outcome(), (TENANT | NEIGHBOR, []))
        self.assertGreater(step, 10)

    def test_a_cancelled_swap_never_counts_as_finished(self):
        self.refuse_to_rename("7.db")
        swap = self.prepare()
        swap.begin(Selection(PATTERNS))
        self.assertIn("lower layer", str(self.assertRaises(LoadRefused, swap.finish)))
        self.assertRaises(LoadRefused, swap.finish)

    def test_a_repeated_order_reports_what_it_has_set_aside_at_first(self):
        swap = self.prepare()
        first = swap.begin(Selection(PATTERNS), token=7)
        for token, is_repeated in (7, True), (8, False):
            swap.finish()
            swap.prepare()
            write(swap.new_files, BACKUP)
            self.assertEqual(swap.begin(Selection(PATTERNS), token=token) == first, is_repeated)
        self.assertEqual(first.files, sorted(TENANT))

    def test_a_pattern_never_takes_a_log_from_its_database(self):
        self.swap_until(None, self.prepare(NEIGHBOR, {"7.xml": "old"}), ["*l"])
        self.assertEqual(self.outcome(), (NEIGHBOR | {"7.xml": "old"}, []))

    def test_a_file_in_the_place_of_a_folder_is_set_aside_only_if_it_is_selected(self):
        swap = self.prepare({"uploads": "file"})
        self.assertRaises(LoadRefused, swap.begin, Selection(PATTERNS))
        self.assertEqual(self.outcome(), ({"uploads": "file"}, []))
        self.swap_until(None, swap, (*PATTERNS, "uploads"))
        self.assertEqual(self.outcome(), (BACKUP, [{"uploads": "file"}]))

    def test_only_an_open_file_that_would_be_replaced_blocks_the_swap(self):
        swap = self.prepare()
        with (self.root / "3/7.db").open("a"):
            self.assertRaises(FilesInUse, swap.begin, Selection(PATTERNS))
        self.assertEqual(self.outcome(), (TENANT | NEIGHBOR, []))
        with (self.root / "3/8.db").open("a"):
            self.swap_until(None, swap, PATTERNS)
        self.assertEqual(self.outcome(), (BACKUP | NEIGHBOR, [TENANT]))

    def test_an_open_file_counts_as_a_database_because_reading_it_would_release_its_locks(self):
        swap = self.prepare({"8": "", "8-wal": "log"}, {})
        with (self.root / "3/8").open("a"):
            self.assertEqual(swap.begin(Selection(("*-wal",))).files, ())

    def test_a_plan_neither_lists_an_excluded_folder_nor_sets_a_mode_needlessly(self):
        swap = self.prepare(TENANT | {"cache/a": ""})
        selection = Selection((), Patterns(exclude=("cache",)))
        with patch.object(os, "listdir", wraps=os.listdir) as listdir:
            plan = plan_swap(self.root / "3", swap.new_files, selection, keeps_sets=True)
        self.assertNotIn("/cache", str(listdir.call_args_list))
        self.assertEqual(plan.modes, {})

    def test_an_operators_own_file_is_not_listed_as_replaced(self):
        self.prepare()
        write(self.root, {".replaced/notes": ""})
        self.assertEqual(list_replaced(self.root), [])
