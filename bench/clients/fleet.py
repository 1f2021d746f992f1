"""Many of uring's clients, each with a connection, a lock and a watch; see :mod:`bench.fleet`.

    python -m bench.clients.fleet 1000 127.0.0.1:8081 127.0.0.1:8082 127.0.0.1:8083

The lock is there for its lease, which the client renews.
"""

import asyncio
import gc
import json
import sys
from itertools import permutations

from bench.clients.base import LOCK_TTL
from uring.client.asyncio import Client
from uring.utils.system.open_files import raise_limit

RENEWALS = 3
"""In each TTL.  It is not imported, because a baseline can have it in another module."""
AT_ONCE = 32
"""The clients that start or end at the same time."""


async def run(count: int, endpoints: list[str]) -> None:
    orders, turn = list(permutations(endpoints)), asyncio.Semaphore(AT_ONCE)
    started, ending = asyncio.Barrier(count + 1), asyncio.Event()

    async def idle(number: int) -> bool:
        """Return whether the lock was held until the end."""
        await asyncio.sleep(number / count * LOCK_TTL / RENEWALS)  # spreads the renewals evenly
        async with Client(*orders[number % len(orders)]) as client:
            name = f"fleet/{number}"
            lock = client.lock(name, LOCK_TTL)
            async with turn:
                await lock.acquire()
                await client.watch(
                    prefix=f"settings/{number}/"
                ).__aenter__()  # it ends with the client
            await started.wait()
            await ending.wait()
            async with turn:
                was_held = lock.is_held
                await lock.release()
            return was_held

    async with asyncio.TaskGroup() as group:
        clients = [group.create_task(idle(number)) for number in range(count)]
        await started.wait()
        print("ready", flush=True)
        await asyncio.to_thread(sys.stdin.read)
        ending.set()
    print(json.dumps({"kept_leases": sum(each.result() for each in clients)}))


if __name__ == "__main__":
    raise_limit()
    gc.disable()  # a collection would stop all clients at once, unlike those of a real fleet
    asyncio.run(run(int(sys.argv[1]), sys.argv[2:]))
