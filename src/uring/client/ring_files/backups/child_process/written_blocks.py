"""Remembers which blocks of a mirror were written, so that a pass can store only those."""

import os
from collections.abc import Callable
from io import FileIO

from uring.client.ring_files.backups.shared.format import Chunk, Entry
from uring.client.ring_files.backups.shared.patches import BLOCK_BYTES, FileDigest

BLOCKS_MAX = 1 << 16
"""The most changed blocks of a mirror that are tracked.  With more, whole chunks are stored."""


class MissedWrite(OSError):
    """The mirror has changed in a block that was not tracked, so the pass needs a fresh copy."""


class WrittenBlocks:
    """Tracks which blocks of a mirror were written since each entry that was stored from it.

    An entry is identified by its size and chunks, so it does not matter whether it was published.
    """

    def __init__(self) -> None:
        self.has_patches = False
        """Whether the entry that was last stored from the mirror has patches."""
        self.needs_audit = False
        """Whether the next checksum must read the whole mirror, to find untracked writes."""
        self._since: dict[tuple[int, tuple[Chunk, ...]], set[int]] = {}
        self._digest: FileDigest | None = None
        self._since_digest: set[int] = set()

    def add(self, start: int, end: int) -> None:
        offsets = range(start - start % BLOCK_BYTES, end, BLOCK_BYTES)
        for state, blocks in list(self._since.items()):
            if not _add_if_room(blocks, offsets):
                del self._since[state]
        if self._digest is not None and not _add_if_room(self._since_digest, offsets):
            self._digest = None

    def forget(self) -> None:
        """Forget which blocks have changed, after a write to the mirror at unknown offsets."""
        self._since = {}
        self._digest = None

    def since(self, entry: Entry) -> set[int] | None:
        """Return the offsets written to since ``entry`` was stored, or None if that is unknown."""
        return self._since.get((entry.size, entry.chunks))

    def note_stored(self, previous: Entry | None, entry: Entry) -> None:
        """Start tracking which of the mirror's blocks change after it was stored as ``entry``.

        Tracking continues for the ``previous`` entry too, in case ``entry`` is never published.
        """
        kept = None if previous is None else (previous.size, previous.chunks)
        self._since = {state: blocks for state, blocks in self._since.items() if state == kept}
        self._since[entry.size, entry.chunks] = set()
        self.has_patches = bool(entry.patches)

    def digest_of(self, mirror: FileIO, size: int, heartbeat: Callable[[], None]) -> str:
        """Return the mirror's checksum, updated by reading only the blocks that were written.

        With ``needs_audit``, also read the whole mirror, and raise MissedWrite if that disagrees.
        """
        if (digest := self._digest) is None:
            digest = self._digest = FileDigest.of(mirror, heartbeat)
        else:
            digest.resize(size)
            for offset in (each for each in self._since_digest if each < size):
                digest.update(offset, os.pread(mirror.fileno(), BLOCK_BYTES, offset))
            if self.needs_audit:
                actual = FileDigest.of(mirror, heartbeat)
                if actual.hexdigest() != digest.hexdigest():
                    raise MissedWrite
        self._since_digest = set()
        self.needs_audit = False
        return digest.hexdigest()


def _add_if_room(blocks: set[int], offsets: range) -> bool:
    if has_room := len(blocks) + len(offsets) <= BLOCKS_MAX:
        blocks.update(offsets)
    return has_room
