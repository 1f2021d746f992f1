"""A database in which a lost commit, a mix of two states and an uncommitted write all show.

Each transaction adds random amounts to random accounts, and their sum to the summary.
"""

import random
import time
from pathlib import Path

from tests.long.databases.libraries import ERRORS, run

ROW_BYTES = 1000
UPDATES = 4


def create(db, size, mode="WAL", commits=0):
    run(db, f"PRAGMA journal_mode = {mode}")
    run(db, "BEGIN")
    run(db, "CREATE TABLE summary (commits, total)")
    run(db, "INSERT INTO summary VALUES (?, 0)", commits)
    run(db, "CREATE TABLE accounts (id INTEGER PRIMARY KEY, amount, padding)")
    run(db, "CREATE INDEX by_amount ON accounts (amount)")
    rows = ((number, ROW_BYTES) for number in range(size // ROW_BYTES))
    db.executemany("INSERT INTO accounts VALUES (?, 0, zeroblob(?))", rows)
    run(db, "COMMIT")


def commit(db, seconds=0):
    """Return the number of commits so far.  The transaction stays open for ``seconds``."""
    added = _begin(db, seconds)
    update = "UPDATE summary SET commits = commits + 1, total = total + ? RETURNING commits"
    commits = run(db, update, added)
    run(db, "COMMIT")
    return commits


def roll_back(db, seconds=0):
    _begin(db, seconds)
    run(db, "ROLLBACK")


def _begin(db, seconds):
    run(db, "BEGIN IMMEDIATE")
    last = run(db, "SELECT max(id) FROM accounts")
    amounts = [random.randint(1, 10**9) for _ in range(UPDATES)]
    # Rows change their size, so that pages are split and freed.
    update = "UPDATE accounts SET amount = amount + ?, padding = randomblob(?) WHERE id = ?"
    for amount in amounts:
        run(db, update, amount, random.randrange(2 * ROW_BYTES), random.randint(0, last))
    time.sleep(seconds)
    return sum(amounts)


def find_fault(connect, path, commits):
    """Return a text, unless the database is intact and has at least that many commits."""
    try:
        with connect(path) as db:
            if (verdict := run(db, "PRAGMA integrity_check(1)")) != "ok":
                return f"it is corrupt: {verdict!r}"
            if not run(db, "SELECT total = (SELECT sum(amount) FROM accounts) FROM summary"):
                return "it has only part of a transaction"
            if (found := run(db, "SELECT commits FROM summary")) < commits:
                return f"it has {found} of {commits} commits"
    except ERRORS as error:
        return f"it is unreadable: {error}"
    return None


def find_fault_in_copy(connect, path, commits):
    """Part the copy from any log or journal first, because the backup stores only the file."""
    return find_fault(connect, Path(path).rename(f"{path}.alone"), commits)
