"""One pass: finds what has changed in a vnode's folder, copies it, and describes the whole folder.

The program keeps writing meanwhile, so each kind of file needs its own way to a consistent copy:

- The *set* has all ordinary files.  A mix of old and new ones would corrupt a store such as
  LevelDB, so they are stored only if none appears, changes or vanishes between two listings.
- Each SQLite *database* is copied on its own, and checked for damage.
- Each *independent* file, as named by ``backup_independent``, is copied on its own.  A database
  may refer to it, so that happens both before and after the databases.

A changed file is copied to scratch space first, and from there into the backup.  One that cannot be
copied is *stale*: the new manifest keeps its previous entry, and says why.
"""

import os
import sqlite3
import stat
import sys
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import cache
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from uring.client.named_rings.errors import BackupError, shown
from uring.client.ring_files.backups.child_process.manifests import ManifestWriter
from uring.client.ring_files.backups.child_process.patching import Patcher
from uring.client.ring_files.backups.child_process.scratch import (
    Changed,
    Copy,
    Heartbeat,
    Scratch,
    discarding_on_error,
    open_live,
)
from uring.client.ring_files.backups.child_process.sqlite_copies import (
    LastResort,
    Locked,
    read_log_version,
)
from uring.client.ring_files.backups.child_process.sqlite_mirrors import (
    Mirror,
    Mirrors,
    UnusableMirror,
)
from uring.client.ring_files.backups.child_process.sqlite_recovery import (
    Verdict,
    check,
    check_outline,
)
from uring.client.ring_files.backups.shared.format import (
    TENURE_GAP_SECONDS,
    Damage,
    Entry,
    Manifest,
    encode_name,
    path_of,
)
from uring.client.ring_files.backups.shared.messages import Stage
from uring.client.ring_files.backups.shared.options import Group, Patterns, parents_of
from uring.client.ring_files.folders.files import (
    SQLITE_HEADER,
    database_of,
    find_change,
    has_folder,
    version_of,
    wait_for_next_tick,
)


class Capture:
    """Runs one pass: copies a vnode's changed files, and returns the manifest that lists them."""

    def __init__(
        self,
        folder: str,
        request: Stage,
        patterns: Patterns,
        writer: ManifestWriter,
        scratch: Scratch,
        mirrors: Mirrors,
        last_resort: LastResort,
        adopted_at: float,
    ) -> None:
        previous = writer.previous
        self._folder = folder
        self._request = request
        self._patterns = patterns
        self._writer = writer
        self._adopted_at = adopted_at
        is_same_owner = previous is not None and _continues(previous, request)
        self.replaces_other_disk = False
        """Whether the vnode's previous manifest has this worker's token, but another disk's ID."""
        if previous is not None and is_same_owner:
            self.replaces_other_disk = previous.adopted_at not in (0, adopted_at)
        self._is_same_tenure = is_same_owner and not self.replaces_other_disk
        self._contents = Contents(folder, self._previous_entries(), patterns, writer, scratch)
        previous_at = None if previous is None else previous.moment
        patcher = Patcher(writer)
        self._databases = Databases(self._contents, last_resort, mirrors, patcher, previous_at)

    def run(self) -> Manifest:
        self._check_folder()
        databases = FileSet(self._contents, self._request.mapped).capture()
        if self._patterns.independent:
            self._capture_with_independent_files(databases)
        else:
            self._databases.capture(databases)
        return self._manifest()

    def _previous_entries(self) -> dict[str, Entry]:
        entries = {} if self._writer.previous is None else self._writer.previous.entries
        if self._is_same_tenure:
            return entries
        # Another tenure's files can be on another disk, where an equal status proves nothing.
        return {name: replace(entry, status="") for name, entry in entries.items()}

    def _check_folder(self) -> None:
        """Raise BackupError if the vnode's folder has vanished, rather than back it up as empty."""
        if not has_folder(self._folder) and self._is_same_tenure and self._contents.previous:
            raise BackupError(
                f"its folder {shown(self._folder)} has vanished; restore it, or if you have "
                "deleted it on purpose, create an empty one"
            )

    def _capture_with_independent_files(self, databases: set[str]) -> None:
        files = IndependentFiles(self._contents, self._request.mapped)
        self._databases.capture(databases | files.capture_early())
        self._databases.capture(files.capture())
        has_stale_database = any(each.is_database for each in self._contents.kept.values())
        # A new tenure must show which files it has begun without.
        if self._is_same_tenure or has_stale_database:
            files.keep_vanished(has_stale_database)

    def _manifest(self) -> Manifest:
        request = self._request
        previous = self._writer.previous
        stale = self._contents.stale
        now = time.time()
        manifest = Manifest(
            backup=self._writer.folder.backup.header.id,
            vnode=request.vnode,
            number=self._writer.number,
            owner=request.owner,
            time=now,
            complete_at=None if stale else request.began,
            owned_since=now,
            lost_files=0,
            entries=self._contents.finish(),
            stale=stale,
            adopted_at=self._adopted_at,
        )
        if previous is None:
            return manifest
        if stale:
            manifest = replace(manifest, complete_at=previous.complete_at)
        if (renewed := self._databases.renewed) and manifest.entries == previous.entries | renewed:
            manifest = replace(manifest, is_renewal=True)
        # New damage ends the tenure, so that every release's pruning keeps the state before it.
        # So does a root's first sequence number, because the root could be an old snapshot.
        is_in_doubt = self._databases.has_new_damage or previous.adopted_at != self._adopted_at
        if self._is_same_tenure and not is_in_doubt:
            return replace(
                manifest, owned_since=previous.owned_since, lost_files=previous.lost_files
            )
        owned_since = max(now, previous.moment + TENURE_GAP_SECONDS)
        return replace(manifest, owned_since=owned_since, lost_files=self._count_lost(manifest))

    def _count_lost(self, manifest: Manifest) -> int:
        if self._is_same_tenure:
            return 0
        previous = self._contents.previous.items()
        files = {name for name, entry in previous if not (entry.is_folder or entry.is_deleted)}
        # After an empty start, requests may already have created files with the same names.
        return len(files if self._request.began_empty else files - manifest.files)


