"""A worker of the small shop in the screenshots: ``python shop.py ENDPOINTS NAME FOLDER``."""

import asyncio
import json
import random
import socket
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from http.client import HTTPConnection
from itertools import count
from pathlib import Path

import uvicorn
from starlette.applications import Starlette

from uring.client.asyncio import Client as AsyncClient
from uring.client.sync import Assignment, Client, Partition, Run
from uring.integrations.asgi import Router

ORDERS, SHIPPING, REMINDERS = 128, 32, 37
TTL = 120
"""Long enough for a busy machine, and for the time without a quorum."""
RANKS = random.Random(3).sample(range(ORDERS), ORDERS)
"""As usual, a few customers place most orders."""
MAILBOXES = 40
TENANTS = ["tenant/7"] * 5 + ["tenant/12"] * 2 + ["tenant/31", "tenant/58"]
"""The concurrency keys of webhooks.  The first tenant sends more than its limit lets through."""
CARTS = {"web-1": 212, "web-2": 187, "web-3": 240}
"""How many of the router's keys each web worker owns."""
PIECES = 10
"""The size of a vnode that has data.  A piece takes a second to send."""


class Catalogue:
    """A ring's storage.  Its vnodes move immediately until the file ``filled`` exists."""

    def __init__(self, filled: Path) -> None:
        self._filled = filled

    def dump(self, vnode: int) -> Iterator[bytes]:
        for _ in range(PIECES if self._filled.exists() else 0):
            time.sleep(1)
            yield b"articles"

    def load(self, vnode: int, piece: bytes) -> None:
        pass

    def drop(self, vnode: int) -> None:
        pass

    def has_data(self, vnode: int) -> bool:
        return False


def serve_catalogue(client: Client, name: str, folder: Path) -> None:
    storage = Catalogue(folder / "filled")
    ring = client.ring("catalogue")
    with ring.join(storage, worker=name, directory=folder / name, ttl=TTL, parallel=1):
        threading.Event().wait()


async def serve_carts(endpoints: str, name: str) -> None:
    """Run a web worker that keeps some shopping carts in memory."""
    client = AsyncClient(endpoints)
    router = Router(Starlette(), "carts", key="/carts/{key}", client=client, idle=3600, ttl=TTL)
    server = uvicorn.Server(uvicorn.Config(router, port=0, access_log=False))
    serving = asyncio.create_task(server.serve())
    while not server.started:
        await asyncio.sleep(0.1)
    for number in range(CARTS[name]):
        await router.claim(f"{name}-{number}")
    port = server.servers[0].sockets[0].getsockname()[1]
    threading.Thread(target=visit_carts, args=(port,), daemon=True).start()
    await serving


def visit_carts(port: int) -> None:
    """Request the carts of all web workers through this one, forever."""
    while True:
        owner = random.choice(list(CARTS))
        with suppress(OSError), closing(HTTPConnection("127.0.0.1", port)) as connection:
            connection.request("GET", f"/carts/{owner}-{random.randrange(20)}")
            connection.getresponse().read()
        time.sleep(0.3)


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


def deliver(run: Run) -> None:
    run.wait_lost(random.uniform(0.4, 0.8))
    if run.attempt == 1 and random.random() < 0.1:
        raise ConnectionError("hooks.example.com responded with 503 Service Unavailable")


def charge(run: Run) -> None:
    # The traceback includes a library's frames, which the dashboard folds.
    json.loads("<h1>Bad Gateway</h1>")


def poll(mailbox: Assignment) -> None:
    if mailbox.name.startswith("shop-23"):
        raise PermissionError("the mail server rejected the password")
    mailbox.wait_lost()


def send_webhooks(client: Client) -> None:
    """Set webhooks faster than they can be delivered, forever."""
    webhooks = client.timers("webhooks", ttl=TTL)
    webhooks.start(deliver, per_key=1, retries=5)
    for event in count(4100):
        tenant = random.choice(TENANTS)
        data = {"event": "order.paid", "order": event}
        webhooks.set(f"{tenant}/order.paid/{event}", after=0, data=data, concurrency_key=tenant)
        time.sleep(random.uniform(0.05, 0.35))


def cause_trouble(client: Client, name: str) -> None:
    """Run timers that fail or are paused, and items of which one fails."""
    invoices = client.timers("invoices", ttl=TTL, keep=86400)
    data = {"customer": 17, "lines": [{"article": "A-113", "cents": 4900}]}
    invoices.set("customer/17/subscription/2f6c1e0a-77b4-4d0e-9a51/renewal", after=0, data=data)
    invoices.start(charge, retries=5, backoff=(600, 3600))
    newsletters = client.timers("newsletters", ttl=TTL)
    newsletters.pause()
    newsletters.set_many({f"reader/{number}": {"after": 0} for number in range(120)})
    newsletters.start(report)
    mailboxes = client.assignments("mailboxes", 16, worker=name, ttl=TTL)
    for number in range(1, MAILBOXES + 1):
        mailboxes.add(f"shop-{number}@example.com")
    mailboxes.run(poll)


def main(endpoints: str, name: str, folder: str) -> None:
    role, _, number = name.partition("-")
    # The pictures show invented hosts.  Web workers share one, as they forward over loopback.
    socket.gethostname = lambda: "web" if role == "web" else f"app-{number}"
    if role == "web":
        asyncio.run(serve_carts(endpoints, name))
        return
    client = Client(endpoints)
    if role == "catalogue":
        serve_catalogue(client, name, Path(folder))
        return
    if role == "orders":
        client.partitions("orders", ORDERS, worker=name, ttl=TTL, balance="load").run(take_orders)
        return
    if role == "webhooks":
        send_webhooks(client)
        return
    if role == "trouble":
        cause_trouble(client, name)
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
