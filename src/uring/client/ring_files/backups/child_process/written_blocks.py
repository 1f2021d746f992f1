"""Remembers which blocks of a mirror were written, so that a pass can store only those."""

import os
from collections.abc import Callable
from io import FileIO

from uring.client.ring_files.backups.shared.format import Chunk, Entry
from uring.client.ring_files.backups.shared.patches import BLOCK_BYTES, FileDigest

BLOCKS_MAX = 1 << 16
"""Limits the memory.  After more writes than these, patches would save little."""


class MissedWrite(OSError):
    """The mirror has changed in a block that was not noted, so the pass must make a new copy."""


class WrittenBlocks:
    """The blocks in which a mirror can differ from the states that were stored from it.

    A state is known by its content, so it does not matter who has published it, or whether at all.
    """

    def __init__(self) -> None:
        self.has_patches = False
        """Whether the state that was stored last has any."""
        self.needs_audit = False
        """Whether the next digest must be confirmed by reading the whole mirror."""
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
        """Call it after writes to unknown blocks."""
        self._since = {}
        self._digest = None

    def since(self, entry: Entry) -> set[int] | None:
        """Return the blocks' offsets, or None if the entry is no known state."""
        return self._since.get((entry.size, entry.chunks))

    def note_stored(self, previous: Entry | None, entry: Entry) -> None:
        """The next pass builds on ``entry``, or if that is not published, on ``previous``."""
        kept = None if previous is None else (previous.size, previous.chunks)
        self._since = {state: blocks for state, blocks in self._since.items() if state == kept}
        self._since[entry.size, entry.chunks] = set()
        self.has_patches = bool(entry.patches)

    def digest_of(self, mirror: FileIO, size: int, heartbeat: Callable[[], None]) -> str:
        """Raises MissedWrite."""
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
