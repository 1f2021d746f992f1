"""Stores the pieces of incoming vnodes, and publishes each vnode once it is complete and verified.

A piece's header says how large the vnode is, and whether the piece is the last.  Pieces of 0.11
have none.  Their size is checked as they arrive, and the worker says when they have ended.  If no
worker is loading them, nobody would say so, and they are written in place.

The files are read back after the last write, as the sender's manifest arrives.  Senders before 0.13
have no manifest, so each of their pieces is compared with what was written for it.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from uring.client.named_rings.errors import StorageRefused
from uring.client.named_rings.folders.checks import damaged, describe_piece
from uring.client.named_rings.folders.pieces import (
    Header,
    Part,
    decode,
    path_within,
    remove_padding,
)
from uring.client.named_rings.folders.root import Root
from uring.client.named_rings.folders.space import NoSpace, Reservation
from uring.client.named_rings.folders.staging import INCOMPLETE, Staging
from uring.client.named_rings.folders.tree import has_folder
from uring.client.named_rings.folders.writing import PieceWriter
from uring.client.named_rings.storage.storage_links import links_loading

REFUSAL_SECONDS = 60.0
"""How long a vnode of unknown size that did not fit is assumed not to have shrunk."""


class _Refusal(NamedTuple):
    size: int
    entries: int
    expires_at: float


class Loader:
    def __init__(self, root: Root, create_folder: Callable[[int], object]) -> None:
        self._root = root
        self._create_folder = create_folder
        self._incoming: dict[int, Reservation] = {}
        self._refusals: dict[int, _Refusal] = {}

    def load(self, vnode: int, piece: bytes) -> None:
        folder = self._root.folder(vnode)
        has_folder(folder)  # refuses a link
        parts = decode(piece)
        _check_parts(piece, parts)
        header = parts[0].header
        parts = remove_padding(parts, header.page if header else None)
        for part in parts:
            if part.is_last:  # a staged file's name is not used before then
                path_within(folder, part.path)
        self._root.create()
        try:
            if header is not None:
                self._load_with_header(vnode, piece, parts, header)
            elif links_loading(vnode):
                self._load_without_header(vnode, piece, parts)
            else:
                self._create_folder(vnode)
                PieceWriter(parts).write_in_place([path_within(folder, it.path) for it in parts])
        except NoSpace:
            self.discard(vnode)
            raise

    def discard(self, vnode: int) -> None:
        """Remove what an unfinished transfer has left."""
        self._release(vnode)
        self._staging(vnode).remove()

    def _load_with_header(
        self, vnode: int, piece: bytes, parts: list[Part], header: Header
    ) -> None:
        self._set_last_step(vnode, partial(self._check_published, vnode))
        if header.is_first:
            self.discard(vnode)
            self._reserve(vnode, is_exact=True).require(header.size, header.entries)
            self._staging(vnode).begin()
        elif vnode not in self._incoming:  # another object has loaded the earlier pieces
            self._reserve(vnode, is_exact=False)
        if parts:
            self._stage(vnode, piece, parts)
        if header.page is not None:
            self._staging(vnode).verify_page(header.page)
            if header.is_last:
                self._staging(vnode).verify_names()
        if header.is_last:
            self._publish(vnode, header.entries)

    def _load_without_header(self, vnode: int, piece: bytes, parts: list[Part]) -> None:
        if vnode not in self._incoming:
            self._begin_without_header(vnode)
        reservation = self._incoming[vnode]
        try:
            self._stage(vnode, piece, parts)
        except NoSpace:
            expires_at = time.monotonic() + REFUSAL_SECONDS
            self._refusals[vnode] = _Refusal(reservation.size, reservation.entries, expires_at)
            raise

    def _begin_without_header(self, vnode: int) -> None:
        if not self._set_last_step(vnode, partial(self._publish_loaded, vnode)):
            raise StorageRefused(f"another ring in this process is also loading a vnode {vnode}")
        reservation = self._reserve(vnode, is_exact=False)
        refusal = self._refusals.get(vnode)
        if refusal is not None and time.monotonic() < refusal.expires_at:
            reservation.require(refusal.size, refusal.entries)
        self._staging(vnode).begin()

    def _set_last_step(self, vnode: int, step: Callable[[], None]) -> bool:
        """Have the calling worker run ``step`` after the last piece, if that worker is known."""
        links = links_loading(vnode)
        if len(links) != 1:
            return False
        links[0].last_steps.setdefault(vnode, {})[self] = step
        return True

    def _stage(self, vnode: int, piece: bytes, parts: list[Part]) -> None:
        writer = PieceWriter(parts)
        reservation = self._incoming[vnode]
        size = reservation.used_size + writer.size
        entries = reservation.used_entries + writer.entries
        reservation.require(size, entries)  # other programs use the disk, too
        self._staging(vnode).add(writer)
        if not parts[0].has_manifest:
            self._staging(vnode).verify(describe_piece(piece))
        reservation.used_size = size
        reservation.used_entries = entries

    def _publish(self, vnode: int, entries: int) -> None:
        self._create_folder(vnode)
        self._staging(vnode).publish(self._root.folder(vnode), entries)
        self._release(vnode)

    def _publish_loaded(self, vnode: int) -> None:
        self._publish(vnode, self._incoming[vnode].used_entries)

    def _check_published(self, vnode: int) -> None:
        if vnode in self._incoming:
            raise StorageRefused(INCOMPLETE)

    def _staging(self, vnode: int) -> Staging:
        return Staging(self._root.path, vnode)

    def _reserve(self, vnode: int, is_exact: bool) -> Reservation:
        self._incoming[vnode] = Reservation(self._root.path, is_exact)
        return self._incoming[vnode]

    def _release(self, vnode: int) -> None:
        if vnode in self._incoming:
            self._incoming.pop(vnode).release()


def _check_parts(piece: bytes, parts: list[Part]) -> None:
    """Refuse damage that makes a piece unsafe to write, or would turn the verification off."""
    first = parts[0]
    for part in parts:
        if len(part.data) >= len(piece):  # reading such a view could crash the process
            raise damaged(part.path, "was decoded wrongly, as by msgspec 0.19")
        if part.header is not None and part is not first:
            raise damaged(part.path, "has arrived out of order")
    header = first.header
    if first.has_manifest and (header is None or (header.is_last and header.page is None)):
        raise damaged(first.path, "has arrived without its header or its manifest")
