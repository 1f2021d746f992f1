"""The accounts, in the SQLite database that the variable LEDGER names.

A deposit reads the balance, calls a bank, and stores the new balance.  No transaction of the
database spans that call, so two deposits to one account must not run at the same time.
"""

import os
import sqlite3
import time
from contextlib import closing

PATH = os.environ.get("LEDGER", "ledger.db")
TABLE = """
CREATE TABLE IF NOT EXISTS entries (
    account TEXT, token INTEGER, amount INTEGER, balance INTEGER, PRIMARY KEY (account, token)
)
"""
CLOSING_TIME = os.environ.get("LEDGER_CLOSING_TIME", "0 0 * * *")
DAYS = "CREATE TABLE IF NOT EXISTS days (due TEXT PRIMARY KEY, total INTEGER)"
CLOSE = "INSERT OR IGNORE INTO days SELECT ?, coalesce(sum(amount), 0) FROM entries"
BALANCE = "SELECT balance FROM entries WHERE account = ? ORDER BY token DESC LIMIT 1"
# The lock's token rejects a process that was paused, and continues after another one got the lock.
ADD = """
INSERT INTO entries SELECT :account, :token, :amount, :balance
    WHERE NOT EXISTS (SELECT 1 FROM entries WHERE account = :account AND token >= :token)
"""


class Outdated(Exception):
    """A later holder of the lock has changed the account; nothing was stored."""


def _connect() -> closing[sqlite3.Connection]:
    return closing(sqlite3.connect(PATH, timeout=60, isolation_level=None))


def create() -> None:
    with _connect() as database:
        database.execute(TABLE)
        database.execute(DAYS)


def close_day(due: str) -> None:
    """Store the sum of all accounts.  A repeated run has the same time, and changes nothing."""
    with _connect() as database:
        database.execute(CLOSE, (due,))


def total() -> int:
    with _connect() as database:
        return database.execute("SELECT coalesce(sum(amount), 0) FROM entries").fetchone()[0]


def deposit(account: str, amount: int, token: int) -> int:
    """Add ``amount`` to the account, and return its balance.  The caller must hold its lock."""
    with _connect() as database:
        (balance,) = database.execute(BALANCE, (account,)).fetchone() or (0,)
        time.sleep(0.005)  # stands for the call to the bank
        entry = {"account": account, "token": token, "amount": amount, "balance": balance + amount}
        if not database.execute(ADD, entry).rowcount:
            raise Outdated(f"the account {account} has a newer token than {token}")
    return balance + amount
