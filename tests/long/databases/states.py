"""Each state of a database with a mirror must be intact, and have every earlier commit.

Passes follow one another as in a worker's child, and each state is assembled from its manifest.
"""

import math
import random
import time
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from functools import partial
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from tests.long.databases import RING, ledger
from tests.long.databases.copies import FAILURES_MAX, LAYOUTS, dawdling_heartbeat
from tests.long.databases.libraries import LIBRARIES, run
from tests.long.databases.writers import FORK, KINDS, Writers
from tests.long.runner import none_of
from uring.client.ring_files.backups.child_process import scratch, sqlite_mirrors, sqlite_recovery
from uring.client.ring_files.backups.child_process.main import Copier
from uring.client.ring_files.backups.child_process.sqlite_mirrors import Mirror
from uring.client.ring_files.backups.shared.format import PATCH, BackupFolder, Owner, read_header
from uring.client.ring_files.backups.shared.location import open_store
from uring.client.ring_files.backups.shared.messages import Failed, Open, Publish, Stage
from uring.client.ring_files.backups.shared.options import MIRRORS_NAME, Patterns
from uring.client.ring_files.backups.shared.patches import read_patch
from uring.client.ring_files.folders.root import RECORD_NAME

SIZE = 800_000
CHUNK_BYTES = 20_480
"""A commit changes only some of the chunks.  Pages of more than a block can span two."""
SLOWDOWNS = (1, 5, 5)
"""Factors for the writers' pauses.  Beside the slower ones, a pass can reuse more."""
PROCESSES = 3
BUG_STATES = 1000
OWNER = Owner("a", 1, 1)
OPEN = Open(RING, 1, "a", 1, Patterns(("*.part*",)), frozenset([1]), "cluster", owners={0: OWNER})


def _without_last_page(log, start, read_changes=sqlite_recovery.read_changes):
    changes = read_changes(log, start)
    return changes._replace(ranges=set(sorted(changes.ranges)[:-1]))


def _past_last_commit(log, start, read_changes=sqlite_recovery.read_changes):
    return read_changes(log, start)._replace(end=Path(log).stat().st_size)


def _ignoring_the_file(mirror, version):
    return mirror._applied is not None


BUGS = {
    "one page of a log stays outdated": (
        "WAL, busy",
        [patch.object(sqlite_mirrors, "read_changes", _without_last_page)],
    ),
    "a comparison forgets no digest": (
        "PERSIST, unsynced",
        [patch.object(Mirror, "_forget", lambda mirror, start, end: None)],
    ),
    "uncommitted frames count as applied": (
        "WAL, spilling",
        [patch.object(sqlite_mirrors, "read_changes", _past_last_commit)],
    ),
    "any log counts as the last one's continuation": (
        "WAL, short log",
        [
            patch.object(Mirror, "is_based_on", _ignoring_the_file),
            patch.object(Mirror, "is_continued_by", lambda mirror, log: True),
        ],
    ),
}
"""The kind of writer that reveals each bug, and the bug.  The ledger alone must show it."""


@patch.object(sqlite_mirrors, "DATABASE_BYTES_MIN", 0)
@patch.object(sqlite_mirrors, "CHUNK_BYTES", CHUNK_BYTES)
@patch.object(scratch, "CHUNK_BYTES", CHUNK_BYTES)
@patch("os.fsync", lambda descriptor: None)  # nothing here cuts the power
def main(report, states):
    totals = Counter()
    with report.scenario("states") as directory, ProcessPoolExecutor(PROCESSES, FORK) as pool:
        results = pool.map(partial(_check_kind, directory, states / len(KINDS)), KINDS)
        for name, (faults, counts) in zip(KINDS, results, strict=True):
            report.check([none_of(f"faults with {name} {dict(counts)}", faults)])
            totals.update(counts)
        report.check([(f"some states are unchecked: {dict(totals)}", totals["unchecked"])])
        report.check([("some have patches", totals["with patches"])])
    with report.scenario("planted-in-mirrors") as directory:
        for description, (name, patches) in BUGS.items():
            with ExitStack() as stack:
                for each in patches:
                    stack.enter_context(each)
                faults = find_faults(directory, KINDS[name], BUG_STATES, Counter(), is_exact=False)
                fault = next(faults, None)
            report.check([(f"if {description}: {fault}", bool(fault))])


