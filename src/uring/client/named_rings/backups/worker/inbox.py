"""What other threads tell the backup's thread."""

from __future__ import annotations

import queue
from collections.abc import Iterator
from contextlib import suppress

from uring.client.named_rings.backups.messages import Open
from uring.utils.runtime.monkey_patching import for_threads


class Inbox:
    """Only the event loop writes the fields.  Only the backup's thread takes from the queues."""

    def __init__(self, opening: Open) -> None:
        self.opening = opening
        """The request that begins a round, with the current ring and peers."""
        self.is_finishing = False
        self.is_stopped = False
        self.arrivals: queue.SimpleQueue[int | None] = for_threads(queue, "SimpleQueue")()
        """The vnodes that need a pass soon.  None only wakes the thread."""
        self.new_folders: queue.SimpleQueue[tuple[int, int]] = for_threads(queue, "SimpleQueue")()
        """The served vnodes whose folders were created, with their tokens."""

    def wait_for_arrival(self, seconds: float) -> int | None:
        with suppress(queue.Empty):
            return self.arrivals.get(timeout=seconds)
        return None

    def next_arrival(self) -> int | None:
        while not self.arrivals.empty():
            if (vnode := self.arrivals.get()) is not None:
                return vnode
        return None

    def clear_arrivals(self) -> None:
        while self.next_arrival() is not None:
            pass

    def take_new_folders(self) -> Iterator[tuple[int, int]]:
        while not self.new_folders.empty():
            yield self.new_folders.get()
