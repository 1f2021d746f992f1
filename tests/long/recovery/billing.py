"""The part of the application whose handler trusts its timer, and does not check its row again.

Each open row of ``bills`` expects a timer, and each run adds a row to ``payments``.  A name begins
with the kind of its timer, as in "snoozed/changed".  Recurring timers are in the set of reports.
"""

import os
from datetime import UTC, datetime, timedelta

from tests.long.recovery import BILLS, REPORTS, TROUBLES
from uring import __version__
from uring.client import GiveUp, Snooze

KINDS = ("waiting", "recurring", *TROUBLES)
PAGE_ROWS = 2000
TABLES = f"""
    CREATE TABLE bills (
        name text PRIMARY KEY, token text, due timestamptz,
        is_open boolean DEFAULT true, is_shifted boolean DEFAULT false
    );
    CREATE TABLE payments (name text, token text, due timestamptz, release text);
    CREATE TABLE outages AS SELECT unnest(ARRAY{list(TROUBLES)}) AS kind
"""
SHIFT_DUE_TIMES = """
    UPDATE bills SET is_shifted = NOT is_shifted,
        due = due + interval '10 seconds' * CASE WHEN is_shifted THEN 1 ELSE -1 END
    WHERE is_open AND starts_with(name, 'due/')
"""
"""Moves the rows ten seconds away from their timers: earlier, and the next time back again."""


def kind_of(name):
    return name.partition("/")[0]


def set_of(name):
    return REPORTS if kind_of(name) == "recurring" else BILLS


def arguments(name, token, due):
    when = {"every": 1, "missed": "all"} if set_of(name) == REPORTS else {"at": due}
    return {"data": token, **when}


def set_bill(transaction, name):
    token = os.urandom(8).hex()
    due = datetime.now(UTC) + timedelta(days=1 if kind_of(name) == "waiting" else 0)
    transaction.execute(f"DELETE FROM bills WHERE name = '{name}'")
    transaction.execute(f"INSERT INTO bills VALUES ('{name}', '{token}', '{due}')")
    transaction.change(set_of(name), "set", name, **arguments(name, token, due))


def create_bills(transaction):
    for kind in KINDS:
        for fate in ("kept", "changed", "cancelled"):
            set_bill(transaction, f"{kind}/{fate}")


def change_bills(transaction):
    """Make the changes that one of the stores will lose."""
    for kind in KINDS:
        set_bill(transaction, f"{kind}/changed")
        set_bill(transaction, f"{kind}/added")
        name = f"{kind}/cancelled"
        transaction.execute(f"DELETE FROM bills WHERE name = '{name}'")
        transaction.change(set_of(name), "cancel", name)


def charge(run, transaction):
    kind = kind_of(run.timer)
    if kind in TROUBLES and transaction.execute(f"SELECT 1 FROM outages WHERE kind = '{kind}'"):
        raise {"retrying": OSError("no bank"), "snoozed": Snooze(4), "given-up": GiveUp()}[kind]
    transaction.execute(
        f"INSERT INTO payments VALUES ('{run.timer}', '{run.data}', '{run.due}', '{__version__}')"
    )
    if kind != "recurring":
        transaction.execute(f"UPDATE bills SET is_open = false WHERE name = '{run.timer}'")


def expected(set_name, transaction):
    name = ""
    while rows := transaction.execute(
        f"SELECT name, token, due FROM bills WHERE is_open AND name > '{name}' "
        f"ORDER BY name LIMIT {PAGE_ROWS}"
    ):
        for name, token, due in rows:
            if set_of(name) == set_name:
                yield name, arguments(name, token, due)