def _continues(previous: Manifest, request: Stage) -> bool:
    """Return whether the vnode has kept its worker, token and folder since ``previous``."""
    if request.began_empty and previous.files:
        return False
    owner = request.owner
    return (previous.owner.worker, previous.owner.token) == (owner.worker, owner.token)


# -- listing the files -----------------------------------------------------------------------------

_WAL_INDEX_HEADER = (3_007_000).to_bytes(4, sys.byteorder)
_GONE = (FileNotFoundError, NotADirectoryError)


def status_text(status: os.stat_result) -> str:
    # Old backups separate these with spaces.  They must not match, as such a copy can lack its log.
    return ":".join(map(str, version_of(status)))


class Listing:
    """One scan of a vnode's folder, which finds the files, folders and databases of ``group``.

    :param known: The previous entries.  An unchanged file is not opened to see if it is a database.
    """

    def __init__(
        self,
        folder: str,
        known: Mapping[str, Entry],
        group: Group,
        group_of: Callable[[str], Group],
        heartbeat: Heartbeat,
    ) -> None:
        self.time = time.time()
        self.databases: set[str] = set()
        self.files: dict[str, os.stat_result] = {}
        """The status of each regular file that is neither a database nor a sidecar."""
        self.folders: dict[str, os.stat_result] = {}
        self.unsupported: list[str] = []
        self.unreadable: dict[str, OSError] = {}
        self._known = known
        self._group = group
        self._group_of = group_of
        self._heartbeat = heartbeat
        self._pending: list[tuple[str, str]] = []
        with suppress(FileNotFoundError):
            self._add_content("", folder)
        while self._pending:
            name, path = self._pending.pop()
            try:
                with suppress(*_GONE):
                    self._add(name, path)
            except OSError as error:
                self.unreadable[name] = error

    def find_change(self, later: Listing) -> tuple[str, str] | None:
        return find_change(self.files, later.files)

    def _add_content(self, prefix: str, folder: str) -> None:
        with os.scandir(folder) as entries:
            for entry in sorted(entries, key=lambda each: each.name, reverse=True):
                name = prefix + encode_name(entry.name)
                group = self._group_of(name)
                # A folder of the set can contain independent files.
                if group == self._group or (group == "set" and entry.is_dir(follow_symlinks=False)):
                    self._pending.append((name, entry.path))

    def _add(self, name: str, path: str) -> None:
        self._heartbeat()
        status = os.lstat(path)
        if stat.S_ISDIR(status.st_mode):
            if self._group_of(name) == self._group:
                self.folders[name] = status
            self._add_content(f"{name}/", path)
        elif not stat.S_ISREG(status.st_mode):
            self.unsupported.append(name)
        elif self._is_sidecar(name, path):
            pass
        elif self._is_database(name, path, status):
            self.databases.add(name)
        else:
            self.files[name] = status

    def _is_sidecar(self, name: str, path: str) -> bool:
        database = database_of(name)
        if not database:
            return False
        if database in self.databases or self._group_of(database) == "excluded":
            return True
        if database in self.files:
            return False
        database_path = path.rpartition("-")[0]
        try:  # it may belong to the other group
            return self._is_database(database, database_path, os.lstat(database_path))
        except FileNotFoundError:
            # After a crash, a log and its index outlast a program that deletes only the database.
            return _read_start(f"{database_path}-shm").startswith(_WAL_INDEX_HEADER)

    def _is_database(self, name: str, path: str, status: os.stat_result) -> bool:
        """Return whether a file has SQLite's header, or was a database in the previous pass."""
        known = self._known.get(name)
        if known is not None and known.status == status_text(status):
            return known.is_database
        if not status.st_size or not stat.S_ISREG(status.st_mode):
            return False
        # One that has lost its header, or cannot be read, must not hold up the set.
        return (known is not None and known.is_database) or _read_start(path) == SQLITE_HEADER


