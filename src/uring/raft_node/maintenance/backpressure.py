"""Slows down the log's writes while the compactions of a large store are behind.

Each flush adds a table to LevelDB's level 0.  At twelve tables, LevelDB stops all writes until it
has compacted them, and it first makes room in the deeper levels.  In a large store, that takes tens
of seconds.  So the node spreads that time over the writes that lead up to it.
"""

from attrs import define, field

from uring.raft_node.context import Context

SLOW_TABLES, STOP_TABLES = 5, 12
"""The number of tables in level 0 from which the node slows down, and at which LevelDB stops."""
SLOWEST_SECONDS = 16.0
"""How long half of the journal, which becomes one table, must last just before the stop."""
STEP_FACTOR = 1.5
"""Each table less allows this many times the rate."""
BURST_SECONDS = 0.1
"""Writes can be this far ahead of the rate, so that a light load never waits."""


@define(eq=False)
class Backpressure:
    context: Context
    _tables: int = field(default=0, init=False)
    """The number of tables in level 0, or 0 if the store is small."""
    _offset: int = field(default=0, init=False)
    """The position in the journal up to which writes have been counted."""
    _due: float = field(default=0.0, init=False)
    """The time by which the counted writes would have ended at the allowed rate."""

    def tick(self) -> None:
        directory = self.context.directory
        if self._tables < SLOW_TABLES:
            self._offset = directory.log.journal.position.offset
        database = directory.state.database
        self._tables = database.level_0_tables() if database.is_large else 0

    @property
    def would_stop(self) -> bool:
        """Whether a flush would now block all writes to LevelDB."""
        return self._tables >= STOP_TABLES

    def is_throttled(self) -> bool:
        """Return whether the next log write must wait."""
        if self._tables < SLOW_TABLES:
            return False
        journal = self.context.directory.log.journal
        now = self.context.clock.seconds()
        written = (journal.position.offset - self._offset) % journal.file.size
        self._offset = journal.position.offset
        seconds = SLOWEST_SECONDS / STEP_FACTOR ** max(0, STOP_TABLES - 1 - self._tables)
        self._due = max(self._due, now) + seconds * written / (journal.file.size // 2)
        return self._due - now > BURST_SECONDS
