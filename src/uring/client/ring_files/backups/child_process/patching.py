"""Stores a mirror as its previous entry, plus patches with the blocks that were written since.

A chunk is *outdated* if it may differ from the file, and so needs the patches that are newer than
itself.  With each patch, a pass also *renews* the oldest few of those chunks, by storing them
whole, and drops the patches that none of the others needs.  So there is never one large pass.

Applying a patch to a newer chunk does no harm, because every later write is in a later patch.  A
chunk's age is taken from the manifest number in its name.  A renewed chunk can reuse an older one
with the same content, and so look too old, but that only keeps patches for longer.
"""

import os
from collections import deque
from io import FileIO
from itertools import batched

from msgspec.structs import replace

from uring.client.ring_files.backups.child_process.manifests import ManifestWriter
from uring.client.ring_files.backups.child_process.scratch import Copy, split_into_chunks
from uring.client.ring_files.backups.child_process.written_blocks import WrittenBlocks
from uring.client.ring_files.backups.shared.format import Chunk, Entry
from uring.client.ring_files.backups.shared.patches import BLOCKS_PER_PATCH, make_patch

CHUNKS_PER_PATCH = 2
"""How many changed chunks a pass stores whole for each new patch.  That makes old patches
unnecessary, so that they do not pile up."""
IDLE_CHUNKS = 16
"""How many chunks of an unchanged database each pass stores whole, until no patch is left."""


class Patcher:
    def __init__(self, writer: ManifestWriter) -> None:
        self._writer = writer

    def store(
        self, entry: Entry, copy: Copy, written: WrittenBlocks, previous: Entry | None
    ) -> Entry:
        """Store a mirror, as patches if possible.  Return ``entry`` with the chunks filled in."""
        if previous is None or (blocks := self._blocks_since(previous, written)) is None:
            entry = replace(entry, chunks=self._writer.store(copy), digest="")
        else:
            with open(copy.path, "rb", buffering=0) as file:
                entry = replace(entry, chunks=self._patch(file, copy, previous, blocks), digest="")
                if entry.patches:
                    heartbeat = self._writer.folder.store.heartbeat
                    entry = replace(entry, digest=written.digest_of(file, copy.size, heartbeat))
            os.unlink(copy.path)
        written.note_stored(previous, entry)
        return entry

    def _blocks_since(self, previous: Entry, written: WrittenBlocks) -> set[int] | None:
        """Return the offsets of the blocks to patch, or None to store whole chunks instead."""
        is_mostly_patches = 2 * len(previous.patches) >= len(previous.chunks)
        if is_mostly_patches or not self._writer.has_chunks(previous):
            return None
        return written.since(previous)

    def _patch(
        self, file: FileIO, copy: Copy, previous: Entry, blocks: set[int]
    ) -> tuple[Chunk, ...]:
        offsets = sorted(each for each in blocks if each < copy.size)
        batches = list(batched(offsets, BLOCKS_PER_PATCH, strict=False))
        chunks = {it.offset: it for it in previous.chunks if 0 <= it.offset < copy.size}
        limit = len(batches) * CHUNKS_PER_PATCH if batches else IDLE_CHUNKS
        oldest = self._renew(file, copy, chunks, limit)
        patches = []
        if oldest is not None:
            patches = [each for each in previous.patches if each.number > oldest]
            patches += (self._writer.store_patch(make_patch(file, each)) for each in batches)
        return (*(chunks[offset] for offset in sorted(chunks)), *patches)

    def _renew(self, file: FileIO, copy: Copy, chunks: dict[int, Chunk], limit: int) -> int | None:
        """Store up to ``limit`` changed chunks whole, oldest first, and put them in ``chunks``.

        Return the manifest number of the oldest chunk that still needs patches, or None if none
        does.
        """
        outdated = deque(sorted(_find_outdated(copy, chunks)))
        while outdated and limit:
            _, offset, length = outdated.popleft()
            chunk = self._writer.store_chunk(file, copy, offset, length)
            if chunk != chunks.get(offset):  # a comparison writes a log's pages back and forth
                chunks[offset] = chunk
                limit -= 1
        return outdated[0][0] if outdated else None


def _find_outdated(copy: Copy, chunks: dict[int, Chunk]) -> list[tuple[int, int, int]]:
    """Find the parts of a database's ``copy`` that may differ from its stored ``chunks``.

    Return for each the number of the manifest that stored it (or 0), its offset and its length.
    """
    outdated = []
    for offset, length in split_into_chunks(copy.extents):
        if (chunk := chunks.get(offset)) is None:
            outdated.append((0, offset, length))
        elif chunk.digest != copy.digests.get((offset, length)):
            outdated.append((chunk.number, offset, length))
    return outdated
