"""Chooses a state in a backup, verifies it, and writes its files, while workers keep writing.

The commands use a :class:`Reader` to restore, check and list, and a worker's child uses one to
download.  Pruning can delete a state while it is being read, so a missing chunk counts as damage
only if its manifest still exists.
"""

import hashlib
import math
import os
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, wait
from contextlib import closing, suppress
from datetime import datetime
from functools import partial
from itertools import batched, pairwise, takewhile
from typing import NamedTuple

from msgspec.structs import asdict, replace

from uring.client.named_rings.errors import (
    BackupError,
    DamagedBackup,
    LoadRefused,
    NewerManifest,
    shown,
)
from uring.client.ring_files.backups.shared.format import (
    CHUNK_BYTES,
    HEADER_NAME,
    PATCH,
    TENURE_GAP_SECONDS,
    BackupFolder,
    Chunk,
    Damage,
    Entry,
    Manifest,
    Pass,
    Progress,
    VnodeFolder,
    check_ring,
    complete_at,
    decode_name,
    passes_of,
    path_of,
    read_header,
    seal,
)
from uring.client.ring_files.backups.shared.location import open_store
from uring.client.ring_files.backups.shared.options import NO_PATTERNS, Patterns
from uring.client.ring_files.backups.shared.patches import FileDigest, read_patch
from uring.client.ring_files.backups.shared.rollback_selection import Selection, Tree
from uring.client.ring_files.backups.shared.stores import Store
from uring.client.ring_files.folders.files import remove_folder
from uring.client.ring_files.folders.loading import (
    create_subfolder,
    finish_subfolders,
    set_attributes,
)
from uring.client.ring_files.folders.pieces import path_within
from uring.client.ring_files.folders.root import RESTORED_NAME, Restored
from uring.client.ring_files.folders.space import Reservation
from uring.core.recipes.rings.advice import ring_command
from uring.core.recipes.rings.orders import Order
from uring.utils.inputs.local_time import local_time
from uring.utils.system.durable_files import replace_file, sync, sync_directory

# -- choosing a vnode's state ----------------------------------------------------------------------

ATTEMPTS = 20
"""How often a restore retries a vnode whose state was pruned while it was being read."""
LAST_INTACT = math.inf
"""A time limit for choosing a state that means "the newest whose manifest is undamaged"."""


class Loss(NamedTuple):
    """A warning that a tenure began without ``files`` files, which the state ``state`` has."""

    files: int
    state: int
    after: float
    until: float


class _Summary(NamedTuple):
    number: int
    moment: float
    owned_since: float
    lost_files: int


class Choice(NamedTuple):
    number: int
    worker: str
    complete_at: float | None
    files: int
    size: int
    stale: dict[str, str]
    missing: dict[str, str]
    """The files that could not be copied and have no earlier copy either, with the reasons."""
    losses: list[Loss]
    damage: list[str]
    """The errors of the vnode's damaged manifests, which were skipped."""
    moment: float
    damaged_databases: dict[str, Damage]
    unchecked_databases: int
    pending_checks: int
    """How many databases have changes that the worker had not yet checked for damage."""
    good_states: Mapping[str, int] = {}
    """For each damaged database, the last kept state in which a check has found it intact."""
    passed_over: int | None = None
    """The number of a newer state that was skipped, although its files are from before the
    requested time, because its tenure began after that time."""


def read_states(folder: VnodeFolder) -> Iterator[Manifest | DamagedBackup]:
    """Yield the kept manifests or their damage, newest first, and without the strays."""

    def read(number: int) -> Manifest | DamagedBackup | None:
        try:
            return folder.read_manifest(number)
        except FileNotFoundError:
            return None  # with many states, one is always being pruned
        except DamagedBackup as error:
            return error

    for _ in range(ATTEMPTS):
        # A listing is no snapshot: it can miss both a new manifest, and the one that it replaces.
        numbers = sorted({*folder.list().manifests, *folder.list().manifests}, reverse=True)
        if not numbers:
            return
        if (newest := read(numbers[0])) is not None:
            break
    else:
        raise overtaken()
    yield newest
    for found in folder.store.transfers.map(read, numbers[1:]):
        if found is None:
            continue
        if isinstance(newest, DamagedBackup):
            newest = found
        elif isinstance(found, Manifest) and not newest.follows(found.number, found.time):
            continue
        yield found


