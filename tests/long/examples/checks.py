"""The checks of the ledger after a run."""

import sqlite3
from collections import Counter
from contextlib import closing


def problems_of_ledger(path, confirmed):
    """Return the signs of two holders, and of deposits that were lost or made twice.

    ``confirmed`` has the account and the balance of each response.  Each deposit adds 1, so two
    holders at the same time store the same balance.
    """
    with closing(sqlite3.connect(path)) as database:
        entries = database.execute("SELECT account, balance FROM entries ORDER BY token").fetchall()
    problems, last = [], Counter()
    for account, balance in entries:
        if balance != last[account] + 1:
            problems.append(f"two holders: {account} went from {last[account]} to {balance}")
        last[account] = balance
    if Counter(entries) != Counter(confirmed):
        problems.append(f"{len(entries)} entries differ from the {len(confirmed)} responses")
    return problems
