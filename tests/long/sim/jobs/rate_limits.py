"""Callers that share a rate limit, and that wait, give up, or leave while they wait."""

from contextlib import suppress

from twisted.internet.defer import CancelledError, Deferred

from tests.long.sim.jobs.workload import Workload
from uring.client import RateLimited
from uring.errors import UringError

LATE_SECONDS = 0.5
"""The manual allows a call to return twice 0.25 s after its slot."""
MEASURED_SECONDS = 5.0


class RateLimitWorkload(Workload):
    tolerates_wrong_clocks = False
    """The limit is only promised apart from clock skew."""

    def __init__(self, world):
        super().__init__(world)
        self.rate = self.random.choice((1, 2, 5))
        self.burst = self.random.choice((1, 1, 4))
        self.calls_a_second = self.rate * self.random.choice((0.3, 1, 3))
        self.grants = []
        self._pauses = []
        self._stopped = {}

    def _limit(self, process):
        return process.client.rate_limit("crm", rate=self.rate, burst=self.burst)

    async def serve(self, process):
        self._stopped[process] = Deferred()
        await self._stopped[process]

    def stop(self, process):
        if not self._stopped[process].called:
            self._stopped[process].callback(None)

    async def act(self, process):
        random = process.random
        if random.random() < 0.02:
            self.count("pause")
            began = self.world.now
            await self._limit(process).pause(1.5)
            self._pauses.append((self.world.now, began + 1.5))
            return
        if random.random() < 0.05:
            self.count("crowds")
            for _ in range(30):
                process.spawn(self._call(process, 1, None, 4.0), UringError, CancelledError)
        wait = random.choice((0, 1, None))
        timeout = random.choice((0.3, 2.0, 8.0))
        await self._call(process, random.randint(1, self.burst), wait, timeout)

    async def _call(self, process, cost, wait, timeout):
        acquire = self._acquire(process, cost, wait)
        with suppress(RateLimited, TimeoutError):
            await process.runtime.timeout(timeout, acquire)

    async def _acquire(self, process, cost, wait):
        self.count("acquire")
        asked = self.world.now
        await self._limit(process).acquire(cost, wait=wait)
        now = self.world.now
        self.count("grants")
        process.note(f"is granted {cost}")
        self.grants.append((now, cost))
        total = 0
        for time, each in reversed(self.grants):
            total += each
            allowed = self.burst + (now - time + LATE_SECONDS) * self.rate
            self.require(total <= allowed, f"{total} calls are granted in {now - time:.3f} s")
        is_paused = any(since < asked and now < until - 0.05 for since, until in self._pauses)
        self.require(not is_paused, "a call is granted during a pause")

    async def settle(self, process):
        await process.sleep(5)  # the last callers time out

        async def call_forever(caller):
            while self.world.now < end:
                await self._acquire(caller, 1, None)

        began = self.world.now
        end = began + MEASURED_SECONDS
        for each in self.world.processes():
            each.spawn(call_forever(each))
        await process.sleep(MEASURED_SECONDS)
        granted = sum(time >= began for time, _ in self.grants)
        wanted = 0.8 * self.rate * MEASURED_SECONDS
        self.require(granted >= wanted, f"a wanted limit grants {granted} calls, not {wanted}")
        await process.sleep(4 / self.rate)