def read_newest(folder: VnodeFolder, passes: Sequence[Pass], skips_damaged: bool) -> Manifest:
    """Return the vnode's newest manifest, or with ``skips_damaged``, its newest intact one."""
    if skips_damaged:
        return choose(folder, passes, LAST_INTACT)[0]
    found = next(read_states(folder), _no_manifest(folder))
    if isinstance(found, DamagedBackup):
        raise found
    _check_newest(folder, found, passes)
    return found


def list_states(folder: VnodeFolder, passes: Sequence[Pass]) -> tuple[list[Choice], list[str]]:
    """Return the kept states, oldest first, and the errors of the damaged manifests."""
    states = []
    damage = []
    for found in read_states(folder):
        if isinstance(found, DamagedBackup):
            damage.append(str(found))
        else:
            states.append(_describe(found, passes, [], []))
    return states[::-1], damage[::-1]


def _moment_of(manifest: Manifest) -> float:
    """Return the time under which a state is listed, and by which ``--before`` chooses it."""
    return manifest.time if manifest.owned_since > time.time() else manifest.moment


def before_argument(moment: float) -> str:
    """Return the value of ``--before`` that chooses the state with this time."""
    later = datetime.fromtimestamp(moment + 0.75 * TENURE_GAP_SECONDS)
    return later.astimezone().isoformat(timespec="milliseconds")


def describe_damage(name: str, damage: Damage, advice: str) -> str:
    if damage.intact_at is None:
        advice = "it was already so when it was first backed up"
    return f"{shown(name)} is damaged on the worker's disk ({damage.detail}); {advice}"


def overtaken() -> BackupError:
    return BackupError("its backup changes faster than it can be read; raise backup_interval")


def too_old(
    backup: BackupFolder, found: float | None, promised: float, has_damage: bool
) -> BackupError:
    """Return the error for a backup that has writes only up to ``found``, not ``promised``."""
    reach = "has no complete state" if found is None else f"ends at {local_time(found)}"
    cause = "has a damaged progress file, or is" if has_damage else "is"
    command = ring_command("recover", backup.header.ring, "--from", backup.path)
    return BackupError(
        f"this worker's backup= {cause} an older copy: it {reach}, but the command has promised "
        f"every write from before {local_time(promised)}.  Correct backup=, and restart the "
        f"worker.  Or run `{command}`, which gives up the later writes"
    )


def choose(
    folder: VnodeFolder, passes: Sequence[Pass], before: float | None, number: int | None = None
) -> tuple[Manifest, Choice]:
    """Return the newest manifest, or the last one before ``before``, or the one with ``number``.

    The :class:`Choice` summarizes that state.  ``passes`` must come from progress records that were
    read before the call, or a newer pass would suggest a lost manifest.  Raises BackupError.
    """
    limit = math.inf if before is None else before
    wants_newest = before is None and number is None
    chosen = None
    earliest = None
    passed_over = None
    earlier: list[_Summary] = []
    damaged_databases: dict[str, Damage] = {}
    good_states: dict[str, int] = {}
    damage = []
    for found in read_states(folder):
        if isinstance(found, DamagedBackup):
            could_be_wanted = isinstance(found, NewerManifest) and number in (None, found.number)
            if chosen is None and (wants_newest or could_be_wanted):
                raise found
            damage.append(str(found))
            continue
        earliest = _moment_of(found)
        if chosen is None and earliest < limit and number in (None, found.number):
            chosen = found
            damaged_databases = found.damaged
        if chosen is not None:
            earlier.append(_Summary(found.number, earliest, found.owned_since, found.lost_files))
            for name in _find_intact(found, damaged_databases):
                good_states.setdefault(name, found.number)
        elif number is None and found.time < limit:
            passed_over = passed_over or found.number
    if earliest is None:
        raise DamagedBackup(damage[0]) if damage else _no_manifest(folder)
    if chosen is None and number is not None:
        raise _not_kept(folder, number)
    if chosen is None:
        moment = local_time(earliest + 1)
        raise BackupError(f"no state is kept from before that time; the earliest needs {moment}")
    if wants_newest:
        _check_newest(folder, chosen, passes)
    choice = _describe(chosen, passes, _find_losses(earlier[::-1]), damage)
    return chosen, choice._replace(good_states=good_states, passed_over=passed_over)


