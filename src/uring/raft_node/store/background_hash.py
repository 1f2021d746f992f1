"""A SHA-256 that is computed in another thread, while its caller prepares the next data."""

import hashlib
from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor

from attrs import define, field

FOREGROUND_BYTES = 32 << 20
"""The caller hashes this much by itself, so that only a large copy gets a thread."""
QUEUED_MAX = 6
"""How many pieces of data can wait for the thread.  A further one blocks the caller."""


@define(eq=False)
class BackgroundHash:
    """Without the processor's SHA instructions, hashing is the slowest part of a large copy.

    The thread ends at :meth:`digest`, or when this object is garbage collected.
    """

    _hash: hashlib._Hash = field(factory=hashlib.sha256, init=False)
    _size: int = field(default=0, init=False)
    _thread: ThreadPoolExecutor | None = field(default=None, init=False)
    _queued: deque[Future[None]] = field(factory=deque, init=False)

    def update(self, data: bytes) -> None:
        self._size += len(data)
        if self._size <= FOREGROUND_BYTES:
            self._hash.update(data)
            return
        if self._thread is None:
            self._thread = ThreadPoolExecutor(1, "uring-hash")
        self._queued.append(self._thread.submit(self._hash.update, data))
        if len(self._queued) > QUEUED_MAX:
            self._queued.popleft().result()

    def digest(self) -> bytes:
        if self._thread is not None:
            self._thread.shutdown()
            self._thread = None
        return self._hash.digest()
