"""Carries out an order for a ``FolderStorage``: loads a vnode's files from the backup.

A child process of its own downloads the files, so that a load never waits for a pass.  This process
then swaps them for the vnode's current files.
"""

import os
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import accumulate

from uring.client.named_rings.errors import LoadRefused
from uring.client.named_rings.storage import Load
from uring.client.ring_files.backups.shared.format import encode_name
from uring.client.ring_files.backups.shared.messages import (
    CheckUnlocked,
    Done,
    Download,
    Identified,
    Identify,
)
from uring.client.ring_files.backups.shared.options import BackupOptions
from uring.client.ring_files.backups.shared.rollback_selection import Selection
from uring.client.ring_files.backups.worker_process.child_connection import Child
from uring.client.ring_files.folders.files import UnsupportedFile, remove_folder
from uring.client.ring_files.folders.root import Root
from uring.client.ring_files.folders.swapping import PREFETCHED_NAME, SetAside, Swap, list_replaced
from uring.core.recipes.problems import TEXT_LENGTH
from uring.core.recipes.rings.orders import REPLACED_NAME, Order
from uring.core.recipes.worker_reports import RollbackOutcome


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
        swap = self._swap(vnode)
        check = partial(self._check_unlocked, vnode)
        with self._noting_refusal(vnode):
            self._set_aside[vnode] = swap.begin(selection, order.keeps_sets, token, check)

    def _check_unlocked(self, vnode: int, files: Sequence[str]) -> None:
        self._running_child().call(CheckUnlocked(vnode, list(map(encode_name, files))), Done)

    def finish_swap(self, vnode: int) -> None:
        with self._noting_refusal(vnode):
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
            if vnode in self._loads:  # an earlier process may have begun the swap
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


# -- outcomes --------------------------------------------------------------------------------------
#
# Remembers how a worker's recent rollbacks have ended, until their commands have read that.

KEEP_SECONDS = 30.0
OUTCOMES_MAX = 16
NAMES_LENGTH = 16_000
"""The most characters of file names in a rollback's report of what it has set aside."""


class Outcomes:
    """The results of recent rollbacks.  Threads add them, and the event loop reports them."""

    def __init__(self) -> None:
        self._by_vnode: dict[int, tuple[float, RollbackOutcome]] = {}

    def recent(self) -> tuple[RollbackOutcome, ...]:
        noted = sorted(self._by_vnode.copy().values(), key=lambda each: each[0])[-OUTCOMES_MAX:]
        return tuple(
            outcome for moment, outcome in noted if time.monotonic() < moment + KEEP_SECONDS
        )

    def note_refusal(self, load: Load, error: Exception) -> None:
        text = str(error)[:TEXT_LENGTH].encode(errors="replace").decode()
        self._note(load, RollbackOutcome(load.vnode, load.token, refusal=text))

    def note_swap(self, load: Load, set_aside: SetAside) -> None:
        folder, files = set_aside
        names = [encode_name(each) for each in files]
        fitting = sum(length <= NAMES_LENGTH for length in accumulate(map(len, names)))
        listed = tuple(names[:fitting])
        self._note(load, RollbackOutcome(load.vnode, load.token, "", folder, len(files), listed))

    def _note(self, load: Load, outcome: RollbackOutcome) -> None:
        if load.order.kind == "rollback":
            self._by_vnode[load.vnode] = time.monotonic(), outcome
