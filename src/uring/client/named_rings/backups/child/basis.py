"""Reads and caches a vnode's listing and newest manifest, on which a pass builds."""

from __future__ import annotations

import math
import random
import time
import zlib
from typing import NamedTuple

import msgspec

from uring.client.named_rings.backups.layout import Listed, VnodeFolder
from uring.client.named_rings.backups.records import Manifest
from uring.client.named_rings.errors import DamagedBackup


class Basis(NamedTuple):
    listed: Listed
    newest: Manifest | None
    damage: str = ""
    """Why the newest manifest is unusable.  The next one then stores every file again."""
    is_inferred: bool = False
    """Whether ``listed`` is only an earlier listing, plus what its owner has published since."""


def read_basis(folder: VnodeFolder) -> Basis:
    listed = folder.list()
    if folder.store.is_remote:  # fences are left to pruning, so that a pass needs no deletion
        listed.staged.clear()
    try:
        return Basis(listed, folder.read_manifest(listed.newest) if listed.newest else None)
    except DamagedBackup as error:
        return Basis(listed, None, str(error))


def next_look_at(folder: VnodeFolder) -> float:
    """The times differ, so that the vnodes' requests spread over many rounds."""
    return time.monotonic() + folder.store.remember_seconds * random.uniform(0.75, 1)


class BasisCache:
    """It is valid for one ownership.  Any other owner would publish, and prune what it names."""

    def __init__(self, folder: VnodeFolder) -> None:
        self._folder = folder
        self._packed = b""
        """As objects, the manifests of all vnodes would take ten times the memory."""
        self._expires_at = -math.inf

    @property
    def is_valid(self) -> bool:
        return bool(self._packed) and time.monotonic() < self._expires_at

    def read(self) -> Basis:
        if self.is_valid:
            return msgspec.json.decode(zlib.decompress(self._packed), type=Basis)
        basis = read_basis(self._folder)
        self.remember(basis)
        return basis

    def remember(self, basis: Basis) -> None:
        if not self._folder.store.remember_seconds:
            return
        listed = basis.listed
        used = set() if basis.newest is None else basis.newest.chunks
        usable = {
            name: number
            for name, number in listed.chunks.items()
            if name in used or number > listed.newest
        }
        basis = basis._replace(listed=listed._replace(chunks=usable, staged={}))
        self._packed = zlib.compress(msgspec.json.encode(basis), zlib.Z_BEST_SPEED)
        if not basis.is_inferred:  # only a listing shows that the chunks still exist
            self._expires_at = next_look_at(self._folder)

    def clear(self) -> None:
        """Unlike after :meth:`forget`, a basis that is inferred from this one can replace it."""
        self._packed = b""

    def forget(self) -> None:
        self._expires_at = -math.inf
