"""The application's processes: ``python -m tests.long.recovery.program FRAMEWORK ROLE``.

The tables ``timers`` and ``items`` have a row for each name.  Its token is the data of the timer or
item, or NULL if none should exist.  The roles ``web`` and ``worker`` also run on 0.6.0.
"""

import json
import logging
import os
import random
import re
import sys
import threading
import time
from datetime import UTC, datetime, timedelta
from functools import partial
from importlib import import_module
from pathlib import Path

from tests.long.outbox import TTL_SECONDS
from tests.long.recovery import BILLS, CHAIN, LISTS, RACING_TRANSACTIONS, REPORTS, TIMERS, billing
from tests.support.waiting import wait_until

TIMER_NAMES = 1000
ITEM_NAMES = 60
CHAIN_SECONDS = 0.3
TABLES = f"""
    CREATE TABLE timers (name text PRIMARY KEY, token text, due timestamptz);
    CREATE TABLE items (name text PRIMARY KEY, token text);
    CREATE TABLE chain (step integer);
    CREATE TABLE transactions (id serial);
    INSERT INTO timers SELECT generate_series(0, {TIMER_NAMES - 1});
    INSERT INTO items SELECT generate_series(0, {ITEM_NAMES - 1});
    INSERT INTO chain VALUES (0)
"""

framework = import_module(f"tests.long.recovery.with_{sys.argv[1]}")


def set_timer(transaction, name, seconds=86400):
    token = os.urandom(8).hex()
    due = datetime.now(UTC) + timedelta(seconds=seconds)
    transaction.execute(f"UPDATE timers SET token = '{token}', due = '{due}' WHERE name = '{name}'")
    transaction.change(TIMERS, "set", name, at=due, data=token)


def cancel_timer(transaction, name):
    transaction.execute(f"UPDATE timers SET token = NULL WHERE name = '{name}'")
    transaction.change(TIMERS, "cancel", name)


def add_item(transaction, name):
    token = os.urandom(8).hex()
    transaction.execute(f"UPDATE items SET token = '{token}' WHERE name = '{name}'")
    transaction.change_item("add", name, data=token)


def remove_item(transaction, name):
    transaction.execute(f"UPDATE items SET token = NULL WHERE name = '{name}'")
    transaction.change_item("remove", name)


def finish_timer(run, transaction):
    transaction.execute(
        f"UPDATE timers SET token = NULL WHERE name = '{run.timer}' AND token = '{run.data}'"
    )


def continue_chain(run, transaction):
    """A timer for another step is ignored, so the chain stops if either store goes back."""
    if transaction.execute(f"UPDATE chain SET step = step + 1 WHERE step = {run.data} RETURNING 1"):
        transaction.change(CHAIN, "set", CHAIN, after=CHAIN_SECONDS, data=run.data + 1)


def expected_timers(transaction):
    for name, token, due in transaction.execute("SELECT * FROM timers WHERE token IS NOT NULL"):
        yield name, {"at": due, "data": token}


def expected_items(transaction):
    yield from map(tuple, transaction.execute("SELECT * FROM items WHERE token IS NOT NULL"))


def expected_chain(transaction):
    for (step,) in transaction.execute("SELECT step FROM chain"):
        yield CHAIN, {"after": CHAIN_SECONDS, "data": step}


def migrate():
    framework.migrate()
    with framework.begin() as transaction:
        transaction.execute(TABLES)
        transaction.execute(billing.TABLES)
        transaction.change(CHAIN, "set", CHAIN, after=0, data=0)
        for number in range(0, TIMER_NAMES, 5):
            set_timer(transaction, str(number))
        for number in range(0, ITEM_NAMES, 3):
            add_item(transaction, str(number))


