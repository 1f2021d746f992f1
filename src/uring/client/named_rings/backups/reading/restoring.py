"""Verifies a backup's chunks, and writes a vnode's files from them."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from concurrent.futures import Future, wait
from contextlib import closing
from functools import partial
from itertools import takewhile
from typing import TypeVar

from msgspec.structs import replace

from uring.client.named_rings.backups.layout import (
    HEADER_NAME,
    BackupFolder,
    VnodeFolder,
    check_ring,
    complete_at,
    passes_of,
    read_header,
)
from uring.client.named_rings.backups.patterns import NO_PATTERNS, Patterns
from uring.client.named_rings.backups.reading.history import (
    ATTEMPTS,
    Choice,
    choose,
    list_states,
    overtaken,
    read_newest,
    read_states,
    too_old,
)
from uring.client.named_rings.backups.reading.silence import activity_of
from uring.client.named_rings.backups.records import (
    CHUNK_BYTES,
    Chunk,
    Entry,
    Manifest,
    decode_name,
)
from uring.client.named_rings.backups.selection import Selection, Tree, path_of
from uring.client.named_rings.backups.stores.base import Store
from uring.client.named_rings.backups.stores.location import open_store
from uring.client.named_rings.errors import BackupError, DamagedBackup, LoadRefused
from uring.client.named_rings.folders.pieces import path_within
from uring.client.named_rings.folders.restored import RESTORED_NAME, Restored
from uring.client.named_rings.folders.space import Reservation
from uring.client.named_rings.folders.tree import remove_folder, shown
from uring.client.named_rings.folders.writing import (
    create_subfolder,
    finish_subfolders,
    set_attributes,
)
from uring.core.recipes.rings import Order
from uring.utils.system.durable_files import replace_file, sync, sync_directory

T = TypeVar("T")


class Reader:
    """Reads a backup, which workers may be changing.  The methods raise BackupError."""

    def __init__(self, backup: str | Store, ring: str, before: float | None) -> None:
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
        self.damaged_states: set[str] = set()
        """The manifests of the earlier states in which :meth:`check` has found damaged chunks."""
        self._progress, self.damaged_progress = self.backup.read_progress()

    @property
    def interval(self) -> float:
        """The workers' longest ``backup_interval``, or 0 if it is unknown."""
        return max((each.interval for each in self._progress), default=0)

    def sequence_of(self, worker: str) -> int:
        return max((each.sequence for each in self._progress if each.worker == worker), default=0)

    def for_each(self, work: Callable[[int], T], vnodes: Collection[int]) -> dict[int, T]:
        """Work on several vnodes at a time, if the store is remote.  An error stops them all."""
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
        return choose(self.backup.vnode(vnode), passes_of(vnode, self._progress), self._before)

    def list_states(self, vnode: int) -> tuple[list[Choice], list[str]]:
        return list_states(self.backup.vnode(vnode), passes_of(vnode, self._progress))

    def write_record(self, root: str, vnodes: Iterable[int]) -> None:
        """Tell the worker that will use ``root`` where its files come from."""
        activity = activity_of(self.backup, self._progress)
        record = Restored(activity, self.backup.header.size, tuple(vnodes))
        replace_file(os.path.join(root, RESTORED_NAME), record.encode().encode())

    def restore(self, vnode: int, root: str, skips_damaged: bool = False) -> Choice:
        """Write a vnode's files into its folder in ``root``, and return once they are durable."""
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
        """Write the files of an order into an empty folder, within the disk's reserve."""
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
        """Return the damage that :meth:`download` would find."""
        manifest = self.read_ordered(vnode, order, groups)
        return list(self._find_damage(self.backup.vnode(vnode), manifest, {}))

    def read_ordered(self, vnode: int, order: Order, groups: Patterns = NO_PATTERNS) -> Manifest:
        """Return the entries that an order loads.  ``groups`` are the worker's patterns."""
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
        """Raise BackupError unless the state has every write that the command has promised."""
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
        """Verify what a restore would use.  Without ``before``, also verify the earlier states.

        Return the choice, and all damage.
        """
        folder = self.backup.vnode(vnode)
        faults: dict[str, str] = {}
        for _ in range(ATTEMPTS):
            manifest, choice = self.choose(vnode)
            damage = list(self._find_damage(folder, manifest, faults))
            if not damage or not _was_pruned(folder, manifest):
                break
        else:
            raise overtaken()
        if self._before is None:
            damage += (f"{each} (only in an earlier state)" for each in choice.damage)
            for number, text in self._find_earlier_damage(folder, manifest.number, faults):
                if text not in damage:
                    damage.append(f"{text} (only in an earlier state, {number}.json)")
                    self.damaged_states.add(folder.manifest_path(number))
        return choice, list(dict.fromkeys(damage))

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
        """``faults`` has the result for each chunk that was read, so that none is read twice."""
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
        """Verify a chunk, and write it to its file, if there is one.  Return its damage, or ""."""
        if self._is_stopped:
            raise BackupError("the command was interrupted")
        try:
            data = folder.read_chunk(chunk)
        except DamagedBackup as error:
            return str(error)
        if path is not None:
            with open(path, "r+b") as file:
                file.seek(chunk.offset)
                file.write(data)
        self.on_progress(len(data))
        return ""

    def _write(
        self, folder: VnodeFolder, manifest: Manifest, target: str, skips_damaged: bool
    ) -> dict[str, str]:
        """Return the damage by file.  Unless ``skips_damaged``, stop at the first."""
        damaged = {}
        paths = _paths_of(folder, manifest, target)
        files = {name: manifest.entries[name] for name in manifest.files}
        for name, entry in sorted(manifest.entries.items()):
            os.makedirs(os.path.dirname(paths[name]), exist_ok=True)
            if entry.is_folder:
                create_subfolder(paths[name], entry.mode)
            else:
                os.close(os.open(paths[name], os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))
        chunks = _newest_first(files)
        results = folder.store.transfers.map(
            lambda each: self._transfer(folder, each[1], paths[each[0]]), chunks
        )
        with closing(results):
            for (name, _), damage in zip(chunks, results, strict=True):
                if damage:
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
    """The chunks that have changed last are the first that a running worker replaces and prunes."""
    chunks = [(name, chunk) for name, entry in entries.items() for chunk in entry.chunks]
    return sorted(chunks, key=lambda each: -int(each[1].name.partition("-")[0]))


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