def _read_start(path: str) -> bytes:
    with suppress(OSError), open_live(path) as file:  # the copy reports the error
        return os.pread(file.fileno(), len(SQLITE_HEADER), 0)
    return b""


# -- collecting the manifest's entries -------------------------------------------------------------

SETTLED_SECONDS = 1.1
"""How old a file's timestamp must be before any further write is sure to change it."""
MAPPED = "the worker has mapped it for writing"


class Contents:
    def __init__(
        self,
        folder: str,
        previous: Mapping[str, Entry],
        patterns: Patterns,
        writer: ManifestWriter,
        scratch: Scratch,
    ) -> None:
        self.scratch = scratch
        self.group_of = cache(lambda name: patterns.group_of(path_of(name)))
        self.previous = {
            name: entry for name, entry in previous.items() if self.group_of(name) != "excluded"
        }
        self.entries: dict[str, Entry] = {}
        self.stale: dict[str, str] = {}
        self.kept: dict[str, Entry] = {}
        """The previous manifest's entries for files that this pass cannot copy or find."""
        self._folder = folder
        self._writer = writer

    def list(self, group: Group) -> Listing:
        return Listing(self._folder, self.previous, group, self.group_of, self.scratch.heartbeat)

    def path_of(self, name: str) -> str:
        return os.path.join(self._folder, path_of(name))

    def unchanged(self, name: str, status: os.stat_result, log: str = "") -> Entry | None:
        """Return a file's existing entry if the file need not be copied again, or else None."""
        entry = self.entries.get(name) or self.previous.get(name)
        if entry is None or (entry.status, entry.log) != (status_text(status), log):
            return None
        return entry if self._writer.has_chunks(entry) else None

    def store(self, copy: Copy, status: os.stat_result, seen_at: float) -> Entry:
        return replace(_new_entry(copy, status, seen_at), chunks=self._writer.store(copy))

    def add_folders(self, listing: Listing) -> None:
        for name, status in listing.folders.items():
            self.entries[name] = Entry(status.st_mode)

    def add_faults(self, listing: Listing) -> None:
        for name in listing.unsupported:
            self.stale[name] = "it is a symbolic link or a special file; remove it"
        for name, error in listing.unreadable.items():
            self.stale[name] = describe(error)
        for name, entry in self.previous.items() if listing.unreadable else ():
            if not listing.unreadable.keys().isdisjoint((name, *parents_of(name))):
                self.kept[name] = entry

    @contextmanager
    def isolating(self, name: str) -> Iterator[None]:
        """Catch an error in copying the file ``name``, and mark the file as stale."""
        try:
            yield
        except BackupError:
            raise
        except Exception as error:
            self.stale[name] = describe(error)
            if name in self.previous:
                self.kept[name] = self.previous[name]

    def finish(self) -> dict[str, Entry]:
        """Return the new manifest's entries: the copied files, and those that are carried over."""
        entries = self.entries
        files = {name for name, entry in entries.items() if not entry.is_folder}
        folders = {parent for name in entries for parent in parents_of(name)}
        for name, entry in sorted(self.kept.items()):
            is_free = name not in entries and (entry.is_folder or name not in folders)
            if is_free and files.isdisjoint(parents_of(name)):
                entries[name] = entry
                if not entry.is_folder:
                    files.add(name)
        for name in files:
            # A journal that was stored before its database had a header would undo that database.
            database = entries.get(database_of(name) or "")
            if name in folders or (database is not None and database.is_database):
                del entries[name]
        return entries


