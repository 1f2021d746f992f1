"""Run the shop on PostgreSQL and Redis, under gunicorn, while processes are killed and paused.

    tox -e shop -- --requests 200 --due-times 50

No update may be lost, and each due time, reminder and receipt must have one effect.
"""

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from http.client import HTTPException
from pathlib import Path

from contrib.cluster import free_ports
from tests.long.shop import REPORT_SECONDS
from tests.long.shop.faults import Faults
from tests.long.shop.processes import ask, environment, program, wait_for
from tests.support.nodes import running_nodes
from tests.support.postgres import running_postgres
from tests.support.programs import python
from uring.client.sync import Client

CUSTOMERS, CALLERS, PAID = 3, 16, 10
WRONG_ROWS = {
    "customers with a lost update": """
        SELECT name FROM shop_customer c WHERE owed_cents <> (
            SELECT coalesce(sum(cents), 0) FROM shop_order
            WHERE customer_id = c.id AND state = 'open'
        )""",
    "customers that exist twice": "SELECT name FROM shop_customer GROUP BY 1 HAVING count(*) > 1",
    "letters that were written twice": """
        SELECT order_id FROM shop_letter GROUP BY order_id, subject HAVING count(*) > 1""",
    "due times with a gap before them, or with two effects": f"""
        SELECT until
        FROM (SELECT *, until - lag(until) OVER (ORDER BY until) gap FROM shop_report) r
        WHERE gap <> interval '{REPORT_SECONDS} seconds'""",
}


def install_servers():
    """Install what is missing, where apt-get can."""
    has_postgres = shutil.which("initdb") or any(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    found = {"postgresql": has_postgres, "redis-server": shutil.which("redis-server")}
    missing = [package for package, is_there in found.items() if not is_there]
    if missing and not (shutil.which("apt-get") and os.geteuid() == 0):
        sys.exit(f"Install {' and '.join(missing)}, or run this as root on Debian or Ubuntu.")
    if missing:
        variables = os.environ | {"DEBIAN_FRONTEND": "noninteractive"}
        for command in (["update"], ["install", "--yes", "--no-install-recommends", *missing]):
            subprocess.run(["apt-get", "-qq", *command], env=variables, check=True)


class Shop:
    """All servers and processes, until ``stack`` is closed."""

    def __init__(self, stack, directory):
        self.port, redis_port = free_ports(2)
        self.postgres = stack.enter_context(running_postgres())
        self.nodes = stack.enter_context(running_nodes(directory, 3))
        nodes = ",".join(node.address for node in self.nodes)
        self.client = stack.enter_context(Client(nodes, timeout=60))
        self.client.put("shop/remind_after", "1")
        variables = environment(
            directory,
            CELERY_BROKER_URL=f"redis://127.0.0.1:{redis_port}",
            DJANGO_SETTINGS_MODULE="tests.long.shop.settings",
            PGDATABASE=self.postgres.database,
            PGHOST=self.postgres.host,
            PGPORT=str(self.postgres.port),
            PGUSER=self.postgres.user,
            URING_ENDPOINTS=nodes,
        )
        subprocess.run(python("-m", "django", "migrate", "-v0"), env=variables, check=True)
        self.programs = {}

        def start(name, command):
            started = program(command, variables, directory / f"{name}.log")
            return self.programs.setdefault(name, stack.enter_context(started))

        def module(words):
            return python("-m", *words.split())

        start("redis", f"redis-server --bind 127.0.0.1 --port {redis_port}".split())
        self.workers = [start(f"worker-{n}", module("django uring_worker")) for n in range(3)]
        web = f"gunicorn --preload --workers 2 --threads 8 --bind 127.0.0.1:{self.port} shop.wsgi"
        self.web = start("web", module(web))
        start("beat", module("celery -A shop beat -S uring"))
        self.celery = start("celery", module("celery -A shop worker -c1 -linfo"))
        wait_for("the web server", lambda: ask(self.port, "GET", "/customers/nobody"))
        wait_for("the first report", self.count_reports)

    def rows(self, query):
        return self.postgres.run("psql", "-XAtc", query, self.postgres.url).split("\n")[:-1]

    def count_reports(self):
        return int(self.rows("SELECT count(*) FROM shop_report")[0])

    def orders_with(self, subject):
        rows = self.rows(f"SELECT order_id FROM shop_letter WHERE subject = '{subject}'")
        return set(map(int, rows))


def place_orders(shop, count, seconds, failures):
    """Spread the orders over ``seconds``, repeat those that fail, and return their IDs."""
    began = time.monotonic()

    def post(name):
        try:
            status, answer = ask(shop.port, "POST", f"/customers/{name}/orders", "cents=1")
        except (OSError, HTTPException) as error:
            status = type(error).__name__
        if status != 201:
            failures.append(status)
        return status == 201 and answer["order"]

    def place(number):
        # All callers begin together, so that they compete for the locks.
        start = began + seconds * (number - number % CALLERS) / count
        time.sleep(max(0, start - time.monotonic()))
        return wait_for("an order", lambda: post(f"customer-{number % CUSTOMERS}"))

    with ThreadPoolExecutor(CALLERS) as callers:
        return list(callers.map(place, range(count)))


def check(shop, requests, due_times):
    """Print what has happened, and return the problems."""
    faults, failures = Faults(shop.nodes, shop.client, shop.web, shop.workers), []
    with ThreadPoolExecutor(1) as load:
        placing = load.submit(place_orders, shop, requests, due_times * REPORT_SECONDS, failures)
        faults.run(placing.done)
    orders = placing.result()
    wait_for("the reminders", lambda: shop.orders_with("Reminder") >= set(orders))
    wait_for("the reports", lambda: shop.count_reports() >= due_times)
    for order in orders[:PAID]:
        wait_for(
            "a payment", lambda o=order: ask(shop.port, "POST", f"/orders/{o}/payment")[0] < 500
        )
    wait_for("the receipts", lambda: shop.orders_with("Receipt") == set(orders[:PAID]))
    wait_for("Celery's beat", lambda: re.search(r"cancel_unpaid\S* succeeded", shop.celery.output))

    problems = [
        f"{name} has ended with {code}"
        for name, each in reversed(shop.programs.items())
        if (code := each.stop())
    ]
    problems += [
        f"{text}: {rows}" for text, query in WRONG_ROWS.items() if (rows := shop.rows(query))
    ]
    if len(set(orders)) != requests:
        problems.append("two requests have got the same order")
    output = "".join(each.output for each in shop.programs.values())
    if "PoolTimeout" in output:
        problems.append("a pool of connections was exhausted")
    print(f"faults: {dict(faults.counts)}")
    print(f"orders: {len(orders)}; failed requests, which were repeated: {dict(Counter(failures))}")
    skipped = output.count("committed already")
    print(f"due times: {shop.count_reports()}; attempts that found their run committed: {skipped}")
    return problems


def main():
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # which stops all servers
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--requests", type=int, default=1000, help="orders to place [1000]")
    parser.add_argument("--due-times", type=int, default=200, help="of the report, at least [200]")
    options = parser.parse_args()
    install_servers()
    directory = Path(tempfile.mkdtemp(prefix="uring-shop-"))
    print(f"After a failure, the logs remain in {directory}", flush=True)
    with ExitStack() as stack:
        problems = check(Shop(stack, directory), options.requests, options.due_times)
    print(*problems or ["passed"], sep="\n")
    if not problems:
        shutil.rmtree(directory)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
