"""A database that accepts only the jobs of the present owner, and notes those that it rejects."""

import sqlite3
from pathlib import Path

from examples.jobs import RAISE

TABLES = """
CREATE TABLE fence (part INTEGER PRIMARY KEY, token INTEGER NOT NULL);
CREATE TABLE jobs (id INTEGER PRIMARY KEY, part INTEGER, token INTEGER, accepted);
"""
ADD = """
INSERT INTO jobs (part, token, accepted)
SELECT :part, :token, EXISTS (SELECT 1 FROM fence WHERE part = :part AND token = :token)
"""


class Store:
    def __init__(self, directory: Path) -> None:
        path = directory / "jobs.db"
        self._connection = sqlite3.connect(path, timeout=60, isolation_level=None)
        self._connection.execute("PRAGMA synchronous = OFF")

    def create(self) -> None:
        self._connection.execute("PRAGMA journal_mode = WAL")
        self._connection.executescript(TABLES)

    def take_over(self, partition: int, token: int) -> None:
        """Reject the jobs of all former owners from now on."""
        self._connection.execute(RAISE, {"part": partition, "token": token})

    def add(self, partition: int, token: int) -> None:
        self._connection.execute(ADD, {"part": partition, "token": token})

    def late_jobs(self, accepted: bool) -> int:
        """Count the jobs that were done after a newer owner had begun to work.

        Return only those that were accepted, or all that there would be without the fence.
        """
        newest: dict[int, int] = {}
        late = 0
        condition = "accepted" if accepted else "1"
        query = f"SELECT part, token FROM jobs WHERE {condition} ORDER BY id"
        for partition, token in self._connection.execute(query):
            late += token < newest.get(partition, 0)
            newest[partition] = max(token, newest.get(partition, 0))
        return late
