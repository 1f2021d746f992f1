"""Transactions set, replace, cancel and roll back timers on PostgreSQL, under faults.

    tox -e long -- outbox django --transactions 1000

Each name must end in the state of its last commit, and each timer that was left alone must have
one effect.  Then the cluster is down while requests fill the outbox with 10,000 rows.
"""

import subprocess
import time
from contextlib import suppress
from functools import partial

from tests.long.deployment import run_deployed
from tests.long.outbox import BACKLOG, TIMERS
from tests.long.outbox.faults import cause_faults
from tests.long.runner import Parser, none_of
from tests.support.programs import killed, paused, python
from tests.support.waiting import TimedOut, wait_until

FRAMEWORKS = ("django", "sqlalchemy", "asyncio")
DELAY_SECONDS_MAX, BACKLOG_SECONDS_MAX = 0.5, 30
TABLES = """
    CREATE TABLE transactions (is_committed boolean);
    CREATE TABLE changes (name text, kind text, token text PRIMARY KEY, id serial);
    CREATE TABLE effects (token text, due timestamptz);
    CREATE INDEX ON changes (name, kind);
    CREATE INDEX ON effects (token);
    CREATE VIEW history AS SELECT *,
        lead(pg_xact_commit_timestamp(xmin)) OVER (PARTITION BY name ORDER BY id) AS superseded
        FROM changes;
"""
LOST = """
    SELECT token FROM history
    WHERE kind = 'left alone' OR (kind = 'soon' AND superseded IS NULL)
    EXCEPT SELECT token FROM effects"""
WRONG_ROWS = {
    "timers that were left alone and have no effect": LOST,
    "timers with several effects": "SELECT token FROM effects GROUP BY 1 HAVING count(*) > 1",
    "effects of rolled-back timers": "SELECT token FROM effects EXCEPT SELECT token FROM changes",
    "effects of timers that were cancelled or replaced before they were due": """
        SELECT token FROM effects JOIN history USING (token) WHERE superseded < due""",
    "rows that are left in the outbox": "SELECT name FROM uring_outbox",
}


def command(framework, role):
    return python("-m", "tests.long.outbox.program", framework, role)


def check_faults(site, postgres, webs, workers, transactions):
    programs, count = webs + workers, postgres.count

    def is_over():
        return any(each.has_exited for each in programs) or count("transactions") >= transactions

    faults = cause_faults(site.nodes, webs, workers, is_over)
    yield none_of("crashed programs", [each.log.name for each in programs if each.has_exited])
    for each in webs:
        each.kill()
    last = "SELECT name, token FROM history WHERE superseded IS NULL AND kind = 'distant'"
    expected = dict(line.split("|") for line in postgres.rows(last))

    def differences():
        stored = {timer.name: timer.data for timer in site.client.timers(TIMERS).list()}
        return sorted(stored.items() ^ expected.items())

    with suppress(TimedOut):
        wait_until(lambda: not count("uring_outbox") and not differences(), interval=1)
    yield none_of("timers that differ from their last commit", differences())
    yield from (none_of(text, postgres.rows(query)) for text, query in WRONG_ROWS.items())
    print(f"faults: {dict(faults)}")
    alone, rolled_back = "changes WHERE kind = 'left alone'", "transactions WHERE NOT is_committed"
    print(
        f"transactions: {count('transactions')}, rolled back: {count(rolled_back)}; "
        f"committed changes: {count('changes')}, left alone: {count(alone)}; "
        f"effects: {count('effects')}"
    )


def check_outage(site, postgres, framework):
    with paused(*(node.pid for node in site.nodes)):  # which takes longer to notice than a crash
        delay = float(subprocess.check_output(command(framework, "outage"), timeout=300))
    rows = postgres.count("uring_outbox")
    with killed(*site.nodes):
        pass
    began = time.monotonic()
    wait_until(lambda: not postgres.count("uring_outbox"), "the backlog", 300, interval=0.5)
    seconds, timers = time.monotonic() - began, len(site.client.timers(BACKLOG).list())
    yield f"the outage delays a request by {delay:.2f} s", delay <= DELAY_SECONDS_MAX
    yield f"{rows} rows are relayed in {seconds:.1f} s", seconds <= BACKLOG_SECONDS_MAX
    yield f"{timers} timers of the backlog have arrived", timers == 10_000


def checks(framework, site, transactions):
    postgres = site.start_postgres("track_commit_timestamp=on")
    postgres.psql(TABLES)
    subprocess.run(command(framework, "migrate"), check=True, timeout=300)
    workers = [site.start(f"worker-{n}", command(framework, "worker")) for n in range(2)]
    webs = [site.start(f"web-{n}", command(framework, "web")) for n in range(3)]
    yield from check_faults(site, postgres, webs, workers, transactions)
    yield from check_outage(site, postgres, framework)


if __name__ == "__main__":
    parser = Parser(__doc__, FRAMEWORKS)
    parser.add_argument("--transactions", type=int, default=5000, help="at least [5000]")
    asked = parser.parse_args()
    run_deployed(asked.scenarios, partial(checks, transactions=asked.transactions))
