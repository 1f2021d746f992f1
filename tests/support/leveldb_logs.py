"""Files in LevelDB's log format, written and read as LevelDB 1.22 does, and torn by power cuts."""

from collections.abc import Callable, Iterator

from uring.raft_node.store.leveldb_binding import plyvel
from uring.raft_node.store.manifest import BLOCK, FIRST, FULL, HEADER, LAST, MIDDLE, checksum

PAGE = 4096


def append_record(data: bytearray, content: bytes) -> None:
    """Append a record to a log file."""
    start, is_first = 0, True
    while True:
        left = BLOCK - len(data) % BLOCK
        if left < HEADER.size:
            data += bytes(left)
            left = BLOCK
        end = min(len(content), start + left - HEADER.size)
        is_last = end == len(content)
        kind = (FULL if is_last else FIRST) if is_first else (LAST if is_last else MIDDLE)
        fragment = content[start:end]
        data += HEADER.pack(checksum(bytes((kind,)) + fragment), len(fragment), kind) + fragment
        if is_last:
            return
        start, is_first = end, False  # a first fragment can be empty


def read_records(data: bytes) -> Iterator[bytes]:
    """Yield the records of a log file.  Raises CorruptionError as LevelDB's paranoid reader does.

    Like that reader it passes silently over zeros where a fragment should begin, and over a
    fragment that is longer than what is left of the file.
    """
    record: list[bytes] = []
    for start in range(0, len(data), BLOCK):
        block = data[start : start + BLOCK]
        at = 0
        while len(block) - at >= HEADER.size:
            crc, length, kind = HEADER.unpack_from(block, at)
            end = at + HEADER.size + length
            if end > len(block):
                if len(block) < BLOCK:
                    return
                raise plyvel.CorruptionError(b"bad record length")
            if kind == length == 0:
                if record:
                    raise plyvel.CorruptionError(b"error in middle of record")
                break
            if checksum(block[at + HEADER.size - 1 : end]) != crc:
                raise plyvel.CorruptionError(b"checksum mismatch")
            if (kind in (MIDDLE, LAST)) != bool(record):
                raise plyvel.CorruptionError(b"a fragment without what belongs before it")
            record.append(block[at + HEADER.size : end])
            if kind in (FULL, LAST):
                yield b"".join(record)
                record.clear()
            at = end


def lose_pages(
    data: bytes | bytearray, synced: int, is_lost: Callable[[], bool], size: int = PAGE
) -> bytes:
    """Return what a file holds whose pages from ``synced`` on may be lost; its length stays."""
    found = bytearray(data)
    for page in range(synced - synced % size, len(data), size):
        if is_lost():
            start, end = max(page, synced), min(page + size, len(data))
            found[start:end] = bytes(end - start)
    return bytes(found)