def _new_entry(copy: Copy, status: os.stat_result, seen_at: float) -> Entry:
    """Return the manifest entry for a copied file, still without its chunks."""
    is_settled = status.st_ctime < seen_at - SETTLED_SECONDS
    text = status_text(status) if is_settled else ""
    return Entry(status.st_mode, copy.size, status.st_mtime_ns, status=text)


def describe(error: Exception) -> str:
    if isinstance(error, FileNotFoundError):
        return str(Changed("vanished"))
    text = getattr(error, "strerror", None) or str(error) or repr(error)
    return text.encode(errors="replace").decode()


# -- the set ---------------------------------------------------------------------------------------

SET_ATTEMPTS = 5
_NAMED_MAX = 100
_ADVICE = (
    "list temporary files in backup_exclude, and files that need no others, such as uploads, in "
    "backup_independent"
)


class _Failure(NamedTuple):
    name: str
    reason: str


class FileSet:
    def __init__(self, contents: Contents, mapped: Collection[str]) -> None:
        self._contents = contents
        self._mapped = mapped
        self._copies: dict[tuple[str, str], Copy] = {}  # by name and status, for reuse in a retry

    def capture(self) -> set[str]:
        """Back up all of the set's files or none.  Return the databases found beside them."""
        contents = self._contents
        for _ in range(SET_ATTEMPTS):
            before = contents.list("set")
            failure = self._copy(before)
            after = contents.list("set")
            if change := before.find_change(after):
                failure = _Failure(change[0], f"{Changed(change[1])}; {_ADVICE}")
            else:
                break
        if failure is None:
            # A folder that has left during the first listing only looks empty there.
            for name in before.folders.keys() - after.folders.keys():
                del before.folders[name]
            self._store(before)
        else:
            self._keep(after, failure)
        contents.add_faults(after)
        for copy in self._copies.values():
            os.unlink(copy.path)
        # One listing can miss a database that is being renamed.
        return before.databases | after.databases

    def _changed_files(self, listing: Listing) -> dict[str, os.stat_result]:
        return {
            name: status
            for name, status in listing.files.items()
            if self._contents.unchanged(name, status) is None
        }

    def _copy(self, listing: Listing) -> _Failure | None:
        contents = self._contents
        for name, cause in listing.unreadable.items():
            return _Failure(name, describe(cause))
        for name in self._mapped:
            if name in listing.files:
                return _Failure(name, f"{MAPPED}; {_ADVICE}")
        changed = self._changed_files(listing)
        wanted = {(name, status_text(status)) for name, status in changed.items()}
        for outdated in self._copies.keys() - wanted:
            os.unlink(self._copies.pop(outdated).path)
        wait_for_next_tick(changed.values())
        for name, status in sorted(wanted - self._copies.keys()):
            try:
                self._copies[name, status] = contents.scratch.copy_file(contents.path_of(name))
            except OSError as error:
                return _Failure(name, describe(error))
        return None

    def _store(self, listing: Listing) -> None:
        contents = self._contents
        contents.add_folders(listing)
        for name, status in listing.files.items():
            if copy := self._copies.pop((name, status_text(status)), None):
                contents.entries[name] = contents.store(copy, status, listing.time)
            else:
                contents.entries[name] = contents.previous[name]

    def _keep(self, listing: Listing, failure: _Failure) -> None:
        contents = self._contents
        stale = contents.stale
        stale[failure.name] = failure.reason
        for name in islice(self._changed_files(listing), _NAMED_MAX):
            stale.setdefault(name, f"it can be copied only together with {failure.name}")
        for name, entry in contents.previous.items():
            is_member = not entry.is_database and contents.group_of(name) == "set"
            if is_member or name in listing.files:
                contents.kept[name] = entry


# -- databases -------------------------------------------------------------------------------------

_PAGE_BYTES_MIN = 512