def _find_intact(manifest: Manifest, databases: Iterable[str]) -> Iterator[str]:
    for name in databases:
        entry = manifest.entries.get(name)
        if entry and entry.is_database and not entry.damage and entry.checked_at is None:
            yield name


def _not_kept(folder: VnodeFolder, number: int) -> BackupError:
    backup = folder.backup
    options = "--list", "--vnode", str(folder.vnode)
    command = ring_command("restore", backup.header.ring, backup.path, *options)
    return BackupError(
        f"state {number} of vnode {folder.vnode} has expired, is damaged, or has never existed.  "
        f"To see the kept states, run: {command}"
    )


def _no_manifest(folder: VnodeFolder) -> DamagedBackup:
    return DamagedBackup(f"{shown(folder.path)} has no manifest")


def _check_newest(folder: VnodeFolder, manifest: Manifest, passes: Sequence[Pass]) -> None:
    for each in passes:
        # An earlier pass with a higher number is from before the vnode's folder was emptied.
        if each.number > manifest.number and each.began > manifest.time:
            path = folder.manifest_path(each.number)
            raise DamagedBackup(f"the manifest {shown(path)} is missing")


def _find_losses(summaries: Sequence[_Summary]) -> list[Loss]:
    return [
        Loss(later.lost_files, last.number, last.moment, later.owned_since)
        for last, later in pairwise(summaries)
        if later.lost_files and last.owned_since != later.owned_since
    ]


def _describe(
    manifest: Manifest, passes: Sequence[Pass], losses: list[Loss], damage: list[str]
) -> Choice:
    entries = manifest.entries
    return Choice(
        manifest.number,
        manifest.owner.worker,
        complete_at(manifest, passes),
        len(manifest.files),
        sum(entry.size for entry in entries.values()),
        {name: reason for name, reason in manifest.stale.items() if name in entries},
        {name: reason for name, reason in manifest.stale.items() if name not in entries},
        losses,
        damage,
        _moment_of(manifest),
        manifest.damaged,
        sum(entry.is_unchecked for entry in entries.values()),
        sum(entry.checked_at is not None for entry in entries.values()),
    )


# -- verifying and writing its files ---------------------------------------------------------------

_READ_AHEAD_CHUNKS = 32
"""How many chunks are downloaded at a time if they must be used in order.  It bounds memory."""
_WRITE_BYTES = 1 << 16  # after larger writes, Linux takes three times as long to apply a patch
"""How many bytes a restore writes to a file at a time."""
_MISMATCH = "its chunks and patches are intact, but do not give the file that was backed up"


