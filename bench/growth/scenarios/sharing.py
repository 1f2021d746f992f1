"""Partitions and items, with Python's workers."""

import asyncio
import logging
from functools import partial
from typing import Any
from urllib.parse import urlencode

from bench.growth.trial import TTL, Trial
from uring.client.asyncio import Client

WORKERS = 3


async def _hold(held: set[Any], name: str, share: Any) -> None:
    held.add(getattr(share, name))
    try:
        await asyncio.Event().wait()
    finally:
        held.discard(getattr(share, name))


async def partitions(trial: Trial) -> None:
    """The size is the number of partitions."""
    held: list[set[int]] = [set() for _ in range(WORKERS)]

    def are_shared_by(workers: list[set[int]]) -> bool:
        sizes = list(map(len, workers))
        return sum(sizes) == trial.size and max(sizes) - min(sizes) <= 1

    async with Client(timeout=TTL) as client:
        workers = [
            client.partitions("feeds", trial.size, worker=f"w{number}", ttl=TTL)
            for number in range(WORKERS)
        ]
        with trial.measure(f"{WORKERS} workers join in turn"):
            for count, worker in enumerate(workers, 1):
                worker.start(partial(_hold, held[count - 1], "number"))
                await trial.until("balancing", partial(are_shared_by, held[:count]))
        with trial.measure("owner() of as many keys"):
            for key in trial.inputs.names(trial.size):
                await workers[0].owner(key)
        trial.monitor()
        trial.show("partitions show feeds --text")
        trial.show("partitions moves feeds --text")
        with trial.measure("drain()"):
            await workers[0].drain()
            await trial.until("draining", partial(are_shared_by, held[1:]))


async def items(trial: Trial) -> None:
    """The size is the number of items."""
    held: set[str] = set()
    failed = set()

    async def fail(item: Any) -> None:
        failed.add(item.name)
        raise ValueError(item.data)

    names = trial.inputs.names(trial.size)
    async with Client(timeout=TTL) as client:
        accounts = client.assignments("accounts", ttl=TTL, grace=0)
        with trial.measure("add()"):
            await asyncio.gather(*(accounts.add(name, trial.inputs.value()) for name in names))
        with trial.measure("a worker takes them"):
            accounts.start(partial(_hold, held, "name"))
            await trial.until("the start", lambda: len(held) == trial.size)
        trial.monitor()
        owner = f"/assignments/accounts/owner?{urlencode({'item': names[0]})}"
        trial.get("the dashboard's owner of an item", owner, is_constant=True)
        trial.show("assignments list accounts --text")
        trial.show("assignments list accounts --failing", is_constant=True)
        trial.show("assignments show accounts", names[0], is_constant=True)
        with trial.measure("remove()"):
            await asyncio.gather(*map(accounts.remove, names))
            await trial.until("the end", lambda: not held)
        broken = client.assignments("broken", ttl=TTL, grace=0)
        await asyncio.gather(*(broken.add(name, trial.inputs.value()) for name in names))
        logging.disable()
        with trial.measure("every item fails"):
            broken.start(fail)
            await trial.until("the failures", lambda: len(failed) == trial.size)
