"""The :class:`BackupSource` of a ``FolderStorage``.  A child of its own reads the backup."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress

from uring.client.named_rings.backups.messages import Done, Download, Identified, Identify
from uring.client.named_rings.backups.options import BackupOptions
from uring.client.named_rings.backups.worker.child import Child
from uring.client.named_rings.folders.root import Root
from uring.client.named_rings.folders.swapping import PREFETCHED_NAME, Swap, list_replaced
from uring.client.named_rings.folders.tree import UnsupportedFile, remove_folder
from uring.client.named_rings.orders.source import Load
from uring.core.recipes.rings import REPLACED_NAME, Order


class FolderSource:
    def __init__(self, ring: str, root: Root, options: BackupOptions, directory: str) -> None:
        self._ring = ring
        self._root = root
        self._child = Child(options, directory)

    def is_of_earlier_ring(self, lineages: frozenset[int]) -> bool:
        header = self._running_child().call(Identify(), Identified).header
        return header is not None and header.ring == self._ring and not header.lineages & lineages

    def download(self, load: Load, upcoming: Sequence[Load], lineages: frozenset[int]) -> None:
        swap = self._swap(load.vnode)
        try:
            swap.prepare()
            self._running_child().call(Download(self._ring, lineages, load, list(upcoming)), Done)
        except Exception:
            swap.discard()
            raise

    def discard_download(self, vnode: int) -> None:
        self._swap(vnode).discard()

    def begin_swap(self, vnode: int, order: Order) -> None:
        self._swap(vnode).begin(order.files)

    def finish_swap(self, vnode: int) -> None:
        self._swap(vnode).finish()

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

    def _swap(self, vnode: int) -> Swap:
        self._root.check()
        return Swap(self._root.path, vnode)

    def _running_child(self) -> Child:
        if not self._child.is_running:
            self.close()
            self._child.start()
        return self._child