class Reader:
    """Reads a backup, which workers may be changing.  The methods raise BackupError.

    :param states: For some vnodes, the number of the state to read, in place of the newest.
    """

    def __init__(
        self, backup: str | Store, ring: str, before: float | None, states: Mapping[int, int] = {}
    ) -> None:
        store = open_store(backup) if isinstance(backup, str) else backup
        header = read_header(store)
        if header is None:
            raise BackupError(
                f"{shown(store.location)} has no ring's backup; {store.advice}, and that it is the "
                f"workers' backup=.  If only its {HEADER_NAME} is lost, copy that file from a "
                "worker's directory"
            )
        check_ring(store.location, header, ring)
        self.backup = BackupFolder(store, header)
        self._is_stopped = False
        self.on_progress: Callable[[int], None] = lambda size: None
        self._before = before
        self._states = states
        self.damaged_states: set[str] = set()
        """The paths of the older manifests that were found to need a damaged chunk."""
        self._progress, self.damaged_progress = self.backup.read_progress()

    @property
    def interval(self) -> float:
        """The workers' longest ``backup_interval``, or 0 if it is unknown."""
        return max((each.interval for each in self._progress), default=0)

    def sequence_of(self, worker: str) -> int:
        return max((each.sequence for each in self._progress if each.worker == worker), default=0)

    def for_each[T](self, work: Callable[[int], T], vnodes: Collection[int]) -> dict[int, T]:
        """Return ``work(vnode)`` for each vnode, in parallel for a bucket.  An error stops all."""
        tasks = self.backup.store.tasks
        futures: dict[int, Future[T]] = {}
        errors: list[Exception] = []

        def run(vnode: int) -> T:
            try:
                return work(vnode)
            except Exception as error:
                errors.append(error)
                self._is_stopped = True
                raise

        try:
            for vnode in takewhile(lambda _: not errors, vnodes):
                futures[vnode] = tasks.submit(partial(run, vnode))
            wait(futures.values())
        finally:
            # After Ctrl-C, nothing may keep writing to a target that is being removed.
            self._is_stopped = True
            wait([each for each in futures.values() if not each.cancel()])
            self._is_stopped = False
        if errors:
            raise errors[0]
        return {vnode: future.result() for vnode, future in futures.items()}

    def choose(self, vnode: int) -> tuple[Manifest, Choice]:
        passes = passes_of(vnode, self._progress)
        return choose(self.backup.vnode(vnode), passes, self._before, self._states.get(vnode))

    def list_states(self, vnode: int) -> tuple[list[Choice], list[str]]:
        return list_states(self.backup.vnode(vnode), passes_of(vnode, self._progress))

    def write_record(self, root: str, vnodes: Iterable[int]) -> None:
        """Write the file that tells a worker which backup and vnodes ``root`` was restored from."""
        activity = activity_of(self.backup, self._progress)
        record = Restored(activity, self.backup.header.size, tuple(vnodes))
        replace_file(os.path.join(root, RESTORED_NAME), record.encode().encode())

    def restore(self, vnode: int, root: str, skips_damaged: bool = False) -> Choice:
        """Restore a vnode's files durably under ``root``.  Return a summary of the state used."""
        folder = self.backup.vnode(vnode)
        target = os.path.join(root, str(vnode))
        for _ in range(ATTEMPTS):
            manifest, choice = self.choose(vnode)
            damaged = self._write(folder, manifest, target, skips_damaged)
            if damaged and _was_pruned(folder, manifest):
                remove_folder(target)
            elif damaged and not skips_damaged:
                name, error = damaged.popitem()
                raise DamagedBackup(f"{name}: {error}")
            else:
                return _without(choice, manifest, damaged)
        raise overtaken()

    def download(
        self, vnode: int, order: Order, target: str, groups: Patterns = NO_PATTERNS
    ) -> None:
        self.write_ordered(self.read_ordered(vnode, order, groups), order, target)

    def write_ordered(self, manifest: Manifest, order: Order, target: str) -> None:
        """Download a manifest's files into the empty folder ``target``, if there is space."""
        folder = self.backup.vnode(manifest.vnode)
        entries = manifest.entries.values()
        size = sum(min(each.size, len(each.chunks) * CHUNK_BYTES) for each in entries)
        reservation = Reservation(target, is_exact=True)
        try:
            reservation.require(size, len(entries))
            damaged = self._write(folder, manifest, target, order.skips_damaged)
        finally:
            reservation.release()
        if damaged and _was_pruned(folder, manifest):
            raise overtaken()
        if damaged and not order.skips_damaged:
            name, error = damaged.popitem()
            raise DamagedBackup(f"{name}: {error}")

    def check_order(self, vnode: int, order: Order, groups: Patterns = NO_PATTERNS) -> list[str]:
        """Verify the files that an order would load, and return an error text for each damage."""
        manifest = self.read_ordered(vnode, order, groups)
        return self._verify(self.backup.vnode(vnode), manifest, {})

    def read_ordered(self, vnode: int, order: Order, groups: Patterns = NO_PATTERNS) -> Manifest:
        """Return the manifest that an order chooses, with only the entries that it loads."""
        folder = self.backup.vnode(vnode)
        if not order.manifest:
            return self._read_newest(folder, order)
        intact = (each for each in read_states(folder) if isinstance(each, Manifest))
        manifest = next((each for each in intact if each.number == order.manifest), None)
        if manifest is None or order.written_at not in (None, manifest.time):
            raise LoadRefused(
                f"the chosen state is no longer kept in {shown(self.backup.path)}, or is damaged, "
                "or only another copy of the backup has it; choose another one"
            )
        paths = Selection.of(order, groups).incoming(Tree.of(manifest)).paths
        entries = {name: it for name, it in manifest.entries.items() if path_of(name) in paths}
        return replace(manifest, entries=entries)

    def _read_newest(self, folder: VnodeFolder, order: Order) -> Manifest:
        """Return the newest manifest.  Raises BackupError if it is older than the order needs."""
        promised = order.complete_at or 0
        for is_repeated in False, True:
            if is_repeated:  # an idle vnode's time may have risen since this reader was created
                self._progress, self.damaged_progress = self.backup.read_progress()
            passes = passes_of(folder.vnode, self._progress)
            manifest = read_newest(folder, passes, order.skips_damaged)
            found = complete_at(manifest, passes)
            if (found or 0) >= promised:
                return manifest
        raise too_old(self.backup, found, promised, bool(self.damaged_progress))

    def check(self, vnode: int) -> tuple[Choice, list[str]]:
        """Verify the state of a vnode that a restore would use, and all others if it is newest.

        Return a summary of that state, and an error text for each damage.
        """
        folder = self.backup.vnode(vnode)
        faults: dict[str, str] = {}
        for _ in range(ATTEMPTS):
            manifest, choice = self.choose(vnode)
            damage = self._verify(folder, manifest, faults)
            if not damage or not _was_pruned(folder, manifest):
                break
        else:
            raise overtaken()
        if self._before is None and vnode not in self._states:
            damage += (f"{each} (only in an earlier state)" for each in choice.damage)
            for number, text in self._find_earlier_damage(folder, manifest.number, faults):
                if text not in damage:
                    damage.append(f"{text} (only in an earlier state, {number}.json)")
                    self.damaged_states.add(folder.manifest_path(number))
        return choice, list(dict.fromkeys(damage))

    def read_digest(self, vnode: int, entry: Entry) -> str:
        """Return the checksum of the file that an entry's chunks give.  Raises DamagedBackup."""
        digest = FileDigest(entry.size)
        for offset, data in self._read_in_order(self.backup.vnode(vnode), entry.chunks, entry.size):
            digest.update(offset, data)
        return digest.hexdigest()

    def _verify(self, folder: VnodeFolder, manifest: Manifest, faults: dict[str, str]) -> list[str]:
        """Return an error text for each damage in a state.  ``faults`` caches chunks' errors."""
        damage = []
        for name, entry in manifest.entries.items():
            if entry.patches:
                with suppress(DamagedBackup):  # the next step names each damaged object
                    if self.read_digest(folder.vnode, entry) != entry.digest:
                        damage.append(f"{name}: {_MISMATCH}")
                    faults.update((each.name, "") for each in entry.chunks)
        return [*damage, *self._find_damage(folder, manifest, faults)]

    def _find_earlier_damage(
        self, folder: VnodeFolder, newest: int, faults: dict[str, str]
    ) -> Iterator[tuple[int, str]]:
        for manifest in read_states(folder):
            # The choice already has the damaged manifests.
            if isinstance(manifest, Manifest) and manifest.number < newest:
                damage = list(self._find_damage(folder, manifest, faults))
                if damage and not _was_pruned(folder, manifest):
                    yield from ((manifest.number, text) for text in damage)

    def _find_damage(
        self, folder: VnodeFolder, manifest: Manifest, faults: dict[str, str]
    ) -> Iterator[str]:
        """Yield an error text for each bad chunk of a state.  ``faults`` caches them by chunk."""
        try:
            _paths_of(folder, manifest, os.path.realpath(folder.path))
        except DamagedBackup as error:
            yield str(error)
        chunks = _newest_first(manifest.entries)
        unread = {chunk.name: chunk for _, chunk in chunks if chunk.name not in faults}
        results = folder.store.transfers.map(partial(self._transfer, folder), unread.values())
        faults.update(zip(unread, results, strict=True))
        for name, chunk in chunks:
            if faults[chunk.name]:
                yield f"{name}: {faults[chunk.name]}"

    def _transfer(self, folder: VnodeFolder, chunk: Chunk, path: str | None = None) -> str:
        """Verify a chunk, and write it to ``path`` if given.  Return an error text, or ""."""
        try:
            data = self._read(folder, chunk)
        except DamagedBackup as error:
            return str(error)
        if path is not None:
            with open(path, "r+b") as file:
                file.seek(chunk.offset)
                for start in range(0, len(data), _WRITE_BYTES):
                    file.write(memoryview(data)[start : start + _WRITE_BYTES])
        return ""

    def _read(self, folder: VnodeFolder, chunk: Chunk) -> bytes:
        if self._is_stopped:
            raise BackupError("the command was interrupted")
        data = folder.read_chunk(chunk)
        self.on_progress(len(data))
        return data

    def _read_in_order(
        self, folder: VnodeFolder, chunks: Sequence[Chunk], size: int
    ) -> Iterator[tuple[int, bytes]]:
        """Download the chunks, and yield the writes (offset, data) that rebuild their file."""
        for batch in batched(chunks, _READ_AHEAD_CHUNKS, strict=False):
            contents = list(folder.store.transfers.map(partial(self._read, folder), batch))
            for chunk, content in zip(batch, contents, strict=True):
                writes = read_patch(content) if chunk.offset == PATCH else [(chunk.offset, content)]
                yield from ((at, data[: size - at]) for at, data in writes if at < size)

    def _apply_patches(self, folder: VnodeFolder, entry: Entry, path: str) -> str:
        """Write the patches into a restored file, and verify it.  Return its damage, or ""."""
        try:
            with open(path, "r+b") as file:
                for offset, block in self._read_in_order(folder, entry.patches, entry.size):
                    file.seek(offset)
                    file.write(block)
                file.truncate(entry.size)
        except DamagedBackup as error:
            return str(error)
        with open(path, "rb", buffering=0) as result:
            digest = FileDigest.of(result, folder.store.heartbeat)
        return "" if digest.hexdigest() == entry.digest else _MISMATCH

    def _write(
        self, folder: VnodeFolder, manifest: Manifest, target: str, skips_damaged: bool
    ) -> dict[str, str]:
        """Write a state's files under ``target``, and return the error of each damaged file.

        Unless ``skips_damaged`` is set, it stops at the first one.
        """
        damaged = {}
        paths = _paths_of(folder, manifest, target)
        files = {name: manifest.entries[name] for name in manifest.files}
        for name, entry in sorted(manifest.entries.items()):
            os.makedirs(os.path.dirname(paths[name]), exist_ok=True)
            if entry.is_folder:
                create_subfolder(paths[name], entry.mode)
            else:
                os.close(os.open(paths[name], os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))
        chunks = [(name, chunk) for name, chunk in _newest_first(files) if chunk.offset != PATCH]
        results = folder.store.transfers.map(
            lambda each: self._transfer(folder, each[1], paths[each[0]]), chunks
        )
        with closing(results):
            for (name, _), damage in zip(chunks, results, strict=True):
                if damage:
                    damaged[name] = damage
                    if not skips_damaged:
                        return damaged
        for name in [name for name, entry in files.items() if entry.patches]:
            if damage := damaged.get(name) or self._apply_patches(folder, files[name], paths[name]):
                damaged[name] = damage
                if not skips_damaged:
                    return damaged
        for name in damaged:
            os.unlink(paths[name])
            del files[name]
        for name, entry in files.items():
            with open(paths[name], "r+b", buffering=0) as file:
                file.truncate(entry.size)
                set_attributes(file.fileno(), entry.mode, entry.modified_ns)
                sync(file.fileno())
            folder.store.heartbeat()
        entries = manifest.entries.items()
        finish_subfolders({paths[name]: entry.mode for name, entry in entries if entry.is_folder})
        for path, _, _ in os.walk(target):
            sync_directory(path)
        return damaged