def web(pause=0.03):
    timer_changes = [set_timer, partial(set_timer, seconds=1), cancel_timer]
    while True:
        try:
            with framework.begin() as transaction:
                random.choice(timer_changes)(transaction, str(random.randrange(TIMER_NAMES)))
                if random.random() < 0.1:
                    change = random.choice([add_item, remove_item])
                    change(transaction, str(random.randrange(ITEM_NAMES)))
                transaction.execute("INSERT INTO transactions DEFAULT VALUES")
        except framework.DatabaseError as error:
            print(f"a request has failed: {error!r:.200}")
            framework.reconnect()
            time.sleep(0.5)
        time.sleep(pause)


def print_notices():
    printed = None
    while True:
        notices = getattr(framework.health(), "notices", [])
        alarms = [each for each in notices if each.kind == "divergence"]
        if alarms != printed:
            sys.stdout.write(f"notices: {alarms}\n")  # in one piece, between the log's lines
            printed = alarms
        time.sleep(1)


def commit(change):
    with framework.begin() as transaction:
        change(transaction)


def work_on(set_name):
    """Run the jobs of one of the billing sets, and all that were declared before."""
    timer_set = framework.timers(set_name, ttl=TTL_SECONDS)
    framework.handle(timer_set, billing.charge, retries=1000, backoff=(2, 5), concurrency=4)
    framework.work()


def worker():
    options = {"retries": 100, "backoff": (0.1, 1)}
    framework.handle(framework.timers(TIMERS, ttl=TTL_SECONDS), finish_timer, **options)
    framework.handle(framework.timers(CHAIN, ttl=TTL_SECONDS), continue_chain, **options)
    framework.items().handler(lambda item: item.wait_lost())
    threading.Thread(target=print_notices, daemon=True).start()
    work_on(BILLS)


def reconcile(**options):
    """Print the names in each list of the report, and what the call has cost."""
    began = time.monotonic()
    cpu_before = time.process_time()
    report = framework.reconcile(**options)
    [peak_kib] = re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())
    costs = {
        "seconds": time.monotonic() - began,
        "cpu_seconds": time.process_time() - cpu_before,
        "peak_mb": int(peak_kib) * 1024 / 1e6,
    }
    names = {kind: [name for _, name in getattr(report, kind)] for kind in LISTS}
    print(json.dumps(names | costs))


def expect_billing(set_name):
    framework.expect(framework.timers(set_name), partial(billing.expected, set_name))


def compare():
    expect_billing(BILLS)
    reconcile()


def keep_repairing():
    expect_billing(BILLS)
    while True:
        is_forced = random.random() < 0.5
        reconcile(apply=True, remove=is_forced, force=is_forced)
        with framework.begin() as transaction:
            transaction.execute(billing.SHIFT_DUE_TIMES)


def repair(timers=expected_timers, *, remove=True, force=False):
    expect_billing(BILLS)
    expect_billing(REPORTS)
    framework.expect(framework.timers(TIMERS), timers)
    framework.expect(framework.timers(CHAIN), expected_chain)
    framework.expect(framework.items(), expected_items)
    reconcile(apply=True, remove=remove, force=force)


def slow_repair():
    """Repair, while the first three results of the function become stale before they are used."""
    delays = [RACING_TRANSACTIONS // 3 + 1] * 3

    def stale_timers(transaction):
        def count():
            return transaction.execute("SELECT count(*) FROM transactions")[0][0]

        timers = list(expected_timers(transaction))
        if delays:
            goal = count() + delays.pop()
            wait_until(lambda: count() >= goal, "the transactions", interval=0.2)
        yield from timers

    repair(stale_timers)


if __name__ == "__main__":
    logging.basicConfig(format="%(levelname)s %(asctime)s %(name)s: %(message)s")
    functions = (migrate, web, worker, compare, repair, slow_repair, keep_repairing)
    roles = {
        **{function.__name__: function for function in functions},
        "busy_web": partial(web, pause=0),
        "create_bills": partial(commit, billing.create_bills),
        "change_bills": partial(commit, billing.change_bills),
        "bill_worker": partial(work_on, BILLS),
        "report_worker": partial(work_on, REPORTS),
        "gentle_repair": partial(repair, remove=False),
        "forced_repair": partial(repair, force=True),
    }
    roles[sys.argv[2]]()