class _Database(NamedTuple):
    name: str
    path: str
    status: os.stat_result
    log: str
    seen_at: float
    previous: Entry | None
    is_idle: bool
    """Whether the database is unchanged, and is stored only to replace patches with chunks."""

    def mark(self, entry: Entry, is_unchecked: bool) -> Entry:
        return replace(entry, is_database=True, log=self.log, is_unchecked=is_unchecked)


class Databases:
    """Backs up a vnode's SQLite databases in one pass, and checks the copies for damage."""

    def __init__(
        self,
        contents: Contents,
        last_resort: LastResort,
        mirrors: Mirrors,
        patcher: Patcher,
        previous_at: float | None,
    ) -> None:
        self.has_new_damage = False
        self.renewed: dict[str, Entry] = {}
        """The new entries of unchanged databases, in which whole chunks have replaced patches."""
        self._contents = contents
        self._last_resort = last_resort
        self._mirrors = mirrors
        self._patcher = patcher
        self._previous_at = previous_at  # the previous manifest's time
        self._names: set[str] = set()
        last_resort.begin_pass()

    def capture(self, names: Iterable[str]) -> None:
        for name in sorted(set(names) - self._names):
            self._names.add(name)
            with self._contents.isolating(name):
                self._contents.entries[name] = self._entry_of(name)

    def _entry_of(self, name: str) -> Entry:
        contents = self._contents
        path = contents.path_of(name)
        contents.scratch.heartbeat()
        seen_at = time.time()
        # In the other order, a checkpoint could move commits to the file unnoticed.
        log = read_log_version(path)
        status = os.lstat(path)
        entry = contents.unchanged(name, status, log)
        if entry and entry.checked_at and self._mirrors.needs_comparison(path):
            entry = None
        if entry and not entry.patches:
            return entry
        if entry and self._mirrors.is_pausing(path):
            return entry
        previous = contents.previous.get(name)
        if previous is not None and not previous.is_database:
            previous = None
        database = _Database(name, path, status, log, seen_at, previous, is_idle=entry is not None)
        return self._try_mirror(database) or self._store_new_copy(database)

    def _try_mirror(self, database: _Database) -> Entry | None:
        """Back a database up through its mirror.  Return None if it needs a fresh copy instead.

        That includes any damage or I/O error, because the mirror itself could be at fault.
        """
        try:
            if database.previous is not None and database.previous.damage is not None:
                return None
            if (mirror := self._mirrors.get(database.path, database.status.st_size)) is None:
                return None
            try:
                return self._store_mirror(database, mirror)
            finally:
                mirror.end_pass()
        except Changed, Locked:
            raise
        except OSError, sqlite3.Error:
            self._mirrors.discard(database.path)
            return None

    def _store_mirror(self, database: _Database, mirror: Mirror) -> Entry:
        previous = database.previous
        if previous is None:  # the backup has no checked state to fall back on
            mirror.is_checked = False
        elif database.is_idle and mirror.written.since(previous) == set():
            return self._renew(database.name, previous, mirror)
        copy = self._copy(database, mirror)
        with discarding_on_error(copy.path):
            entry = self._check_mirror(database, copy, mirror)
            return self._patcher.store(entry, copy, mirror.written, previous)

    def _check_mirror(self, database: _Database, copy: Copy, mirror: Mirror) -> Entry:
        """Check a mirror for damage, and return its manifest entry, still without chunks."""
        previous = database.previous
        heartbeat = self._contents.scratch.heartbeat
        entry = _new_entry(copy, database.status, database.seen_at)
        if mirror.is_checked and check_outline(copy.path, heartbeat) is None:
            assert previous is not None
            entry = replace(entry, checked_at=self._checked_at(previous))
            return database.mark(entry, previous.is_unchecked)
        verdict = check(copy.path, heartbeat)
        if not verdict.is_good:
            raise UnusableMirror(verdict.detail)
        mirror.is_checked = True
        return database.mark(entry, verdict.state == "unchecked")

    def _renew(self, name: str, entry: Entry, mirror: Mirror) -> Entry:
        copy = mirror.link(self._contents.scratch.new_path())
        with discarding_on_error(copy.path):
            self.renewed[name] = self._patcher.store(entry, copy, mirror.written, previous=entry)
        return self.renewed[name]

    def _store_new_copy(self, database: _Database) -> Entry:
        previous = database.previous
        copy = self._copy(database, None)
        with discarding_on_error(copy.path):
            verdict = check(copy.path, self._contents.scratch.heartbeat)
            if verdict.state == "truncated" and previous is not None:
                raise OSError(f"{verdict.detail}; the backup keeps its previous copy")
            entry = self._contents.store(copy, database.status, database.seen_at)
        entry = database.mark(entry, verdict.state == "unchecked")
        if verdict.is_good:
            return entry
        if self._is_plain_file(database, copy, verdict):
            return replace(entry, is_database=False)
        return replace(entry, damage=Damage(verdict.detail, self._intact_at(previous)))

    def _copy(self, database: _Database, mirror: Mirror | None) -> Copy:
        copy = self._last_resort.copy(database.name, database.path, self._contents.scratch, mirror)
        with discarding_on_error(copy.path):
            if not copy.size and not os.path.getsize(database.path):
                raise Changed("been replaced")
        return copy

    def _is_plain_file(self, database: _Database, copy: Copy, verdict: Verdict) -> bool:
        if verdict.state != "damaged" and database.previous is None:
            return True  # it only begins like a database, such as half of an upload
        is_independent = self._contents.group_of(database.name) == "independent"
        return is_independent and _is_upload(database.previous, copy)

    def _intact_at(self, previous: Entry | None) -> float | None:
        if previous is None:
            return None
        if previous.damage is not None:
            return previous.damage.intact_at
        self.has_new_damage = True
        return self._checked_at(previous)

    def _checked_at(self, previous: Entry) -> float | None:
        return previous.checked_at or self._previous_at


