"""The :class:`BackupSource` of a ``FolderStorage``.  A child of its own reads the backup."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from uring.client.named_rings.backups.messages import Done, Download, Identified, Identify
from uring.client.named_rings.backups.options import BackupOptions
from uring.client.named_rings.backups.selection import Selection
from uring.client.named_rings.backups.worker.child import Child
from uring.client.named_rings.backups.worker.outcomes import Outcomes
from uring.client.named_rings.errors import LoadRefused
from uring.client.named_rings.folders.root import Root
from uring.client.named_rings.folders.swapping import PREFETCHED_NAME, SetAside, Swap, list_replaced
from uring.client.named_rings.folders.tree import UnsupportedFile, remove_folder
from uring.client.named_rings.orders.source import Load
from uring.core.recipes.rings import REPLACED_NAME, Order


class FolderSource:
    def __init__(self, ring: str, root: Root, options: BackupOptions, directory: str) -> None:
        self._ring = ring
        self._root = root
        self._patterns = options.patterns
        self._child = Child(options, directory)
        self._loads: dict[int, Load] = {}
        self._set_aside: dict[int, SetAside] = {}
        self.outcomes = Outcomes()

    def is_of_earlier_ring(self, lineages: frozenset[int]) -> bool:
        header = self._running_child().call(Identify(), Identified).header
        return header is not None and header.ring == self._ring and not header.lineages & lineages

    def download(self, load: Load, upcoming: Sequence[Load], lineages: frozenset[int]) -> None:
        swap = self._swap(load.vnode)
        self._loads[load.vnode] = load
        request = Download(self._ring, lineages, load, list(upcoming), self._patterns)
        try:
            swap.prepare()
            with self._noting_refusal(load.vnode):
                self._running_child().call(request, Done)
        except Exception:
            swap.discard()
            raise

    def discard_download(self, vnode: int) -> None:
        self._swap(vnode).discard()

    def begin_swap(self, vnode: int, order: Order) -> None:
        selection = Selection.of(order, self._patterns)
        token = self._loads[vnode].token
        with self._noting_refusal(vnode):
            self._set_aside[vnode] = self._swap(vnode).begin(selection, order.keeps_sets, token)

    def finish_swap(self, vnode: int) -> None:
        self._swap(vnode).finish()
        if vnode in self._set_aside:
            self.outcomes.note_swap(self._loads.pop(vnode), self._set_aside.pop(vnode))

    def has_files(self) -> bool:
        try:
            return self._root.has_files()
        except UnsupportedFile:
            return True

    def list_replaced(self) -> list[tuple[int, str]]:
        return list_replaced(self._root.path)

    def delete_replaced(self, name: str) -> None:
        remove_folder(os.path.join(self._root.path, REPLACED_NAME, name))

    def interrupt(self) -> None:
        self._child.kill()

    def close(self) -> None:
        self._child.close()
        with suppress(OSError):  # the next start tries again
            remove_folder(os.path.join(self._root.path, PREFETCHED_NAME))

    @contextmanager
    def _noting_refusal(self, vnode: int) -> Iterator[None]:
        try:
            yield
        except LoadRefused as error:
            self.outcomes.note_refusal(self._loads[vnode], error)
            raise

    def _swap(self, vnode: int) -> Swap:
        self._root.check()
        return Swap(self._root.path, vnode)

    def _running_child(self) -> Child:
        if not self._child.is_running:
            self.close()
            self._child.start()
        return self._child
