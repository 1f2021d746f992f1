"""Machines whose copier runs in the test's process, and a clock for their backup."""

import errno
import os
import sqlite3
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

from msgspec.structs import replace
from twisted.internet.task import Clock

from tests.client.ring_files.folders.support import FolderTestCase, content, fill
from uring.client.named_rings.backup_hook import backup_hook_of
from uring.client.named_rings.errors import BackupError
from uring.client.ring_files.backups.child_process import (
    capture,
    identity,
    idle_vnodes,
    pruning,
    sqlite_copies,
)
from uring.client.ring_files.backups.child_process import main as main_module
from uring.client.ring_files.backups.child_process import manifests as manifests_module
from uring.client.ring_files.backups.child_process.main import Copier
from uring.client.ring_files.backups.shared import restoring
from uring.client.ring_files.backups.shared.format import Owner, Pass, seal
from uring.client.ring_files.backups.shared.messages import (
    Failed,
    Flush,
    Open,
    Publish,
    Stage,
    StoreProgress,
)
from uring.client.ring_files.backups.shared.options import Patterns
from uring.client.ring_files.backups.shared.restoring import Reader
from uring.client.ring_files.folders import files as files_module
from uring.client.ring_files.folders.root import RECORD_NAME, RESTORED_NAME

RING = "files"
SIZE = 4
OPEN = Open(RING, SIZE, "a", 10, Patterns(), frozenset([7]), "original")
HOUR = 3600
DAY = 24 * HOUR
APPLICATION = """
import sqlite3, sys
db = None
for line in sys.stdin:
    try:
        for statement in line.strip().split("; "):
            db = db or sqlite3.connect(sys.argv[1], isolation_level=None, timeout=0)
            if statement == "CLOSE":
                db = db.close()
            else:
                db.execute(statement).fetchall()
        print(flush=True)
    except sqlite3.Error as error:
        print(error, flush=True)
"""


class Application:
    """Runs SQL in another process, because a process does not see its own file locks."""

    def __init__(self, test, path):
        words = [sys.executable, "-S", "-c", APPLICATION, path]
        pipe = subprocess.PIPE
        process = subprocess.Popen(words, stdin=pipe, stdout=pipe, text=True)
        self._process = test.enterContext(process)

    def error_of(self, statements):
        print(statements, file=self._process.stdin, flush=True)
        return self._process.stdout.readline().strip()

    def run(self, statements):
        error = self.error_of(statements)
        assert not error, error

    def kill(self):
        self._process.kill()
        self._process.wait()


def backup_of(storage):
    hook = backup_hook_of(storage)
    return None if hook is None else hook.options


def connect(path, mode="delete"):
    path.parent.mkdir(parents=True, exist_ok=True)
    db = sqlite3.connect(path, isolation_level=None, timeout=0)
    db.executescript(f"PRAGMA journal_mode = {mode}; CREATE TABLE IF NOT EXISTS notes (text)")
    return db


def add_note(path, text, mode="delete"):
    with closing(connect(path, mode)) as db:
        db.execute("INSERT INTO notes VALUES (?)", [text])


def notes(path):
    assert path.exists(), path
    with closing(sqlite3.connect(path)) as db:
        assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        return [text for (text,) in db.execute("SELECT text FROM notes")]


def overwrite(path, offset, data):
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), data, offset)


def restored_content(target):
    """Return a restore's files, without its record."""
    files = content(target)
    del files[RESTORED_NAME]
    return files


def failing(number):
    def fail(*arguments, **options):
        raise OSError(number, os.strerror(number))

    return fail


NO_SPACE = failing(errno.ENOSPC)


