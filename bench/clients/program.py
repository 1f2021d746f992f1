"""A program that repeats one call of one client library, and prints what that has cost.

    echo 4 | python -m bench.clients.program asyncio 127.0.0.1:8081 put 64

The arguments are the client, the node, the call (put, get, lock), and the number of tasks; with 0
tasks, the program only starts.  It prints the CPU time until the end of its first put.  For
each line of its input, it then repeats the call for so many seconds, and prints the number of
calls, the time, the CPU time and the memory.  It imports little, because its start and its
memory are measured.
"""

import sys
import time
from collections.abc import Callable, Sequence
from importlib import import_module
from typing import Protocol

from bench.clients.base import Work

KEYS = [f"bench-{number}" for number in range(100)]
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


async def measure(driver: Driver, address: str, name: str, tasks: int) -> None:
    await driver.connect(address)
    await driver.create(KEYS[0])
    started = time.process_time()
    call = getattr(driver, name)
    if tasks and name != "lock":
        for key in KEYS:
            await driver.create(key)
    for key in KEYS[: WARM_CALLS if tasks else 0]:
        await call(key)
    print(started, peak_megabytes(), flush=True)
    for line in sys.stdin:
        print(*await take_turn(driver, call, tasks, float(line)), peak_megabytes(), flush=True)
    await driver.close()


async def take_turn(
    driver: Driver, call: Callable[[str], Work], tasks: int, seconds: float
) -> tuple[int, float, float]:
    """Repeat ``call``, and return the number of calls, the time and the CPU time."""
    counts = []
    began, used = time.monotonic(), time.process_time()

    async def repeat(first: int) -> None:
        count = 0
        while time.monotonic() < began + seconds:
            await call(KEYS[(first + count) % len(KEYS)])
            count += 1
        counts.append(count)

    await (repeat(0) if tasks == 1 else driver.together([repeat(n) for n in range(tasks)]))
    return sum(counts), time.monotonic() - began, time.process_time() - used


def peak_megabytes() -> float:
    """Return the peak memory of this program.  ru_maxrss would include that of its parent."""
    with open("/proc/self/status") as status:
        return int(status.read().partition("VmHWM:")[2].split()[0]) / 1024


def main(client: str, address: str, name: str, tasks: str) -> None:
    driver: Driver = import_module(f"bench.clients.with_{client}").Driver()
    driver.run(measure(driver, address, name, int(tasks)))


if __name__ == "__main__":
    main(*sys.argv[1:])
