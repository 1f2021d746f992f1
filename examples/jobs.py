"""Workers that share the jobs of a database table, in asyncio.

    python examples/jobs.py jobs.db 127.0.0.1:8081 127.0.0.1:8082 127.0.0.1:8083

Start several, and kill some of them: each job is done once.  Here, a job adds an amount to an
account.  If there are no jobs yet, the first worker creates a thousand.

Each worker owns some partitions of the jobs.  The table ``fence`` has the newest token of each
partition.  It rejects a worker that was paused, and continues after another one has replaced it.
docs/guides/locks.md#fencing-tokens has the same statements for PostgreSQL.
"""

import asyncio
import os
import sqlite3
import sys
from contextlib import closing

from uring.client import LockLost, Partition
from uring.client.asyncio import Client

TABLES = """
BEGIN IMMEDIATE;
CREATE TABLE IF NOT EXISTS fence (part INTEGER PRIMARY KEY, token INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS accounts (name TEXT PRIMARY KEY, balance INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS jobs (id INTEGER PRIMARY KEY, account TEXT, amount INTEGER, worker TEXT);
INSERT OR IGNORE INTO accounts VALUES ('savings', 0);
WITH RECURSIVE number(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM number WHERE id < 1000)
    INSERT OR IGNORE INTO jobs SELECT id, 'savings', id, NULL FROM number;
COMMIT;
"""
RAISE = """
INSERT INTO fence VALUES (:part, :token) ON CONFLICT (part)
    DO UPDATE SET token = excluded.token WHERE fence.token <= excluded.token
"""
STILL_MINE = "SELECT 1 FROM fence WHERE part = :part AND token = :token"
NEXT = """
SELECT id, account, amount FROM jobs
    WHERE worker IS NULL AND id % :count = :part ORDER BY id LIMIT 1
"""


async def work(database: sqlite3.Connection, part: Partition) -> None:
    """Do the jobs of one partition, until another worker gets it."""
    values = {"part": part.number, "token": part.token, "count": part.count}
    database.execute(RAISE, values)  # before the first job is read
    while True:
        job = database.execute(NEXT, values).fetchone()
        if job is None:
            await asyncio.sleep(0.1)
            continue
        await asyncio.sleep(0.01)  # stands for the work of the job, such as a request
        finish(database, job, values)


def finish(database: sqlite3.Connection, job: tuple[int, str, int], values: dict[str, int]) -> None:
    """Store the result of a job.  Raises LockLost if another worker has the partition."""
    number, account, amount = job
    with database:
        database.execute("BEGIN IMMEDIATE")
        if database.execute(STILL_MINE, values).fetchone() is None:
            raise LockLost(f"job {number} belongs to another worker")
        database.execute(
            "UPDATE accounts SET balance = balance + ? WHERE name = ?", (amount, account)
        )
        database.execute("UPDATE jobs SET worker = ? WHERE id = ?", (str(os.getpid()), number))


async def main(path: str, *endpoints: str) -> None:
    """Work until SIGTERM."""
    with closing(sqlite3.connect(path, timeout=60, isolation_level=None)) as database:
        database.executescript(TABLES)
        async with Client(*endpoints) as client:
            partitions = client.partitions("jobs", count=16, ttl=5)
            await partitions.run(lambda part: work(database, part), stop_within=20)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
