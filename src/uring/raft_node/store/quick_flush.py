"""Flushes a large LevelDB database without waiting for its compaction.

The call that flushes the memtable does that at once, but returns only after the running compaction.
In a large store, that takes seconds, during which the journal would fill up.  So the call is made
in a thread.  The flush is durable once LevelDB has deleted the memtable's write-ahead log, which it
does only after syncing both the new table and the MANIFEST.
"""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

from attrs import define, field

from uring.raft_node.store.leveldb import LevelDB, flush
from uring.utils.system.file_checks import exists, matching

POLL_SECONDS = 0.01
THREADS_MAX = 16
"""How many calls can be waiting for a compaction.  A further flush waits until one returns."""


@define(eq=False)
class QuickFlusher:
    _path: Path
    _threads: ThreadPoolExecutor = field(
        factory=lambda: ThreadPoolExecutor(THREADS_MAX, "uring-flush"), init=False
    )

    def flush(self, db: LevelDB, may_flush_by_itself: Callable[[], bool]) -> None:
        """Make all earlier writes durable.  Raises :exc:`plyvel.Error` or :exc:`OSError`.

        If LevelDB may have flushed by itself, the call's own flush could still be ahead.  It must
        not begin after this method has returned, because the value log is then no longer synced.
        """
        logs = list(matching(self._path, "*.log"))
        call = self._threads.submit(flush, db)
        while not wait([call], POLL_SECONDS).done:
            if logs and not any(map(exists, logs)) and not may_flush_by_itself():
                return  # If the compaction fails, the next write reports that.
        call.result()

    def wait(self) -> None:
        """Wait for all calls, so that LevelDB can be closed."""
        self._threads.shutdown()
        self._threads = ThreadPoolExecutor(THREADS_MAX, "uring-flush")
