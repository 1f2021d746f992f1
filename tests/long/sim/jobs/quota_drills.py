"""The guarantees of a full cluster that can only be checked while nothing else is wrong."""

from collections import Counter

from tests.long.sim.jobs.quota import CHECK_SECONDS, Level
from tests.long.sim.jobs.quota_model import QuotaModel
from tests.long.sim.jobs.workload import TTL

NOTICE_SECONDS = 3 * CHECK_SECONDS
STEP_SECONDS = 15.0


class QuotaDrills:
    """One worker without retries runs timers whose names say what their jobs do."""

    def __init__(self, workload):
        self.model = QuotaModel(workload, "drill", retries=0)
        self._workload = workload
        self._world = workload.world
        self._starts = Counter()
        self._is_held = True
        """Whether the jobs wait for the cluster to fill up."""
        self._process = None
        self._timers = None

    async def run_one(self, process):
        drills = (
            (self._cancel_and_retry, None),
            (self._claim_without_headroom, None),
            (self._delete_beside_a_refused_result, None),
            (self._renew_in_the_headroom, None),
            (self._wait_for_headroom, None),
            (self._wait_beyond_the_time_limit, 1.5),
        )
        drill, time_limit = self._world.random("drill").choice(drills)
        self._workload.count("drills that" + drill.__name__.replace("_", " "))
        self._process = process
        self._timers = process.client.timers("drill", ttl=TTL)
        await process.sleep(NOTICE_SECONDS)
        options = {"retries": 0, "concurrency": 4, "time_limit": time_limit}
        worker = process.spawn(self._serve(options))
        await drill()
        self._world.usage.compact()
        await self._until("a result is never stored", self._unfinished)
        await self._cancel("fail")
        self._timers.stop()
        await worker

    async def _serve(self, options):
        await self._timers.run(self._job, **options)

    async def _job(self, run):
        name = run.timer
        self._starts[name] += 1
        while self._is_held:
            await self._process.sleep(0.1)
        if name == "fail":
            raise self.model.new_error(name)
        if name == "renew" and run.data is None:
            await self._timers.set(name, after=0, data="larger" * 100)
            return
        await self._process.sleep(0.2)  # so that a failure's result is queued first
        self.model.finished.add(name)

    def _unfinished(self):
        return [name for name, record in self.model.records.items() if not record.get("failed")]

    async def _until(self, what, unfinished):
        deadline = self._world.now + STEP_SECONDS
        while unfinished():
            self._workload.require(self._world.now < deadline, f"liveness: {what}")
            await self._process.sleep(0.1)

    async def _cancel(self, name):
        self.model.cancelled.add(name)
        await self._timers.cancel(name)

    async def _fill_while_running(self, level, *names):
        await self._timers.set_many({name: {"after": 0} for name in names})
        await self._until("jobs do not start", lambda: [it for it in names if not self._starts[it]])
        self._world.usage.fill(level)
        await self._process.sleep(NOTICE_SECONDS)
        self._is_held = False

    async def _cancel_and_retry(self):
        await self._fill_while_running(Level.ABOVE_QUOTA, "fail")
        await self._until("a result is refused above the quota", self._unfinished)
        await self._timers.retry("fail")
        await self._until("a retried timer does not run", lambda: self._starts["fail"] < 2)
        self._world.usage.fill(Level.BELOW_RESERVE)
        await self._process.sleep(NOTICE_SECONDS)
        await self._cancel("fail")
        await self._until("a cancelled timer stays", lambda: list(self.model.records))

    async def _claim_without_headroom(self):
        await self._timers.set("succeed", after=2)
        await self._fill_while_running(Level.NO_HEADROOM, "fail")
        await self._until("a result holds up a claim", lambda: "succeed" in self.model.records)

    async def _delete_beside_a_refused_result(self):
        await self._fill_while_running(Level.BELOW_RESERVE, "fail", "succeed")
        await self._until("a result holds up a deletion", lambda: "succeed" in self.model.records)

    async def _renew_in_the_headroom(self):
        await self._fill_while_running(Level.ABOVE_QUOTA, "renew")
        await self._until("a job cannot set a timer above the quota", self._unfinished)

    async def _wait_for_headroom(self):
        await self._fill_while_running(Level.NO_HEADROOM, "renew")
        await self._process.sleep(1.5)
        health = self._process.client.health
        await self._until("a waiting set is not reported", lambda: "quota" not in str(health()))
        self._world.usage.compact()
        await self._until("a waiting set does not continue", self._unfinished)
        self._workload.require(self._starts["renew"] == 2, "a job that waits for space restarts")

    async def _wait_beyond_the_time_limit(self):
        await self._fill_while_running(Level.NO_HEADROOM, "renew")
        await self._process.sleep(2)
