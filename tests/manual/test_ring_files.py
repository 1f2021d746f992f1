"""The configuration and the restore script of ``ring-files.md``, with the real Litestream."""

import io
import os
import re
import shutil
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import chdir, closing, redirect_stdout
from pathlib import Path
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from tests.manual.pages import guide_file
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS

RINGS = [{"name": "tenants", "workers": [{"name": "b", "ranges": [[4, 7]]}]}]


def litestream(*arguments, **variables):
    return subprocess.check_output(
        ["litestream", *arguments], env=os.environ | variables, text=True, timeout=WAIT_SECONDS
    )


class LitestreamTestCase(SynchronousTestCase):
    skip = None if shutil.which("litestream") else "litestream is not installed"

    def setUp(self):
        self.enterContext(chdir(self.enterContext(tempfile.TemporaryDirectory())))


@slow
class ConfigurationTests(LitestreamTestCase):
    def serve(self, worker, script, successor):
        """Write to a vnode, replicate it, and copy it with its WAL, as a move does."""
        folder = Path(worker, "vnodes/0")
        folder.mkdir(parents=True, exist_ok=True)
        with closing(sqlite3.connect(folder / "1.sqlite3")) as db:
            db.executescript(f"PRAGMA journal_mode = WAL; PRAGMA wal_autocheckpoint = 0; {script}")
            litestream("replicate", "-once", "-config", "litestream.yml", WORKER=worker)
            shutil.copytree(folder, Path(successor, "vnodes/0"))
        shutil.rmtree(folder)

    def test_the_replica_of_a_returned_vnode_has_the_other_workers_writes(self):
        if [*map(int, re.findall(r"\d+", litestream("version")))] >= [0, 5, 15]:
            self.skipTest("as the guide says, this version of Litestream can skip them")
        configuration = guide_file("ring-files.md", "litestream.yml")
        Path("litestream.yml").write_text(re.sub("exec: .*", "", configuration))
        checkpoint = "CREATE TABLE large AS SELECT zeroblob(5000000)"
        self.serve("a", "CREATE TABLE notes AS SELECT 'old' AS text", "b")
        self.serve("b", f"UPDATE notes SET text = 'new'; {checkpoint}", "a")
        self.serve("a", "", "c")
        for worker in "ab":
            replica = Path(f"backup/{worker}/0/1.sqlite3").resolve()
            litestream("restore", "-o", f"{worker}.copy", replica.as_uri())
            with closing(sqlite3.connect(f"{worker}.copy")) as db:
                self.assertEqual(db.execute("SELECT text FROM notes").fetchall(), [("new",)])


@slow
class RestoreTests(LitestreamTestCase):
    def replicate(self, worker, vnode):
        """Back up a database that contains the name of its worker."""
        file = f"{worker}-{vnode}"
        with closing(sqlite3.connect(file)) as db:
            db.execute(f"CREATE TABLE notes AS SELECT '{worker}'")
        replica = Path(f"backup/{worker}/{vnode}/1.sqlite3").resolve()
        litestream("replicate", "-once", file, replica.as_uri())
        return replica

    def restore(self, worker="b"):
        """Return whose replica each vnode has got."""
        self.patch(sys, "argv", ["restore.py", "vnodes", worker])
        with (
            patch("uring.client.sync.Client") as client,
            patch("os.sync"),
            redirect_stdout(io.StringIO()),
        ):
            client().all_rings.return_value = RINGS
            exec(guide_file("ring-files.md", "restore.py"), {})
        sources = {}
        for file in Path("vnodes").glob("*/1.sqlite3"):
            with closing(sqlite3.connect(file)) as db:
                sources[int(file.parent.name)] = db.execute("SELECT * FROM notes").fetchone()[0]
        return sources

    def assert_stops(self, reason, worker="b"):
        self.assertIn(reason, str(self.assertRaises(SystemExit, self.restore, worker)))
        self.assertFalse(Path("vnodes").exists())

    def test_each_of_the_workers_vnodes_gets_its_newest_replica(self):
        for vnode, owners in {3: "b", 4: "ab", 5: "ba", 7: "a"}.items():
            for worker in owners:
                self.replicate(worker, vnode)
        self.assertEqual(self.restore(), {4: "b", 5: "a", 7: "a"})
        self.assertIn("not empty", str(self.assertRaises(SystemExit, self.restore)))

    def test_a_damaged_replica_stops_the_restore_although_an_older_one_is_intact(self):
        self.replicate("b", 4)
        self.replicate("a", 5)
        for file in self.replicate("b", 5).rglob("*.ltx"):
            file.write_bytes(b"")
        self.assert_stops("cannot restore")

    def test_an_earlier_refused_start_does_not_stop_the_restore(self):
        self.replicate("b", 4)
        Path("vnodes").mkdir()
        Path("vnodes/worker.json").touch()
        self.assertEqual(self.restore(), {4: "b"})

    def test_a_missing_backup_stops_the_restore(self):
        self.assert_stops("missing")
        self.replicate("a", 4)
        self.assert_stops("missing")

    def test_an_unknown_worker_stops_the_restore(self):
        self.assert_stops("no worker c", "c")
