"""Keeps the end of a command's output, while all of it still reaches this process's own."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from threading import Lock, Thread

KEPT_BYTES = 1900
"""A stored traceback has room for a line of this length, and for the exception before it."""
DRAIN_SECONDS = 2.0
"""The longest wait for the end of the output, which a background process can keep open."""


class OutputTail:
    def __init__(self) -> None:
        self._kept = b""
        self._lock = Lock()

    @property
    def text(self) -> str:
        return self._kept.decode(errors="replace").rstrip()

    @contextmanager
    def pipes(self) -> Iterator[tuple[int, int]]:
        """Yield the descriptors for the command's standard output and standard error."""
        (out, to_out) = os.pipe()
        (err, to_err) = os.pipe()
        threads = [Thread(target=self._copy, args=it, daemon=True) for it in ((out, 1), (err, 2))]
        for thread in threads:
            thread.start()
        try:
            yield to_out, to_err
        finally:
            os.close(to_out)
            os.close(to_err)
            deadline = time.monotonic() + DRAIN_SECONDS
            for thread in threads:
                thread.join(max(0, deadline - time.monotonic()))

    def _copy(self, source: int, target: int) -> None:
        while chunk := os.read(source, 1 << 16):
            with self._lock:
                self._kept = (self._kept + chunk)[-KEPT_BYTES:]
            with suppress(OSError):  # a closed terminal must not block the command
                while chunk:
                    chunk = chunk[os.write(target, chunk) :]
        os.close(source)
