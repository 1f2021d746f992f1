"""Run the shop on PostgreSQL and Redis, under gunicorn, while processes are killed and paused.

    tox -e long -- shop --requests 200 --due-times 50

No update may be lost, and each due time, reminder and receipt must have one effect.
"""

import os
import re
import subprocess
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException

from contrib.cluster import free_ports
from tests.long.deployment import run_deployed
from tests.long.runner import Parser, none_of
from tests.long.shop import REPORT_SECONDS
from tests.long.shop.faults import Faults
from tests.long.shop.processes import ask, environment, wait_for
from tests.support.programs import python
from tests.support.servers import require_servers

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


class Shop:
    def __init__(self, site):
        (self.port,), self.postgres = free_ports(1), site.start_postgres()
        self.programs = {"redis": site.start_redis()}
        site.client.put("shop/remind_after", "1")
        settings = f"{__package__}.settings"
        os.environ.update(environment(site.directory), DJANGO_SETTINGS_MODULE=settings)
        subprocess.run(python("-m", "django", "migrate", "-v0"), check=True)

        def start(name, words):
            command = python("-m", *words.split())
            return self.programs.setdefault(name, site.start(name, command, start_new_session=True))

        self.workers = [start(f"worker-{n}", "django uring_worker") for n in range(3)]
        web = f"gunicorn --preload --workers 2 --threads 8 --bind 127.0.0.1:{self.port} shop.wsgi"
        self.web = start("web", web)
        start("beat", "celery -A shop beat -S uring")
        self.celery = start("celery", "celery -A shop worker -c1 -linfo")
        wait_for("the web server", lambda: ask(self.port, "GET", "/customers/nobody"))
        wait_for("the first report", self.count_reports)

    def count_reports(self):
        return self.postgres.count("shop_report")

    def orders_with(self, subject):
        rows = self.postgres.rows(f"SELECT order_id FROM shop_letter WHERE subject = '{subject}'")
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


def checks(site, requests, due_times):
    shop = Shop(site)
    faults, failures = Faults(site, shop.web, shop.workers), []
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

    codes = {name: each.stop() for name, each in reversed(shop.programs.items())}
    yield none_of("exit codes other than 0", [each for each in codes.items() if each[1]])
    yield from (none_of(text, shop.postgres.rows(query)) for text, query in WRONG_ROWS.items())
    yield "each request has its own order", len(set(orders)) == requests
    output = "".join(each.output for each in shop.programs.values())
    yield "no pool of connections was exhausted", "PoolTimeout" not in output
    print(f"faults: {dict(faults.counts)}")
    print(f"orders: {len(orders)}; failed requests, which were repeated: {dict(Counter(failures))}")
    skipped = output.count("already committed")
    print(f"due times: {shop.count_reports()}; attempts that found their run committed: {skipped}")


if __name__ == "__main__":
    parser = Parser(__doc__)
    parser.add_argument("--requests", type=int, default=1000, help="orders to place [1000]")
    parser.add_argument("--due-times", type=int, default=200, help="of the report, at least [200]")
    asked = parser.parse_args()
    require_servers("postgresql", "redis-server")
    run_deployed(["shop"], lambda _, site: checks(site, asked.requests, asked.due_times))