def _check_kind(directory, states, name):
    counts = Counter()
    return list(find_faults(directory, KINDS[name], states, counts, is_exact=True)), counts


def find_faults(directory, kind, states, counts, is_exact):
    """Yield the first fault with each library and layout.

    :param is_exact: Whether a state must also have its mirror's bytes, even in unused pages.
    """
    share = math.ceil(states / len(LIBRARIES) / len(LAYOUTS))
    for (library, connect), (page_size, auto_vacuum) in product(LIBRARIES.items(), LAYOUTS):
        with TemporaryDirectory(dir=directory) as folder:
            child = _Child(Path(folder))
            with connect(child.database) as db:
                run(db, f"PRAGMA page_size = {page_size}")
                run(db, f"PRAGMA auto_vacuum = {auto_vacuum}")
                ledger.create(db, SIZE, kind.mode)
            slower = kind._replace(pause=kind.pause * random.choice(SLOWDOWNS))
            with Writers(slower, connect, child.database).running() as writers:
                faults = (
                    child.check_pass(connect, writers, counts, is_exact) for _ in range(share)
                )
                fault = next(filter(None, faults), None)
            if writers.have_failed:
                fault = "a writer has failed"
            if harm := ledger.find_fault(connect, child.database, writers.commits):
                fault = f"the live database: {harm}"
        if fault:
            yield f"{library}, pages of {page_size} bytes, {fault}"


class _Child:
    """A copier with one vnode, which has one database."""

    def __init__(self, folder):
        root, directory, backup = (folder / name for name in ("vnodes", "ring", "backup"))
        for each in (root / "0", directory, backup):
            each.mkdir(parents=True)
        (root / RECORD_NAME).touch()
        self.database = root / "0/live.db"
        self._restored = folder / "restored.db"
        self._mirrors = directory / MIRRORS_NAME
        self._heartbeat = dawdling_heartbeat()
        self._copier = Copier(
            str(root),
            str(directory),
            str(backup),
            0,
            lambda holds_database=False: self._heartbeat(),
            lambda name: None,
        )
        self._ask(OPEN)
        store = open_store(str(backup), lambda: None)
        self._vnode = BackupFolder(store, read_header(store)).vnode(0)

    def check_pass(self, connect, writers, counts, is_exact):
        """Return a text, unless the next complete pass stores a right state."""
        commits = writers.commits
        for _ in range(FAILURES_MAX):
            self._heartbeat = dawdling_heartbeat()
            self._ask(OPEN)
            staged = self._ask(Stage(0, OWNER, time.time(), False, []))
            if staged.is_new:
                assert not any(self._ask(Publish()).outcomes.values())
            if not staged.stale:
                break
            counts["failed passes"] += 1
        if staged.stale or staged.damage:
            return staged.stale or staged.damage
        entry = self._vnode.read_manifest(staged.number).entries[self.database.name]
        content = self._assemble(entry)
        counts["with patches"] += bool(entry.patches)
        counts["states"] += 1
        counts["unchecked"] += entry.checked_at is not None
        self._restored.write_bytes(content)
        if fault := ledger.find_fault_in_copy(connect, self._restored, commits):
            return fault
        if is_exact and [each.read_bytes() for each in self._mirrors.iterdir()] != [content]:
            return "it has no mirror, or differs from it"
        return None

    def _assemble(self, entry):
        """Unlike a restore, this verifies no digest, so that only the comparison finds a fault."""
        content = bytearray(entry.size)
        for chunk in entry.chunks:
            data = self._vnode.read_chunk(chunk)
            for offset, part in (
                read_patch(data) if chunk.offset == PATCH else [(chunk.offset, data)]
            ):
                content[offset : offset + len(part)] = part
        return bytes(content[: entry.size])

    def _ask(self, request):
        reply = self._copier.answer(request)
        assert not isinstance(reply, Failed), reply
        return reply
