"""Run the example on PostgreSQL, under ``uvicorn --workers 3``, while its workers are killed.

    tox -e trials -- --tenants 100

Each trial must expire once, unless its tenant has subscribed, and each tenant must get one report.
"""

import argparse
import os
import random
import signal
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from functools import partial
from http.client import HTTPException
from pathlib import Path

from contrib.cluster import free_ports
from tests.long.trials.service import TRIALS, ask, environment
from tests.support.nodes import running_nodes
from tests.support.postgres import running_postgres
from tests.support.programs import Program, python
from tests.support.waiting import wait_until
from uring.client.sync import Client

TRIAL_SECONDS, REPORT_SECONDS, KILLS = 10, 15, 5
WRONG_ROWS = {
    "duplicate messages": "SELECT tenant FROM messages GROUP BY tenant, text HAVING count(*) > 1",
    "expired without a message": """
        SELECT name FROM tenants WHERE state = 'expired'
        EXCEPT SELECT tenant FROM messages WHERE text LIKE '%expired'""",
    "in the wrong state": """
        SELECT name FROM tenants WHERE (state = 'subscribed') <> (name LIKE 'paying%')""",
}


def sign_up(port, number):
    def until_done(path, make_body=dict):
        def is_done():
            return ask(port, "POST", path, **make_body())[0] in (200, 201, 409)

        wait_until(is_done, path, ignoring=(OSError, HTTPException), interval=0.2)

    def form():
        due = datetime.now(UTC) + timedelta(seconds=REPORT_SECONDS)
        return {"name": name, "report_at": f"{due:%H:%M:%S}", "zone": "UTC"}

    name = f"{'paying' if number % 2 else 'trying'}-{number}"
    until_done("/tenants", form)
    if number % 2:
        until_done(f"/tenants/{name}/subscription")


def workers_of(web):
    children = Path(f"/proc/{web.process.pid}/task/{web.process.pid}/children").read_text().split()
    return [int(it) for it in children if b"spawn_main" in Path(f"/proc/{it}/cmdline").read_bytes()]


def check(stack, directory, tenants):
    (port,), postgres = free_ports(1), stack.enter_context(running_postgres())
    nodes = ",".join(node.address for node in stack.enter_context(running_nodes(directory, 3)))
    stack.enter_context(Client(nodes, timeout=60)).put("trials/seconds", str(TRIAL_SECONDS))
    url = postgres.url.replace("postgresql", "postgresql+psycopg")
    options = {
        "env": environment(directory, DATABASE_URL=url, URING_ENDPOINTS=nodes),
        "cwd": TRIALS,
    }
    subprocess.run(python("-m", "trials.database"), check=True, **options)
    command = python("-m", "uvicorn", "trials.app:app", "--workers=3", f"--port={port}")
    web = stack.enter_context(
        Program(command, directory / "log", start_new_session=True, **options)
    )

    def has(count, rows):
        return int(postgres.psql(f"SELECT count(*) FROM {rows}")) >= count

    with ThreadPoolExecutor(4) as callers:
        signing_up = callers.map(partial(sign_up, port), range(tenants))
        for kill in range(KILLS):
            wait_until(partial(has, tenants * (kill + 1) // (KILLS + 1), "tenants"), interval=0.1)
            victims = wait_until(partial(workers_of, web), ignoring=OSError)
            os.kill(random.choice(victims), signal.SIGKILL)
        list(signing_up)
    wait_until(lambda: not has(1, "tenants WHERE state = 'trial'"), "the expiries", interval=1)
    wait_until(lambda: has(tenants, "messages WHERE text LIKE '%report%'"), "reports", interval=1)
    web.stop()
    return [f"{text}: {rows}" for text, sql in WRONG_ROWS.items() if (rows := postgres.psql(sql))]


def main():
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # which stops all servers
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--tenants", type=int, default=500, help="that sign up [500]")
    tenants = parser.parse_args().tenants
    with tempfile.TemporaryDirectory(prefix="uring-trials-") as directory, ExitStack() as stack:
        problems = check(stack, Path(directory), tenants)
    print(*problems or [f"passed: {tenants} tenants, {KILLS} kills"], sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
