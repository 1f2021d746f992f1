"""The usage that the nodes compare with their quota.  What they admit is up to the product."""

from contextlib import contextmanager
from enum import Enum
from unittest.mock import patch

from tests.long.sim.leveldb import Database
from tests.long.sim.process import FACTS
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT
from uring.raft_node.maintenance import disk_space
from uring.raft_node.store.records import DATA

QUOTA = 32_000
RESERVE = 1 << 20
FREE_BYTES = 1 << 30
CHECK_SECONDS = 0.2
"""The nodes measure their usage more often than real ones, to keep the runs short."""


class Level(Enum):
    """How full a cluster is, as a share of its headroom."""

    ABOVE_QUOTA = 0.1
    LITTLE_HEADROOM = 0.749
    """A few more timers use up the three quarters that are open to jobs."""
    NO_HEADROOM = 1.1
    BELOW_RESERVE = None


class Usage:
    """The live keys and values, plus the old values that LevelDB has not compacted yet."""

    def __init__(self, world):
        self._world = world
        self._garbage = 0
        self._had_space_at = 0.0
        self._live = 0

    @property
    def total(self):
        return self._live + self._garbage

    def update(self):
        self._live = sum(len(key) + len(value) for key, value in self._world.values.items())
        if self.total <= QUOTA:
            self._had_space_at = self._world.now

    def fill(self, level):
        """Add old values, or another program's files, until ``level`` is reached."""
        if level is Level.BELOW_RESERVE:
            FACTS["disk_free"] = 0
            return
        headroom = QUOTA // 4 + self._world.journal_sizes[0]
        self._garbage = max(0, QUOTA + int(level.value * headroom) - self._live)

    def compact(self):
        FACTS["disk_free"] = FREE_BYTES
        self._garbage = 0
        self.update()

    def is_reported_full(self):
        nodes = [life.node for life in self._world.lives()]
        return self.total > QUOTA and all("space" in each.context.faults for each in nodes)

    def is_full_since(self, moment):
        return self._had_space_at < moment

    @contextmanager
    def measured(self):
        """Let the nodes see this usage.  The simulated LevelDB counts no keys and no old values."""
        original = Database.approximate_size

        def size(database, start, stop):
            is_usage = (start, stop) == (DATA + CLIENT, DATA + after(CLIENT))
            return self.total if is_usage else original(database, start, stop)

        with (
            patch.object(Database, "approximate_size", size),
            patch.dict(FACTS, disk_free=FREE_BYTES),
            patch.object(disk_space, "CHECK_SECONDS", CHECK_SECONDS),
        ):
            yield
