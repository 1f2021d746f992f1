"""Machines whose copier runs in the test's process, and a clock for their backup."""

import errno
import os
import sqlite3
import tempfile
import time
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

from msgspec.structs import replace
from twisted.internet.task import Clock

from tests.client.named_rings.folders.support import FolderTestCase, content, fill
from uring.client.named_rings.backups import capture, copier, listing, live_files
from uring.client.named_rings.backups.copier import Copier
from uring.client.named_rings.backups.messages import (
    Failed,
    Open,
    Publish,
    Stage,
    StoreProgress,
)
from uring.client.named_rings.backups.records import Owner, Pass, seal
from uring.client.named_rings.backups.restoring import Reader
from uring.client.named_rings.errors import BackupError
from uring.client.named_rings.folders import snapshot

RING = "files"
SIZE = 4
OPEN = Open(RING, SIZE, frozenset([7]), frozenset(), [])
HOUR = 3600
DAY = 24 * HOUR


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
        self.directory = test.base / name / "ring"
        self.directory.mkdir()
        self.owner = Owner(name, token, lease=1)
        self.keep = keep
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
        )
        self._is_open = False

    def ask(self, request):
        reply = self.copier.answer(request)
        if isinstance(reply, Failed):
            raise BackupError(reply.reason)
        return reply

    def open(self, **changes):
        opened = self.ask(replace(OPEN, **changes))
        self._is_open = True
        return opened

    def stage(self, vnode=1, began_empty=False, mapped=()):
        if not self._is_open:
            self.open()
        self._test.clock.advance(1)
        self.began = self._test.clock.seconds()
        return self.ask(Stage(vnode, self.owner, self.began, began_empty, list(mapped)))

    def publish(self):
        self.ask(Publish())

    def back_up(self, files=(), vnode=1, **options):
        fill(self.root / str(vnode), dict(files))
        staged = self.stage(vnode, **options)
        if staged.is_new:
            self.publish()
        passes = {} if staged.stale else {vnode: Pass(staged.number, self.began)}
        self.warning = self.ask(StoreProgress(self.owner.worker, passes)).warning
        return staged


class BackupTestCase(FolderTestCase):
    """The clock is ahead of the files' timestamps, so that all of them have settled."""

    def setUp(self):
        super().setUp()
        self.clock = Clock()
        self.clock.advance((time.time() // HOUR + 2) * HOUR)
        fake_time = SimpleNamespace(
            time=self.clock.seconds, monotonic=self.clock.seconds, sleep=self.clock.advance
        )
        for module in (capture, copier, listing, live_files):
            self.patch(module, "time", fake_time)
        self.patch(snapshot, "TICK_SECONDS", 0.005)
        self.backup = self.base / "backup"
        self.backup.mkdir()
        self.a = Machine(self, "a", token=1)
        self.b = Machine(self, "b", token=2)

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
