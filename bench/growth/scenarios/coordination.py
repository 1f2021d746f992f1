"""Locks, elections, groups and rate limits."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from typing import Any

from bench.growth.trial import TTL, Trial, in_waves
from uring.client.asyncio import Client

JOINS = 10


async def locks(trial: Trial) -> None:
    """The size is the number of waiters for one lock, and then of locks."""

    async def take_turn(name: str, **options: Any) -> None:
        async with client.lock(name, TTL, **options):
            await asyncio.sleep(0)

    waiters = range(trial.size)
    async with Client(timeout=TTL) as client, AsyncExitStack() as held:
        with trial.measure("waiters for a lock"):
            await asyncio.gather(*(take_turn("lock") for _ in waiters))
        with trial.measure("waiters for a semaphore"):
            await asyncio.gather(*(take_turn("semaphore", limit=3) for _ in waiters))
        with trial.measure("readers, and a few writers"):
            await asyncio.gather(*(take_turn("shared", shared=it % 7 > 0) for it in waiters))
        with trial.measure("holding many locks"):
            for name in trial.inputs.names(trial.size):
                await held.enter_async_context(client.lock(name, TTL))
        trial.monitor()
        trial.show("locks list --text")


async def observers(trial: Trial) -> None:
    """The size is the number of observers, and then of members."""
    seen: dict[int, Any] = {}

    async def observe(number: int, changes: AsyncIterator[Any]) -> None:
        async for state in changes:
            seen[number] = state

    def start(subject: Any, count: int) -> list[asyncio.Task[None]]:
        seen.clear()
        return [asyncio.create_task(observe(it, subject.observe())) for it in range(count)]

    async def join(group: Any, observer_count: int, members: int) -> None:
        tasks = start(group, observer_count)
        for name in trial.inputs.names(members):
            await group.join(name).start()
        expected = [members] * observer_count
        await trial.until("observing", lambda: list(map(len, seen.values())) == expected)
        for task in tasks:
            task.cancel()

    async with Client(timeout=TTL) as client:
        with trial.measure(f"observers of a group that {JOINS} members join"):
            await join(client.group("few", TTL, witness=False), trial.size, JOINS)
        with trial.measure("members join a group with one observer"):
            await join(client.group("many", TTL, witness=False), 1, trial.size)
        election = client.election("leader", TTL, witness=False)
        with trial.measure(f"observers of an election with {JOINS} leaders in turn"):
            tasks = start(election, trial.size)
            for name in trial.inputs.names(JOINS):
                async with election.campaign(name):
                    await trial.until(
                        "observing",
                        lambda name=name: (
                            [it and it.value for it in seen.values()] == [name] * trial.size
                        ),
                    )
        for task in tasks:
            task.cancel()


async def rate_limits(trial: Trial) -> None:
    """The size is the number of callers, and then of limits."""
    async with Client(timeout=TTL) as client:
        limit = client.rate_limit("api", trial.size, per=1)
        with trial.measure("callers wait for one limit"):
            await asyncio.gather(*(limit.acquire() for _ in range(trial.size)))
        names = trial.inputs.names(trial.size, separator=".")
        with trial.measure("one call for each limit"):
            await in_waves(lambda name: client.rate_limit(name, 5).acquire(), names)
