"""Producers fill the quota during another service's outage.  Afterwards, the backlog must drain."""

from itertools import count

from tests.long.sim.jobs.quota import QUOTA
from tests.long.sim.jobs.quota_drills import QuotaDrills
from tests.long.sim.jobs.quota_model import QuotaModel
from tests.long.sim.jobs.workload import TTL, Workload
from uring.errors import DiskFull, UringError

KINDS = ("renew", "fail", "write", "fail", "set another", "succeed", "fail")
"""What the jobs of one ``set_many`` do.  Those that fail succeed once the faults have stopped."""
RENEWALS = 2


class FullClusterWorkload(Workload):
    tolerates_wrong_clocks = False
    calls_a_second = 0.8

    def __init__(self, world):
        super().__init__(world)
        self._keep = self.random.choice((None, None, 2))
        self._options = {
            "retries": self.random.choice((0, 2, 100, 100)),
            "concurrency": self.random.choice((1, 2, 8)),
            "backoff": (0.5, 2.0),
        }
        self._keys = self.random.choice(([None], [None], [None, "a", "b"]))
        self._padding = "x" * (QUOTA // self.random.choice((3, 3, 6)))
        self._model = QuotaModel(self, "set", self._options["retries"])
        self._drills = QuotaDrills(self)
        self._numbers = count()
        self._confirmed = set()
        self._sets = {}

    def _timers(self, process):
        if process not in self._sets:
            self._sets[process] = process.client.timers("set", ttl=TTL, keep=self._keep)
        return self._sets[process]

    def changed(self, revision, values):
        self._model.changed(values)
        self._drills.model.changed(values)
        self.world.usage.update()

    # -- workers ---------------------------------------------------------------------------------

    async def serve(self, process):
        async def job(run):
            await process.sleep(process.random.uniform(0, 0.1))
            await self._perform(process, run.timer, run.data)

        await self._timers(process).run(job, **self._options)

    def stop(self, process):
        self._timers(process).stop()

    async def _perform(self, process, name, data):
        kind = data["kind"]
        if self.world.usage.is_reported_full():
            self.count(f"jobs that {kind} above the quota")
        if kind == "fail" and self.world.faults.active:
            raise self._model.new_error(name)
        try:
            await self._store(process, name, data)
        except UringError as error:
            if "--quota-mb" in str(error):  # also if the refused request was a retry
                raise
            # Other errors, such as a timeout, do count against the job.
            raise self._model.new_error(name) from error
        if not data["left"]:
            self._model.finished.add(name)

    async def _store(self, process, name, data):
        timers = self._timers(process)
        if data["left"]:
            await timers.set(name, after=0.7, data=data | {"left": data["left"] - 1})
        elif data["kind"] == "set another":
            await self._set(process, ["succeed"])
        elif data["kind"] == "write":
            await process.client.put("report", name)

    # -- callers ---------------------------------------------------------------------------------

    async def act(self, process):
        names = list(self._model.records)
        action = process.random.choice(("set", "set", "set", "cancel", "retry")) if names else "set"
        self.count(action)
        if action == "set":
            await self._set(process, KINDS)
        elif action == "retry":
            await self._timers(process).retry(process.random.choice(names))
        else:
            await self._cancel(process, process.random.choice(names))

    async def _set(self, process, kinds):
        timers = {f"t{next(self._numbers)}": self._arguments(process, kind) for kind in kinds}
        await self._timers(process).set_many(timers)
        self._confirmed.update(timers)

    def _arguments(self, process, kind):
        data = {
            "kind": kind,
            "left": RENEWALS if kind == "renew" else 0,
            "padding": self._padding if kind == "fail" else "",
        }
        key = process.random.choice(self._keys)
        return {"after": process.random.uniform(0, 1.5), "data": data, "concurrency_key": key}

    async def _cancel(self, process, name):
        self._model.cancelled.add(name)
        try:
            await self._timers(process).cancel(name)
        except DiskFull:
            self.require(False, f"{name} cannot be cancelled in a full cluster")

    # -- the end ---------------------------------------------------------------------------------

    async def settle(self, process):
        model = self._model
        while model.records:
            self.world.waits_for = f"the backlog does not drain: {list(model.records)}"
            # The model has checked that these timers used up their retries by their own failures.
            if any(each.get("failed") for each in model.records.values()):
                await self._timers(process).retry_failed()
            await process.sleep(0.5)
        lost = self._confirmed - model.finished - model.cancelled
        self.require(not lost, f"timers have never run: {sorted(lost)}")
        await self.until(process, "usage stays high", lambda: self.world.usage.total > QUOTA / 2)
        await self._drills.run_one(process)
        await self.until(
            process,
            "history is left",
            lambda: [it for it in self.world.values if "/history/" in it],
        )

    def is_permanent(self, key):
        return key == "report" or key.endswith("/options")
