"""What many workers, and a worker that does not read, cost a single node."""

import subprocess
from itertools import batched

import psutil
from attrs import evolve

from contrib import Cluster
from tests.long.partitions.journal import now
from tests.long.partitions.worker import Options
from tests.long.work.journals import SetJournals
from tests.long.work.rest import Rest
from tests.support.nodes import running_cluster
from tests.support.programs import environment, paused, python
from tests.support.waiting import until
from uring.client import Client, put_op
from uring.core.recipes.assignments import AssignmentKeys
from uring.core.recipes.items import encode_item

WORKERS, PARTITIONS = 200, 16_384
OPTIONS = Options([], "", PARTITIONS, 30.0, argument="jobs", program=f"{__package__}.worker")
IDLE_SECONDS, PATIENCE_SECONDS = 10, 300
UNREAD_OPTIONS = evolve(OPTIONS, count=256, ttl=600.0, argument="assignments:bots")
"""The lease outlasts the run, although the paused worker does not renew it."""
ITEMS, ITEM_BYTES = 50_000, 1000
EXTRA_MB_MAX = 25
"""Half of the items' size."""


def _megabytes(process):
    return process.memory_info().rss / 1e6


def _cpu(process):
    return sum(process.cpu_times()[:2])


async def many_workers(workers, asked):
    workers.options = evolve(workers.options, ttl=asked.ttl or OPTIONS.ttl)
    workers.cluster = Cluster.on_free_ports(1, workers.directory, reactor=workers.reactor)
    journals = workers.journals = SetJournals(workers.directory, "jobs")
    await workers.begin([])
    node = psutil.Process(workers.cluster.servers[0].pid())
    figures = [f"an empty node: {_megabytes(node):.0f} MB"]

    async def measure(what, change):
        began, cpu = now(), _cpu(node)
        await change
        await until(workers.is_settled, "an even distribution", PATIENCE_SECONDS, interval=0.5)
        starts = [it.begin for each in journals.tenures.values() for it in each.values()]
        starts = [each - began for each in starts if each > began]
        figures.append(
            f"{what}: {len(starts)} starts within {max(starts, default=0):.2f} s; "
            f"the node took {_cpu(node) - cpu:.1f} CPU s, and has {_megabytes(node):.0f} MB"
        )

    async def start_all():
        await workers.start("many", kind="javascript", members=WORKERS - 1)
        await workers.start("first", kind="javascript")

    await measure(f"{WORKERS} workers join", start_all())
    await measure(f"{IDLE_SECONDS} s without a change", workers.sleep(IDLE_SECONDS))
    await measure("one leaves", workers.stop("first"))
    await measure("one joins", workers.start("second", kind="javascript"))
    return figures, journals.violations()


async def _add_items(address):
    keys, record = AssignmentKeys("bots"), encode_item("x" * ITEM_BYTES)
    async with Client(address, timeout=60) as client:
        for names in batched(range(ITEMS), 100, strict=False):
            await client.txn(then=[put_op(keys.item(str(name)), record) for name in names])


async def unread(workers, asked):
    """Compare the node with one that gets the same items, but has no worker."""
    async with running_cluster(workers.directory / "alone", 1) as cluster:
        await _add_items(cluster.servers[0].address)
        alone = _megabytes(psutil.Process(cluster.servers[0].pid()))
    workers.cluster = Cluster.on_free_ports(1, workers.directory, reactor=workers.reactor)
    SetJournals(workers.directory, UNREAD_OPTIONS.argument)
    await workers.begin([])
    (address,), node = workers.endpoints, psutil.Process(workers.cluster.servers[0].pid())
    rest = Rest(workers.reactor, [address])
    await workers.start("deaf", kind="javascript")

    async def is_served():
        return any(not each["unserved"] for each in await rest.ok("GET", "/partitions"))

    async def is_idle():
        return (await rest.ok("GET", "/partitions"))[0]["idle"]

    await until(is_served, "an owner for all partitions")
    await workers.sleep(1)  # the node subscribes to their items
    with paused(workers.pids["deaf"]):
        began = now()
        await _add_items(address)
        added, beside = now(), _megabytes(node)
        await until(is_idle, "the report of an idle worker", interval=0.5)
        figures = [
            f"{ITEMS} items of {ITEM_BYTES} bytes in {added - began:.0f} s: the node has "
            f"{beside:.0f} MB, and {alone:.0f} MB without the worker",
            f"reported {now() - began:.0f} s after the pause began",
        ]
        command, variables = python("-m", "uring", "-e", address, "doctor"), environment("")
        doctor = subprocess.run(command, capture_output=True, text=True, env=variables).stdout
    wrong = figures[:1] if beside > alone + EXTRA_MB_MAX else []
    wrong += [] if "does not read its WebSocket" in doctor else ["the doctor does not report it"]
    return figures, wrong
