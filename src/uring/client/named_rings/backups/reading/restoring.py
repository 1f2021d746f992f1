"""Verifies a backup's chunks, and writes a vnode's files from them."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress

from msgspec.structs import replace

from uring.client.named_rings.backups.layout import (
    HEADER_NAME,
    BackupFolder,
    VnodeFolder,
    check_ring,
    passes_of,
    read_header,
)
from uring.client.named_rings.backups.patterns import parents_of, select_files
from uring.client.named_rings.backups.reading.history import (
    ATTEMPTS,
    Choice,
    choose,
    list_states,
    overtaken,
)
from uring.client.named_rings.backups.reading.silence import activity_of
from uring.client.named_rings.backups.records import (
    CHUNK_BYTES,
    Chunk,
    Entry,
    Manifest,
    decode_name,
)
from uring.client.named_rings.errors import BackupError, DamagedBackup, UnreadableChunk
from uring.client.named_rings.folders.pieces import path_within
from uring.client.named_rings.folders.restored import RESTORED_NAME, Restored
from uring.client.named_rings.folders.space import Reservation
from uring.client.named_rings.folders.tree import remove_folder, shown
from uring.client.named_rings.folders.writing import create_subfolder, set_attributes
from uring.core.recipes.rings import Order
from uring.utils.system.durable_files import replace_file, sync, sync_directory


class Reader:
    """Reads a backup, which workers may be changing.  The methods raise BackupError."""

    def __init__(self, path: str, ring: str, before: float | None) -> None:
        header = read_header(path)
        if header is None:
            raise BackupError(
                f"{shown(path)} has no ring's backup; check that it is mounted, and that it is the "
                f"folder of the workers' backup=.  If only its {HEADER_NAME} is lost, copy that "
                "file from a worker's directory"
            )
        check_ring(path, header, ring)
        self.backup = BackupFolder(path, header)
        self.on_progress: Callable[[int], None] = lambda size: None
        self._before = before
        self._progress, self.damaged_progress = self.backup.read_progress()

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

    def download(self, vnode: int, order: Order, target: str) -> None:
        """Write the files of an order into an empty folder, within the disk's reserve."""
        folder = self.backup.vnode(vnode)
        manifest = self._ordered(vnode, order)
        entries = manifest.entries.values()
        size = sum(min(each.size, len(each.chunks) * CHUNK_BYTES) for each in entries)
        Reservation(target, is_exact=True).require(size, len(entries))
        damaged = self._write(folder, manifest, target, order.skips_damaged)
        if damaged and _was_pruned(folder, manifest):
            raise overtaken()
        for name, error in damaged.items():
            # Nobody reviews these files before they are served.
            if isinstance(error, UnreadableChunk) or not order.skips_damaged:
                raise DamagedBackup(f"{name}: {error}")

    def check_order(self, vnode: int, order: Order) -> list[str]:
        """Return the damage that :meth:`download` would find."""
        return list(self._find_damage(self.backup.vnode(vnode), self._ordered(vnode, order), {}))

    def _ordered(self, vnode: int, order: Order) -> Manifest:
        if not order.manifest:
            return self.choose(vnode)[0]
        try:
            manifest = self.backup.vnode(vnode).read_manifest(order.manifest)
        except FileNotFoundError:
            raise BackupError("the chosen state is no longer kept; choose another one") from None
        paths = paths_in(manifest)
        names = {paths[each] for each in select_files(paths.keys(), order.files)}
        names.update([parent for name in names for parent in parents_of(name)])
        entries = {name: entry for name, entry in manifest.entries.items() if name in names}
        return replace(manifest, entries=entries)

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
            damage += (
                f"{text} (only in an earlier state, {number}.json)"
                for number, text in self._find_earlier_damage(folder, manifest.number, faults)
                if text not in damage
            )
        return choice, list(dict.fromkeys(damage))

    def _find_earlier_damage(
        self, folder: VnodeFolder, newest: int, faults: dict[str, str]
    ) -> Iterator[tuple[int, str]]:
        for number in folder.list().manifests:
            with suppress(FileNotFoundError, DamagedBackup):  # the choice has that damage
                if number < newest:
                    manifest = folder.read_manifest(number)
                    damage = [(number, it) for it in self._find_damage(folder, manifest, faults)]
                    yield from () if _was_pruned(folder, manifest) else damage

    def _find_damage(
        self, folder: VnodeFolder, manifest: Manifest, faults: dict[str, str]
    ) -> Iterator[str]:
        """``faults`` has the result for each chunk that was read, so that none is read twice."""
        try:
            _paths_of(folder, manifest, os.path.realpath(folder.path))
        except DamagedBackup as error:
            yield str(error)
        for name, chunk in _newest_first(manifest.entries):
            if chunk.name not in faults:
                try:
                    self.on_progress(len(folder.read_chunk(chunk)))
                    faults[chunk.name] = ""
                except DamagedBackup as error:
                    faults[chunk.name] = str(error)
            if faults[chunk.name]:
                yield f"{name}: {faults[chunk.name]}"

    def _write(
        self, folder: VnodeFolder, manifest: Manifest, target: str, skips_damaged: bool
    ) -> dict[str, DamagedBackup]:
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
        for name, chunk in _newest_first(files):
            try:
                data = folder.read_chunk(chunk)
            except DamagedBackup as error:
                damaged[name] = error.with_traceback(None)  # which would keep the chunk
                if skips_damaged:
                    continue
                return damaged
            with open(paths[name], "r+b") as file:
                file.seek(chunk.offset)
                file.write(data)
            self.on_progress(len(data))
        for name in damaged:
            os.unlink(paths[name])
            del files[name]
        for name, entry in files.items():
            with open(paths[name], "r+b", buffering=0) as file:
                file.truncate(entry.size)
                set_attributes(file.fileno(), entry.mode, entry.modified_ns)
                sync(file.fileno())
            self.on_progress(0)
        for path, _, _ in os.walk(target):
            sync_directory(path)
        return damaged


def paths_in(manifest: Manifest) -> dict[str, str]:
    """Return the name of each entry, by its path in the vnode's folder."""
    return {os.fsdecode(decode_name(name)): name for name in manifest.entries}


def _without(choice: Choice, manifest: Manifest, damaged: Mapping[str, DamagedBackup]) -> Choice:
    return choice._replace(
        files=choice.files - len(damaged),
        size=choice.size - sum(manifest.entries[name].size for name in damaged),
        missing={**choice.missing, **{name: str(error) for name, error in damaged.items()}},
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
    return manifest.number not in folder.list().manifests