def _without(choice: Choice, manifest: Manifest, damaged: Mapping[str, str]) -> Choice:
    return choice._replace(
        files=choice.files - len(damaged),
        size=choice.size - sum(manifest.entries[name].size for name in damaged),
        missing={**choice.missing, **damaged},
    )


def _newest_first(entries: Mapping[str, Entry]) -> list[tuple[str, Chunk]]:
    """Return all (file name, chunk) pairs, newest first, as pruning deletes new chunks soonest."""
    chunks = [(name, chunk) for name, entry in entries.items() for chunk in entry.chunks]
    return sorted(chunks, key=lambda each: -each[1].number)


def _paths_of(folder: VnodeFolder, manifest: Manifest, target: str) -> dict[str, str]:
    try:
        return {name: path_within(target, decode_name(name)) for name in manifest.entries}
    except ValueError:
        path = shown(folder.manifest_path(manifest.number))
        raise DamagedBackup(f"the manifest {path} names a file outside its vnode") from None


def _was_pruned(folder: VnodeFolder, manifest: Manifest) -> bool:
    try:
        return folder.read_manifest(manifest.number).time != manifest.time
    except FileNotFoundError:
        return True


# -- whether anybody still writes to the backup ----------------------------------------------------

SILENT_SECONDS = 60.0
SILENT_INTERVALS = 3


