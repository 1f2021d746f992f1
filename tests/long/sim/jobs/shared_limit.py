"""A backlog under one shared rate limit, without faults: its order, and its use of grants."""

from collections import Counter

from tests.long.sim.jobs.workload import TTL

KEYS = [f"user/{number}" for number in range(6)]
TIMERS_OF_KEY = 5
SPREAD_MAX = 2
"""Workers see each other's claims a moment late, so a key can get one round ahead."""
QUOTA_SECONDS = 3600


class SharedLimit:
    def __init__(self, workload):
        random = workload.world.random("shared limit")
        self._workload = workload
        self._is_function = random.random() < 0.5
        self._is_quota = random.random() < 0.4
        self._per_key = random.choice((None, 1, 2))
        self._starts = Counter(dict.fromkeys(KEYS, 0))

    async def check(self, operator):
        """Run the backlog.  A quota has one grant for each timer, so it must lose none."""
        workload = self._workload
        workload.count("backlogs under a quota" if self._is_quota else "backlogs under a rate")
        timers = {
            f"{key}/{number}": {"after": 0, "concurrency_key": key}
            for key in KEYS
            for number in range(TIMERS_OF_KEY)
        }
        await operator.client.timers("backlog").set_many(timers)
        workers = [self._start_worker(each, len(timers)) for each in workload.world.processes()]
        await workload.until(
            operator, "the backlog does not finish", lambda: len(timers) - self._starts.total()
        )
        for process, worker in workers:
            process.schedule(0.0, worker.stop)

    def _start_worker(self, process, count):
        if self._is_quota:
            limit = process.client.rate_limit("quota", count, QUOTA_SECONDS * count, burst=count)
        else:
            limit = process.client.rate_limit("backlog", rate=10)
        timers = process.client.timers("backlog", ttl=TTL)
        rate_limit = (lambda key: limit) if self._is_function else limit
        process.spawn(
            timers.run(self._job, concurrency=2, per_key=self._per_key, rate_limit=rate_limit)
        )
        return process, timers

    async def _job(self, run):
        self._starts[run.concurrency_key] += 1
        spread = max(self._starts.values()) - min(self._starts.values())
        is_fair = self._is_quota or spread <= SPREAD_MAX
        self._workload.require(is_fair, f"a shared limit favors keys: {dict(self._starts)}")
