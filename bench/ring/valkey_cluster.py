"""Two primaries of a Valkey cluster, which move slots by Valkey 9's atomic slot migration."""

import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from bench.cluster import ClusterFailed
from bench.ring.redis_cluster import Masters

POLL_SECONDS = 0.005
MOVE_SECONDS_MAX = 300.0


def _time_migration(masters: Masters, slots: int, rows: int) -> float:
    """Return the time until the source has given up the slots and dropped their keys."""
    from redis import Redis

    target = masters.cli(1, "cluster", "myid")
    # A connection that stays open, because starting the CLI for each poll would take CPU time.
    with Redis("127.0.0.1", masters.ports[0]) as source:
        source.ping()
        began = time.monotonic()
        source.execute_command(
            "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, slots - 1, "NODE", target
        )
        while source.dbsize() != rows:
            if time.monotonic() > began + MOVE_SECONDS_MAX:
                state = masters.cli(0, "cluster", "getslotmigrations")
                raise ClusterFailed(f"Valkey's migration has not finished: {state}")
            time.sleep(POLL_SECONDS)
        return time.monotonic() - began


@dataclass(frozen=True)
class Valkey:
    server: str
    """The path of valkey-server."""
    slots: int
    """The number of slots that hold the moving keys."""
    directory: Path
    name = "Valkey"

    def time_move(self, rows: int) -> float:
        """Return how long a second primary needs to take over ``rows`` keys, which are half."""
        place = Path(tempfile.mkdtemp(dir=self.directory.absolute()))
        with Masters(self.name, self.server, place).moving(self.slots, rows) as masters:
            return _time_migration(masters, self.slots, rows)
