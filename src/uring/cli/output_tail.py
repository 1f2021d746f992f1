"""Captures the tail of a command's output, while forwarding all of it to stdout and stderr."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from threading import Lock, Thread

KEPT_BYTES = 1900
"""How many bytes of output to keep.  A stored traceback must hold them and the exception."""
DRAIN_SECONDS = 2.0
"""How long to wait for more output after the command exits.

The wait is limited, because a background process can keep the pipes open.
"""


class OutputTail:
    def __init__(self) -> None:
        self._kept = b""
        self._lock = Lock()

    @property
    def text(self) -> str:
        return self._kept.decode(errors="replace").rstrip()

    @contextmanager
    def pipes(self) -> Iterator[tuple[int, int]]:
        """Yield the file descriptors to use as the command's stdout and stderr."""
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
            # Ignore write errors, such as from a closed terminal.  The pipe must still be drained,
            # or the command would block.
            with suppress(OSError):
                while chunk:
                    chunk = chunk[os.write(target, chunk) :]
        os.close(source)
