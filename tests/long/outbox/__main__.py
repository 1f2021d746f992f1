"""Transactions set, replace, cancel and roll back timers on PostgreSQL, under faults.

    tox -e outbox -- django --transactions 1000

Each name must end in the state of its last commit, and each timer that was left alone must have
one effect.  Then the cluster is down while requests fill the outbox with 10,000 rows.
"""

import argparse
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from tests.long.outbox import BACKLOG, TIMERS
from tests.long.outbox.faults import cause_faults, killed, paused
from tests.long.shop.processes import environment
from tests.support.nodes import running_nodes
from tests.support.postgres import running_postgres
from tests.support.programs import Program, python
from tests.support.waiting import TimedOut, wait_until
from uring.client.sync import Client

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


class Stage:
    """All servers and the workers, until ``stack`` is closed."""

    def __init__(self, stack, directory, framework):
        self._stack, self._directory, self._framework = stack, directory, framework
        self.postgres = postgres = stack.enter_context(
            running_postgres("track_commit_timestamp=on")
        )
        self.nodes = stack.enter_context(running_nodes(directory, 3))
        addresses = ",".join(node.address for node in self.nodes)
        self.client = stack.enter_context(Client(addresses, timeout=60))
        self._variables = environment(
            directory,
            PGDATABASE=postgres.database,
            PGHOST=postgres.host,
            PGPORT=str(postgres.port),
            PGUSER=postgres.user,
            URING_ENDPOINTS=addresses,
        )
        postgres.psql(TABLES)
        self.run("migrate")
        self.workers = [self.start("worker", number) for number in range(2)]

    def _command(self, role):
        return python("-m", "tests.long.outbox.program", self._framework, role)

    def run(self, role):
        return subprocess.check_output(self._command(role), env=self._variables, timeout=300)

    def start(self, role, number):
        log = self._directory / f"{role}-{number}.log"
        return self._stack.enter_context(Program(self._command(role), log, env=self._variables))

    def count(self, rows):
        return int(self.postgres.psql(f"SELECT count(*) FROM {rows}"))


def check_faults(stage, transactions):
    """Print what has happened, and return the problems."""
    webs = [stage.start("web", number) for number in range(3)]
    programs = webs + stage.workers

    def is_over():
        has_failed = any(each.has_exited for each in programs)
        return has_failed or stage.count("transactions") >= transactions

    faults = cause_faults(stage.nodes, webs, stage.workers, is_over)
    problems = [f"{each.log.name} shows a crash" for each in programs if each.has_exited]
    for each in webs:
        each.kill()
    last = "SELECT name, token FROM history WHERE superseded IS NULL AND kind = 'distant'"
    expected = dict(line.split("|") for line in stage.postgres.psql(last).split())

    def differences():
        stored = {timer.name: timer.data for timer in stage.client.timers(TIMERS).list()}
        return sorted(stored.items() ^ expected.items())

    with suppress(TimedOut):
        wait_until(lambda: not stage.count("uring_outbox") and not differences(), interval=1)
    if found := differences():
        problems.append(f"timers that differ from their last commit: {found}")
    for text, query in WRONG_ROWS.items():
        if rows := stage.postgres.psql(query).split():
            problems.append(f"{text}: {rows}")
    print(f"faults: {dict(faults)}")
    alone, rolled_back = "changes WHERE kind = 'left alone'", "transactions WHERE NOT is_committed"
    print(
        f"transactions: {stage.count('transactions')}, rolled back: {stage.count(rolled_back)}; "
        f"committed changes: {stage.count('changes')}, left alone: {stage.count(alone)}; "
        f"effects: {stage.count('effects')}"
    )
    return problems


def check_outage(stage):
    with paused([node.pid for node in stage.nodes]):  # which takes longer to notice than a crash
        delay = float(stage.run("outage"))
    rows = stage.count("uring_outbox")
    with killed(stage.nodes):
        pass
    began = time.monotonic()
    wait_until(lambda: not stage.count("uring_outbox"), "the backlog", 300, interval=0.5)
    seconds, timers = time.monotonic() - began, len(stage.client.timers(BACKLOG).list())
    print(f"outage: a request was delayed by {delay:.2f} s; {rows} rows took {seconds:.1f} s")
    checks = {
        "the request was too slow": delay <= DELAY_SECONDS_MAX,
        "the relay was too slow": seconds <= BACKLOG_SECONDS_MAX,
        f"{timers} timers of the backlog have arrived": timers == 10_000,
    }
    return [problem for problem, holds in checks.items() if not holds]


def main():
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # which stops all servers
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("framework", nargs="?", choices=FRAMEWORKS, help="[all]")
    parser.add_argument("--transactions", type=int, default=5000, help="at least [5000]")
    options, has_failed = parser.parse_args(), False
    for framework in [options.framework] if options.framework else FRAMEWORKS:
        directory = Path(tempfile.mkdtemp(prefix="uring-outbox-"))
        print(f"{framework}: after a failure, the logs remain in {directory}", flush=True)
        with ExitStack() as stack:
            stage = Stage(stack, directory, framework)
            problems = check_faults(stage, options.transactions) + check_outage(stage)
        print(*problems or ["passed"], sep="\n", flush=True)
        has_failed = has_failed or bool(problems)
        if not problems:
            shutil.rmtree(directory)
    return 1 if has_failed else 0


if __name__ == "__main__":
    sys.exit(main())
