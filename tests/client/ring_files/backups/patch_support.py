"""A database whose backup has patches."""

import shutil
import sqlite3
from contextlib import closing

from tests.client.ring_files.backups.mirror_support import MirrorTestCase, update
from uring.client.ring_files.backups.child_process import patching, sqlite_mirrors

SCATTERED = range(5, 40, 4)
"""Rows in nine of the eleven chunks."""
SCATTER = "; ".join(map(update, SCATTERED))


def rows_of(path):
    with closing(sqlite3.connect(path)) as db:
        assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        return list(db.iterdump())


class PatchTestCase(MirrorTestCase):
    """The newest state has one patch, and two renewed chunks."""

    def setUp(self):
        super().setUp()
        self.patch(patching, "IDLE_CHUNKS", 3)
        self.patch(sqlite_mirrors, "RENEWAL_DELAY_SECONDS", 0)
        self.back_up(SCATTER)

    def manifest(self):
        return self.reader().choose(1)[0]

    def entry(self):
        return self.manifest().entries["db"]

    def new_objects(self):
        """Return how many whole chunks and how many patches the last pass has stored."""
        manifest = self.manifest()
        new = [it.offset for it in manifest.entries["db"].chunks if it.number == manifest.number]
        return sum(it >= 0 for it in new), sum(it < 0 for it in new)

    def assert_is_current(self):
        """Return the restored database's bytes."""
        restored = self.restored() / "db"
        data = restored.read_bytes()
        for mirror in self.mirrors():
            self.assertTrue(data == mirror.read_bytes(), "it differs from its mirror")
        live = shutil.copy(self.path, restored.with_name("live"))
        if self.log.exists():
            shutil.copy(self.log, f"{live}-wal")
        self.assertTrue(rows_of(restored) == rows_of(live), "it differs from the database")
        shutil.rmtree(restored.parent)
        return data
