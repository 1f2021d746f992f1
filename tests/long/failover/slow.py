"""Slow is not dead: on a slow link and under full load, no client leaves its node."""

import asyncio
import json
import logging
import multiprocessing
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial

from tests.long.failover.cluster import KINDS, in_reactor
from tests.long.failover.links import Link
from uring.client.asyncio import Client

RATE, ROUND_TRIP = 125_000, 0.08
LARGE = "x" * 600_000
"""It takes five seconds on the slow link."""
TTL = 2.0
TASKS = 64


def slow_link(cluster, report, asked):
    print(f"\n{cluster.size} nodes, 1 Mbit/s and a round trip of {ROUND_TRIP * 1000:g} ms")
    cluster.roles()
    users = {}
    for kind in KINDS:
        link = partial(Link, has_websockets=kind != "REST", rate=RATE, delay=ROUND_TRIP / 2)
        links = [in_reactor(link, server.port) for server in cluster.servers]
        users[kind] = cluster.user(kind, [each.endpoint for each in links])
    locks = {kind: user.hold(kind, TTL) for kind, user in users.items()}
    moves = {kind: user.moves for kind, user in users.items()}

    def transfer(user):
        user.client.put(f"large/{user.kind}", LARGE)
        user.client.get(f"large/{user.kind}")

    began = time.monotonic()
    transfers = {kind: cluster.timed(partial(transfer, user)) for kind, user in users.items()}
    times = {kind: each.result() - began for kind, each in transfers.items()}
    report.row("600 kB up and down", times, 2.4 * len(LARGE) / RATE)
    _report_stability(report, users, locks, moves)


def full_load(cluster, report, asked):
    """One process for each node writes, reads and takes locks as fast as it can."""
    print(f"\n{cluster.size} nodes, full load without faults for {asked.minutes:g} minutes")
    cluster.roles()
    addresses = [server.address for server in cluster.servers]
    users = {kind: cluster.user(kind, cluster.endpoints([], kind)) for kind in KINDS}
    locks = {kind: user.hold(kind, 10) for kind, user in users.items()}
    moves = {kind: user.moves for kind, user in users.items()}
    for user in users.values():
        user.watch("quiet/")
    orders = [addresses[first:] + addresses[:first] for first in range(cluster.size)]
    pool = ProcessPoolExecutor(cluster.size, multiprocessing.get_context("spawn"))
    with pool, _printing_node_log(cluster), _printing_client_log():
        results = list(pool.map(partial(_load, 60 * asked.minutes), orders))
    print(f"  {sum(calls for calls, _ in results) / (60 * asked.minutes):.0f} calls a second")
    report.row("moves of the load", {"asyncio": sum(moves for _, moves in results)}, 0)
    _report_stability(report, users, locks, moves)


@contextmanager
def _printing_node_log(cluster):
    """Afterwards, print what the nodes have logged meanwhile, such as stalls and elections."""
    before = [len(server.output()) for server in cluster.servers]
    yield
    for server, start in zip(cluster.servers, before, strict=True):
        for line in server.output()[start:].splitlines():
            with suppress(ValueError):
                event = json.loads(line)
                line = f"{event['time']} {event['message']}"
            print(f"  node {server.node_id} at {server.address}: {line}")


@contextmanager
def _printing_client_log():
    """Print when and why the clients of this process leave a node, each reason once."""
    reasons = set()

    def is_new(record):
        count = len(reasons)
        reasons.add(record.getMessage())
        return len(reasons) > count

    handler, logger = logging.StreamHandler(sys.stdout), logging.getLogger("uring.client")
    handler.setFormatter(logging.Formatter("  client %(process)d: %(asctime)s %(message)s"))
    handler.addFilter(is_new)
    logger.addHandler(handler)
    logger.setLevel(logging.DEBUG)
    try:
        yield
    finally:
        logger.setLevel(logging.NOTSET)
        logger.removeHandler(handler)


def _report_stability(report, users, locks, moves):
    report.row("moves", {kind: user.moves - moves[kind] for kind, user in users.items()}, 0)
    report.row("lost leases", {kind: not it.is_held for kind, it in locks.items()}, 0)


def _load(seconds, endpoints):
    """Return the number of calls, and how often the client has moved."""

    async def work(client, key, deadline):
        calls = 0
        while time.monotonic() < deadline:
            async with client.lock(f"{key}-lock", witness=False):
                for size in (10, 10, 10, 4096):
                    await client.put(key, "x" * size)
                    await client.get(key)
            calls += 10
        return calls

    async def run():
        async with Client(*endpoints) as client:
            await client.get("a")
            transport, deadline = client._context.transport, time.monotonic() + seconds
            before = transport.moves
            tasks = [work(client, f"{endpoints[0]}-{each}", deadline) for each in range(TASKS)]
            return sum(await asyncio.gather(*tasks)), transport.moves - before

    with _printing_client_log():
        return asyncio.run(run())