def _is_upload(previous: Entry | None, copy: Copy) -> bool:
    """Return whether a file that fails SQLite's check is a user's upload, not a broken database."""
    return previous is None or copy.size % _PAGE_BYTES_MIN != 0


# -- independent files -----------------------------------------------------------------------------

INDEPENDENT_ATTEMPTS = 5


class IndependentFiles:
    def __init__(self, contents: Contents, mapped: Collection[str]) -> None:
        self._contents = contents
        self._mapped = mapped

    def capture_early(self) -> set[str]:
        """Copy the independent files a first time, before the pass copies the databases.

        A database may refer to one that is deleted meanwhile.  Return the databases among them.
        """
        listing = self._contents.list("independent")
        for name, status in listing.files.items():
            with suppress(OSError):  # the second listing decides
                self._capture_file(name, status, attempts=1)
        return listing.databases

    def capture(self) -> set[str]:
        """Copy the independent files, after the databases.  Return the databases among them."""
        contents = self._contents
        listing = contents.list("independent")
        contents.add_folders(listing)
        contents.add_faults(listing)
        for name, status in listing.files.items():
            with contents.isolating(name), suppress(FileNotFoundError):
                self._capture_file(name, status, INDEPENDENT_ATTEMPTS)
        return listing.databases

    def keep_vanished(self, has_stale_database: bool) -> None:
        """Keep the entries of deleted independent files, as a database may still refer to them.

        They stay for one more pass, or for as long as any database is stale.
        """
        contents = self._contents
        for name in contents.previous.keys() - contents.entries.keys() - contents.kept.keys():
            entry = contents.previous[name]
            is_needed = has_stale_database or not entry.is_deleted
            if is_needed and not entry.is_folder and contents.group_of(name) == "independent":
                contents.kept[name] = replace(entry, is_deleted=True, status="")

    def _capture_file(self, name: str, listed: os.stat_result, attempts: int) -> None:
        contents = self._contents
        if name in self._mapped:
            raise OSError(MAPPED)
        if entry := contents.unchanged(name, listed):
            contents.entries[name] = entry
            return None
        for _ in range(attempts):
            with suppress(Changed):
                return self._copy(name)
        raise OSError(
            f"{Changed()}; write a file of backup_independent under a name that backup_exclude "
            "lists, and then rename it"
        )

    def _copy(self, name: str) -> None:
        contents = self._contents
        path = contents.path_of(name)
        seen_at = time.time()
        status = os.lstat(path)
        wait_for_next_tick([status])
        copy = contents.scratch.copy_file(path)
        with discarding_on_error(copy.path):
            if version_of(os.lstat(path)) != version_of(status):
                raise Changed
        contents.entries[name] = contents.store(copy, status, seen_at)