def activity_of(backup: BackupFolder, progress: Collection[Progress]) -> str:
    """Return a hash that changes whenever any worker finishes a round.  It needs no clock."""
    header = backup.header
    parts = [
        header.id.encode(),
        header.cluster.encode(),
        *sorted(map(_without_new_fields, progress)),
    ]
    return hashlib.sha256(b"".join(parts)).hexdigest()


def _without_new_fields(progress: Progress) -> bytes:
    """Encode a progress record for hashing, with only the fields that all versions know."""
    fields = asdict(progress)
    del fields["sequence"], fields["keeps_days"]
    return seal(fields)


def silence_needed(
    backup: BackupFolder, progress: Collection[Progress], usual_interval: float
) -> float:
    """Return how many seconds without a new progress record prove that no worker is running.

    That depends on the backup intervals of the workers that wrote the vnodes' newest manifests.
    ``usual_interval`` is assumed for a worker whose record has none.
    """
    waits = {
        each.worker: max(SILENT_SECONDS, SILENT_INTERVALS * (each.interval or usual_interval))
        for each in progress
    }
    if len(set(waits.values())) > 1:  # otherwise, reading every vnode would change nothing
        vnodes = map(backup.vnode, range(backup.header.size))
        writers = set(backup.store.tasks.map(last_writer, vnodes))
        if None not in writers:
            waits = {worker: wait for worker, wait in waits.items() if worker in writers}
    return max(waits.values(), default=SILENT_SECONDS)


def last_writer(folder: VnodeFolder) -> str | None:
    """Return the worker that made a vnode's newest manifest, or None if that is unknown."""
    newest = next(read_states(folder), None)
    return newest.owner.worker if isinstance(newest, Manifest) else None