class Machine:
    """Does what a worker does, for vnode 1 by default."""

    def __init__(self, test, name, token, keep=DAY):
        self.root = test.base / name / "vnodes"
        self.folder = self.root / "1"
        self.folder.mkdir(parents=True)
        (self.root / RECORD_NAME).touch()
        self.directory = test.base / name / "ring"
        self.directory.mkdir()
        self.owner = Owner(name, token, lease=1)
        self.keep = keep
        self.opening = replace(OPEN, worker=name)
        self.locked = []
        self.on_heartbeat = lambda holds_database: None
        self._test = test
        self.restart()

    def restart(self, backup=None):
        self.copier = Copier(
            str(self.root),
            str(self.directory),
            str(backup or self._test.backup),
            self.keep,
            lambda holds_database=False: self.on_heartbeat(holds_database),
            self.locked.append,
        )
        self._is_open = False

    def ask(self, request):
        reply = self.copier.answer(request)
        if isinstance(reply, Failed):
            raise reply.as_error()
        return reply

    def open(self, **changes):
        opened = self.ask(replace(self.opening, **changes))
        self._is_open = True
        return opened

    def stage(self, vnode=1, began_empty=False, mapped=()):
        if not self._is_open:
            self.open()
        self._test.clock.advance(1)
        self.began = self._test.clock.seconds() + self._test.clock_error
        return self.ask(Stage(vnode, self.owner, self.began, began_empty, list(mapped)))

    def publish(self):
        outcomes = self.ask(Publish()).outcomes | self.ask(Flush()).outcomes
        for error in filter(None, outcomes.values()):
            raise BackupError(error)

    def back_up(self, files=(), vnode=1, **options):
        fill(self.root / str(vnode), dict(files))
        staged = self.stage(vnode, **options)
        if staged.is_new:
            self.publish()
        passes = {} if staged.stale else {vnode: Pass(staged.number, self.began)}
        self.warning = self.ask(StoreProgress(passes)).warning
        return staged


class BackupTestCase(FolderTestCase):
    """The clock is ahead of the files' timestamps, so that all of them have settled."""

    def setUp(self):
        super().setUp()
        self.clock = Clock()
        self.clock.advance((time.time() // HOUR + 2) * HOUR)
        self.clock_error = 0
        fake_time = SimpleNamespace(
            time=lambda: self.clock.seconds() + self.clock_error,
            monotonic=self.clock.seconds,
            sleep=self.clock.advance,
        )
        for module in (
            pruning,
            manifests_module,
            capture,
            identity,
            idle_vnodes,
            main_module,
            sqlite_copies,
            restoring,
        ):
            self.patch(module, "time", fake_time)
        self.patch(files_module, "TICK_SECONDS", 0.005)
        self.backup = self.create_backup()
        self.a = Machine(self, "a", token=1)
        self.b = Machine(self, "b", token=2)

    def create_backup(self):
        (self.base / "backup").mkdir()
        return self.base / "backup"

    def empty(self, folder):
        for each in sorted(folder.rglob("*"), reverse=True):
            if each.is_file():
                each.unlink()
            else:
                each.rmdir()

    def keep_no_recent_states(self):
        """Let a test of another rule see its effect within a few passes."""
        self.patch(pruning, "NEWEST_KEPT", 1)
        self.patch(pruning, "RECENT_PERIODS", {})

    def reader(self, before=None):
        return Reader(str(self.backup), RING, before)

    def restored(self, before=None, vnode=1):
        """Restore a vnode, and return its folder."""
        root = tempfile.mkdtemp(dir=self.base)
        self.choice = self.reader(before).restore(vnode, root)
        return Path(root, str(vnode))

    def assert_restores(self, files, before=None):
        self.assertEqual(content(self.restored(before)), files)

    def manifests(self):
        return sorted(int(each.stem) for each in self.backup.glob("1/*.json"))

    def chunks(self):
        return sorted(each for each in self.backup.glob("1/*-*") if not each.suffix)

    def rewrite_manifest(self, **changes):
        """Change the newest manifest, but give it a valid checksum."""
        manifest, _ = self.reader().choose(1)
        path = self.backup / f"1/{manifest.number}.json"
        path.write_bytes(seal(replace(manifest, **changes)))

    def after_each(self, owner, name, action):
        """Call ``action`` after each call of a function, and return the patch."""
        original = getattr(owner, name)

        def call(*arguments, **options):
            result = original(*arguments, **options)
            action()
            return result

        return self.patch(owner, name, call)

    def after_first(self, owner, name, action):
        def once():
            patch.restore()
            action()

        patch = self.after_each(owner, name, once)
