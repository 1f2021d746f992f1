"""A worker of the small shop in the screenshots: ``python shop.py ENDPOINTS ROLE NAME``."""

from __future__ import annotations

import random
import sys
import threading

from uring.client.sync import Client, Partition, Run

ORDERS, SHIPPING, REMINDERS = 128, 32, 37
TTL = 120
"""Long enough for a busy machine, and for the time without a quorum."""
RANKS = random.Random(3).sample(range(ORDERS), ORDERS)
"""As usual, a few customers place most orders."""


def take_orders(part: Partition) -> None:
    while not part.wait_lost(1):
        part.add_load(random.uniform(0.9, 1.1) * 120 / (RANKS[part.number] + 4))


def ship(part: Partition) -> None:
    part.wait_lost()


def report(run: Run) -> None:
    run.wait_lost(0.4)


def remind(run: Run) -> None:
    run.wait_lost(random.uniform(0.1, 0.4))
    if run.data["email"].endswith(".invalid"):
        raise ConnectionError(f"no mail server accepts {run.data['email']}")


def main(endpoints: str, role: str, name: str) -> None:
    client = Client(endpoints)
    if role == "orders":
        client.partitions("orders", ORDERS, worker=name, ttl=TTL, balance="load").run(take_orders)
        return
    for schedule in (
        client.schedule("nightly-report", cron="0 3 * * *", zone="Europe/Berlin"),
        client.schedule("update-stock", every=20),
    ):
        threading.Thread(target=schedule.run, args=(report,), daemon=True).start()
    reminders = client.timers("reminders", ttl=TTL, keep=86400)
    for order in range(REMINDERS):
        reminders.set(f"order/{order}", after=1800 + 60 * order, data={"email": "ada@example.com"})
    reminders.start(remind, retries=2)
    client.partitions("shipping", SHIPPING, worker=name, ttl=TTL, grace=3600).run(ship)


if __name__ == "__main__":
    main(*sys.argv[1:])
