"""A program that repeats one call of one client library, and prints what that has cost.

    python -m bench.clients.program asyncio 127.0.0.1:8081 put 64 4

The arguments are the client, the node, the call (put, get, lock), the number of tasks, and the
seconds.  The program prints "ready", and begins when it reads a line or the end of its input.  It
imports little, because its start and its memory are measured.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence
from importlib import import_module
from typing import Protocol

from bench.clients.base import Work

KEYS = 100
WARM_CALLS = 5


class Driver(Protocol):
    """One library.  The coroutines of a blocking library block, and never suspend."""

    def run(self, work: Work) -> None:
        """Run the main coroutine."""

    async def together(self, works: Sequence[Work]) -> None:
        """Run coroutines at the same time: as tasks, or in threads."""

    async def connect(self, address: str) -> None: ...

    async def create(self, key: str) -> None:
        """Store a key that may not exist yet."""

    async def put(self, key: str) -> None: ...

    async def get(self, key: str) -> None:
        """Read a key, linearizably."""

    async def lock(self, key: str) -> None:
        """Acquire and release the same lock each time."""

    async def close(self) -> None: ...


async def measure(driver: Driver, address: str, name: str, tasks: int, seconds: float) -> None:
    await driver.connect(address)
    keys = [f"bench-{number}" for number in range(KEYS)]
    await driver.create(keys[0])
    started = time.process_time()
    call = getattr(driver, name)
    if seconds and name != "lock":
        for key in keys:
            await driver.create(key)
    for key in keys[: WARM_CALLS if seconds else 0]:
        await call(key)
    print("ready", flush=True)
    sys.stdin.readline()
    counts = []
    began, used = time.monotonic(), time.process_time()

    async def repeat(first: int) -> None:
        count = 0
        while time.monotonic() < began + seconds:
            await call(keys[(first + count) % KEYS])
            count += 1
        counts.append(count)

    await (repeat(0) if tasks == 1 else driver.together([repeat(n) for n in range(tasks)]))
    elapsed, used = time.monotonic() - began, time.process_time() - used
    print(sum(counts), elapsed, used, started, peak_megabytes(), flush=True)
    await driver.close()


def peak_megabytes() -> float:
    """Return the peak memory of this program.  ru_maxrss would include that of its parent."""
    with open("/proc/self/status") as status:
        return int(status.read().partition("VmHWM:")[2].split()[0]) / 1024


def main(client: str, address: str, name: str, tasks: str, seconds: str) -> None:
    driver: Driver = import_module(f"bench.clients.with_{client}").Driver()
    driver.run(measure(driver, address, name, int(tasks), float(seconds)))


if __name__ == "__main__":
    main(*sys.argv[1:])
