"""Restores the backup, and compares each tenant with its history."""

import json
import random
import shutil
import sqlite3
import tempfile
import threading
import time
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.long.backups import RING, VNODES
from tests.long.backups.tenants import ABSENT, TENANTS, Corrupt
from tests.support.waiting import wait_until
from uring.client.named_rings.errors import BackupError
from uring.client.ring_files.backups.shared.format import passes_of
from uring.client.ring_files.backups.shared.restoring import Reader


class Restores:
    def __init__(self, site):
        self.comparisons = 0
        self.patched = 0
        """How many of the states that this process has restored had patches."""
        self.faults = []
        self._site = site
        self._lock = threading.Lock()
        self._promised = dict.fromkeys(range(VNODES), 0.0)
        """The latest time that was reported for each vnode.  No later restore may fall behind."""

    def reader(self):
        return Reader(self._site.store, RING, None)

    def patches_of(self, tenant):
        """Return those in the newest state."""
        entry = self.reader().choose(tenant.vnode)[0].entries.get(tenant.kind)
        return [] if entry is None else entry.patches

    def complete_at(self):
        """Return the time that a restore would report for each vnode."""
        reader = self.reader()
        return [reader.choose(vnode)[1].complete_at or 0.0 for vnode in range(VNODES)]

    def wait_until_current(self):
        """Wait until the backup claims to have all writes so far, and return that time."""
        now = time.time()
        wait_until(
            lambda: min(self.complete_at()) > now, "a backup", ignoring=BackupError, interval=0.1
        )
        return now

    def expect_every_write(self):
        now = self.wait_until_current()
        self._promise(dict.fromkeys(range(VNODES), now))
        self.restore()

    def expect_recorded_writes(self):
        """Like ``expect_every_write``, but take the workers' word, on which the doctor relies."""

        def have_passed():
            progress, _ = self.reader().backup.read_progress()
            passes = (passes_of(vnode, progress) for vnode in range(VNODES))
            return all(any(it.began > now for it in each) for each in passes)

        now = time.time()
        wait_until(have_passed, "a pass of each vnode", interval=0.1)
        self._promise(dict.fromkeys(range(VNODES), now))
        self.restore()

    def restore(self, *options):
        """Run ``uring ring restore``, and compare its files."""
        with self._target() as target:
            if not self._restore_to(target, *options)[0]:
                assert not any(target.iterdir()), "a failed restore has left files"

    def check(self):
        """Run ``uring ring restore --check``, which also reads the earlier states."""
        self._run("--check")

    def put_back(self, worker):
        """Restore a worker's vnodes as its root, and return the command's result."""
        result, states = self._restore_to(worker.root, "--worker", worker.name)
        assert result, self.faults[-1]
        for tenant, state in states.items():
            self._site.history.go_back(tenant, state)
        return result

    def restore_vnode(self, vnode):
        """Restore in this process, which is fast enough to see most of the manifests.

        Return the state of each tenant.
        """
        promised = self._promised.copy()
        with self._target() as target:
            try:
                reader = self.reader()
                choice = reader.restore(vnode, str(target))
            except BackupError as error:
                self.faults.append(f"vnode {vnode} cannot be restored: {error}")
                return {}
            with suppress(FileNotFoundError):
                entries = reader.backup.vnode(vnode).read_manifest(choice.number).entries
                self.patched += any(each.patches for each in entries.values())
            return self._compare(target, {vnode: max(promised[vnode], choice.complete_at or 0.0)})

    def expect_load(self, vnodes):
        """The next writes must find the backup's state.  Return the time that it is good for."""
        for vnode in vnodes:
            for tenant, state in self.restore_vnode(vnode).items():
                self._site.history.go_back(tenant, state)
        return min(self._promised[vnode] for vnode in vnodes)

    def restore_any_vnode(self):
        """A step for ``repeating``.  It must not keep a slow store from serving the workers."""
        began = time.monotonic()
        self.restore_vnode(random.randrange(VNODES))
        return max(0.2, 3 * (time.monotonic() - began))

    @contextmanager
    def _target(self):
        with tempfile.TemporaryDirectory(prefix="restored-", dir=self._site.directory) as folder:
            yield Path(folder)

    def _run(self, *arguments):
        command = "--json", "ring", "restore", self._site.backup, *arguments, "--ring", RING
        done = self._site.uring(*command)
        if done.returncode:
            self.faults.append(f"the restore has failed: {done.stdout}{done.stderr}".strip())
            return None
        return json.loads(done.stdout)

    def _restore_to(self, target, *options):
        promised = self._promised.copy()
        if not (result := self._run(target, *options)):
            return None, {}
        times = {it: max(promised[it], result["complete_at"] or 0.0) for it in result["vnodes"]}
        with self._target() as copy:  # reading a database can change its files
            shutil.copytree(target, copy, dirs_exist_ok=True)
            return result, self._compare(copy, times)

    def _compare(self, root, times):
        """Return the state of each tenant.  ``times`` has the promise for each restored vnode."""
        states = {}
        for tenant in (each for each in TENANTS if each.vnode in times):
            try:
                ids = tenant.files(root).read()
            except (Corrupt, OSError, sqlite3.Error) as error:
                fault = f"it is corrupt: {error}"
            else:
                states[tenant] = ids[-1] if ids else ABSENT
                fault = self._site.history.find_fault(tenant, ids, times[tenant.vnode])
            with self._lock:
                self.comparisons += 1
            if fault:
                self.faults.append(f"{tenant}: {fault}")
        self._promise(times)
        return states

    def _promise(self, times):
        with self._lock:
            for vnode, complete_at in times.items():
                self._promised[vnode] = max(self._promised[vnode], complete_at)
