"""The guarantees of the alarm that says which store went back in time."""

import json
from typing import NamedTuple

from tests.long.sim.jobs.timer_model import PREFIX

COUNTERS = f"{PREFIX}counter/"
ALARM = "problems/~divergence/set"
STORES = ("database", "cluster")
NOTICE_SECONDS = 30.0


class Counts(NamedTuple):
    database: int
    cluster: int


def _stores_named_in(texts):
    return {store for store in STORES for it in texts if f"the {store} went back in time" in it}


class AlarmModel:
    def __init__(self, workload):
        self._may_end = False
        self._was_raised = False
        """Whether there was an alarm at the start of the current repair."""
        self._workload = workload
        self._world = workload.world
        self._store = None
        """The store that went back."""
        self._is_required = False
        self._is_over = False

    def counts(self):
        """Return the counts of the pair that the database knows."""
        rows = self._workload.database.rows(
            "SELECT key, token FROM uring_fence WHERE kind = 'pair'"
        )
        if not rows:
            return Counts(0, 0)
        [(label, number)] = rows
        stored = self._world.values.get(COUNTERS + json.loads(label)["id"])
        return Counts(number, json.loads(stored)["count"] if stored else 0)

    def allow(self, store):
        self._store = store

    def measure_loss(self):
        """Call this right after the rewind.  A loss of a single step may escape."""
        self._is_required = self._disagree()

    def _disagree(self):
        counts = self.counts()
        return abs(counts.database - counts.cluster) > 1

    def changed(self, values):
        require = self._workload.require
        if values.get(ALARM):
            store = json.loads(values[ALARM])["store"]
            require(store == self._store, f"an alarm wrongly says that the {store} went back")
            require(not self._is_over, "the alarm returns after the repair")
        elif ALARM in values:
            require(self._may_end, "the alarm ends without a repair")

    def begin_repair(self):
        self._may_end = True
        self._was_raised = ALARM in self._world.values

    def end_repair(self, report):
        if report.skipped and self._was_raised:
            is_kept = ALARM in self._world.values
            self._workload.require(is_kept, "the alarm ends although timers are skipped")

    def _noticed(self):
        """Return the stores that each worker's health names."""
        workers = self._world.processes()
        return [_stores_named_in(each.client.health().notices) for each in workers]

    async def _expect(self, process, holds, deadline, what):
        while not holds() and self._world.now < deadline:
            await process.sleep(0.25)
        self._workload.require(holds(), f"{what}: {self.counts()}, {self._noticed()}")

    async def check_alarm(self, process):
        """Check that the alarm comes, and that it outlasts more traffic and all workers."""
        if not self._is_required:
            return
        world = self._world

        def is_shown():
            noticed = self._noticed()
            return ALARM in world.values and noticed == [{self._store}] * len(world.machines)

        deadline = world.faults_ended_at + NOTICE_SECONDS
        await self._expect(process, is_shown, deadline, f"the {self._store} is not named")
        self._workload.count(f"alarms about the {self._store}")
        for each in world.processes():
            each.kill(has_witness=True)
        await self._workload.act(process)
        await self._expect(process, is_shown, world.now + NOTICE_SECONDS, "the alarm is lost")
        self._workload.require(self._disagree(), "traffic has erased the evidence of the rewind")

    async def check_end(self, process):
        self._workload.require(ALARM not in self._world.values, "the repair leaves the alarm")
        self._is_over = True
        deadline = self._world.now + NOTICE_SECONDS
        await self._expect(process, lambda: not any(self._noticed()), deadline, "the alarm stays")

    def check_logs(self):
        errors = [text for each in self._world.remotes for text in each.errors]
        wrong = _stores_named_in(errors) - {self._store}
        self._workload.require(not wrong, f"the log wrongly says that {wrong} went back")
