"""Transactions add and remove items on PostgreSQL, while processes and nodes are killed and paused.

    tox -e long -- items django --transactions 500

In the end, the items that the workers serve must equal the committed rows.  No owner may commit
after a later one.
"""

import subprocess
import time
from contextlib import suppress
from functools import partial

from tests.long.deployment import run_deployed
from tests.long.items.program import POLL_SECONDS
from tests.long.outbox import ITEMS
from tests.long.outbox.faults import cause_faults
from tests.long.runner import Parser, none_of
from tests.support.programs import python
from tests.support.waiting import TimedOut, wait_until

FRAMEWORKS = ("django", "sqlalchemy", "asyncio")
TABLES = """
    CREATE TABLE transactions (is_committed boolean);
    CREATE TABLE accounts (name text PRIMARY KEY, data text);
    CREATE TABLE served (name text, data text, token bigint, pid integer, id serial);
"""
WRONG_ROWS = {
    "rows that are left in the outbox": "SELECT name FROM uring_item_outbox",
    "commits after those of a later owner": """
        SELECT name, token FROM (
            SELECT *, lag(token) OVER (PARTITION BY name ORDER BY id) AS before FROM served
        ) AS ordered WHERE token < before""",
    "tokens that two workers have used": """
        SELECT name, token FROM served GROUP BY 1, 2 HAVING count(DISTINCT pid) > 1""",
}


def command(framework, role):
    return python("-m", "tests.long.items.program", framework, role)


def served_now(postgres):
    """Return the items whose handlers commit during the next few rounds."""
    [last] = postgres.rows("SELECT coalesce(max(id), 0) FROM served")
    time.sleep(3 * POLL_SECONDS)
    return set(postgres.rows(f"SELECT name, data FROM served WHERE id > {last}"))


def checks(framework, site, transactions):
    postgres = site.start_postgres()
    postgres.psql(TABLES)
    count = postgres.count
    subprocess.run(command(framework, "migrate"), check=True, timeout=300)
    workers = [site.start(f"worker-{n}", command(framework, "worker")) for n in range(2)]
    webs = [site.start(f"web-{n}", command(framework, "web")) for n in range(3)]
    programs = webs + workers

    def is_over():
        return any(each.has_exited for each in programs) or count("transactions") >= transactions

    faults = cause_faults(site.nodes, webs, workers, is_over)
    yield none_of("crashed programs", [each.log.name for each in programs if each.has_exited])
    for each in webs:
        each.kill()

    def differences(found):
        return sorted(found ^ set(postgres.rows("SELECT name, data FROM accounts")))

    def has_settled():
        return not count("uring_item_outbox") and not differences(served_now(postgres))

    with suppress(TimedOut):
        wait_until(has_settled, "the items", 120, interval=1)
    stored = {f"{each.name}|{each.data}" for each in site.client.assignments(ITEMS).list()}
    yield f"{count('accounts')} rows are committed", count("accounts") > 0
    yield none_of("stored items that differ from the rows", differences(stored))
    yield none_of("served items that differ from the rows", differences(served_now(postgres)))
    yield from (none_of(text, postgres.rows(query)) for text, query in WRONG_ROWS.items())
    print(f"faults: {dict(faults)}")
    print(
        f"transactions: {count('transactions')}, "
        f"rolled back: {count('transactions WHERE NOT is_committed')}; "
        f"commits of handlers: {count('served')}"
    )


if __name__ == "__main__":
    parser = Parser(__doc__, FRAMEWORKS)
    parser.add_argument("--transactions", type=int, default=2000, help="at least [2000]")
    asked = parser.parse_args()
    run_deployed(asked.scenarios, partial(checks, transactions=asked.transactions))
