"""Run the example on PostgreSQL, under ``uvicorn --workers 3``, while its workers are killed.

    tox -e long -- trials --tenants 100

Each trial must expire once, unless its tenant has subscribed, and each tenant must get one report.
"""

import os
import random
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import partial
from http.client import HTTPException
from pathlib import Path

from contrib.cluster import free_ports
from tests.long.deployment import run_deployed
from tests.long.runner import Parser, none_of
from tests.long.trials.service import TRIALS, ask, environment
from tests.support.programs import children, python
from tests.support.waiting import wait_until

TRIAL_SECONDS = 10
KILLS = 5
WRONG_ROWS = {
    "duplicate messages": "SELECT tenant FROM messages GROUP BY tenant, text HAVING count(*) > 1",
    "expired without a message": """
        SELECT name FROM tenants WHERE state = 'expired'
        EXCEPT SELECT tenant FROM messages WHERE text LIKE '%expired'""",
    "in the wrong state": """
        SELECT name FROM tenants WHERE (state = 'subscribed') <> (name LIKE 'paying%')""",
}


def sign_up(port, report_seconds, number):
    def until_done(path, make_body=dict):
        def is_done():
            return ask(port, "POST", path, **make_body())[0] in (200, 201, 409)

        wait_until(is_done, path, ignoring=(OSError, HTTPException), interval=0.2)

    def form():
        due = datetime.now(UTC) + timedelta(seconds=report_seconds)
        return {"name": name, "report_at": f"{due:%H:%M:%S}", "zone": "UTC"}

    name = f"{'paying' if number % 2 else 'trying'}-{number}"
    until_done("/tenants", form)
    if number % 2:
        until_done(f"/tenants/{name}/subscription")


def workers_of(web):
    found = children(web.pid)
    return [pid for pid in found if b"spawn_main" in Path(f"/proc/{pid}/cmdline").read_bytes()]


def checks(site, tenants, report_seconds):
    (port,), postgres = free_ports(1), site.start_postgres()
    site.client.put("trials/seconds", str(TRIAL_SECONDS))
    url = postgres.url.replace("postgresql", "postgresql+psycopg")
    os.environ.update(environment(site.directory), DATABASE_URL=url)
    subprocess.run(python("-m", "trials.database"), check=True, cwd=TRIALS)
    command = python("-m", "uvicorn", "trials.app:app", "--workers=3", f"--port={port}")
    web = site.start("web", command, start_new_session=True, cwd=TRIALS)

    def has(count, rows):
        return postgres.count(rows) >= count

    with ThreadPoolExecutor(4) as callers:
        signing_up = callers.map(partial(sign_up, port, report_seconds), range(tenants))
        for kill in range(KILLS):
            wait_until(partial(has, tenants * (kill + 1) // (KILLS + 1), "tenants"), interval=0.1)
            victims = wait_until(partial(workers_of, web), ignoring=OSError)
            os.kill(random.choice(victims), signal.SIGKILL)
        list(signing_up)
    wait_until(lambda: not has(1, "tenants WHERE state = 'trial'"), "the expiries", interval=1)
    wait_until(lambda: has(tenants, "messages WHERE text LIKE '%report%'"), "reports", interval=1)
    web.stop()
    yield from (none_of(text, postgres.rows(query)) for text, query in WRONG_ROWS.items())


if __name__ == "__main__":
    parser = Parser(__doc__)
    parser.add_argument("--tenants", type=int, default=500, help="that sign up [500]")
    parser.add_argument(
        "--report-seconds",
        type=int,
        default=15,
        help="from a sign-up to its daily report.  It must exceed a worker's startup time, or a "
        "request that waits for a new worker schedules its report for tomorrow [15]",
    )
    asked = parser.parse_args()
    run_deployed(["trials"], lambda _, site: checks(site, asked.tenants, asked.report_seconds))
