"""An application whose table says which timers should exist, and an operator who reconciles them.

Before that, most seeds take one of the two stores back.  Each plan has a number of its own, its
*version*, which is the data of its timer.
"""

from __future__ import annotations

import sqlite3
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from itertools import count
from typing import NamedTuple

from tests.long.sim.jobs.application import SimApplication
from tests.long.sim.jobs.atomic import AtomicWorkload
from tests.long.sim.jobs.attempts import JobFailed
from tests.long.sim.jobs.database import in_thread, wait
from tests.long.sim.jobs.process import JobProcess
from tests.long.sim.jobs.repair_model import RepairModel
from tests.long.sim.jobs.rewinds import Rewind
from tests.long.sim.jobs.timer_model import PREFIX
from tests.long.sim.jobs.workload import TTL
from uring.client import GiveUp
from uring.errors import UringError
from uring.integrations.application.reconciliation.report import reconcile
from uring.integrations.sql.outbox import Outbox, sets_by_digest
from uring.integrations.sql.preparation import end_preparation
from uring.integrations.sql.timer_changes import rows_to_cancel, rows_to_set

NAMES = [f"t{number}" for number in range(24)]
NAMES_AFTER_REWIND = NAMES[:2]
NAMES_IN_REPAIR = NAMES[:12]
"""Few timers change after a rewind, because each change also repairs its timer."""
DELAYS = {"soon": 2.0, "distant": 7200.0, "recurring": 0.0, "chain": 0.0}
"""The longest delay of each kind of plan.  The job of a chain sets its own next timer."""
CANCEL_SHARE = 0.25
IS_BEING_REPAIRED = "SELECT 1 FROM uring_outbox WHERE name = :name AND prefix = '/'"
ERRORS = (sqlite3.OperationalError, UringError)


class Plan(NamedTuple):
    name: str
    version: int
    kind: str
    due: float

    @property
    def arguments(self):
        at = {"at": datetime.fromtimestamp(self.due, UTC)}
        when = {"recurring": {"every": 2}, "chain": {"after": 1.5}}.get(self.kind, at)
        return {"data": self.version, **when}


class RecoveryWorkload(AtomicWorkload):
    tolerates_wrong_clocks = False
    calls_a_second = 1.0
    fault_share = 0.25  # a store can only lose the work that got done

    def __init__(self, world):
        super().__init__(world)
        self.rewind = Rewind(world, self.database)
        self.model = RepairModel(self, NAMES)
        self._is_repaired_early = self.random.random() < 0.5
        """Whether the repair begins while the faults last."""
        self._workers_wait = False
        self._repairing = None
        self._versions = count(1)
        self._sets = {}

    def timers(self, process):
        if process not in self._sets:
            self._sets[process] = process.client.timers("set", ttl=TTL)
        return self._sets[process]

    def plans(self):
        return {row[0]: Plan(*row) for row in self.database.rows("SELECT * FROM plans")}

    def changed(self, revision, values):
        super().changed(revision, values)
        self.model.changed(values)

    # -- workers ---------------------------------------------------------------------------------

    async def run_worker(self, process, job):
        options = {"concurrency": 2, "retries": 100, "backoff": (0.1, 1.0)}
        await self.timers(process).run(job, **options)

    async def serve(self, process):
        while self._workers_wait:
            await process.sleep(0.25)
        await super().serve(process)

    def stop(self, process):
        self.timers(process).stop()

    def _work(self, process, run, connection):
        end_preparation(run)
        process.note(f"starts {run.timer} {run.id}, version {run.data}")
        connection.execute("INSERT INTO effects VALUES (:run)", run=run.id)
        select = "SELECT * FROM plans WHERE name = :name AND version = :version"
        for row in connection.execute(select, name=run.timer, version=run.data):
            plan = Plan(*row)
            if plan.kind == "chain":
                self.count("jobs that set their own timer")
                self._add(
                    process,
                    connection,
                    rows_to_set(self.timers(process), plan.name, plan.arguments),
                )
            elif plan.kind != "recurring":
                connection.execute("DELETE FROM plans WHERE name = :name", name=plan.name)
            connection.when_committed.append(partial(self.model.has_run.add, plan.name))
        wait(process.sleep(process.random.choice((0.0, 0.0, 0.02, 0.1))))
        if self.world.faults.active and process.random.random() < 0.15:
            raise process.random.choice((JobFailed, JobFailed, GiveUp))()

    # -- callers ---------------------------------------------------------------------------------

    async def act(self, process, names=None):
        random = process.random
        names = names or (NAMES_AFTER_REWIND if self.model.is_rewound else NAMES)
        kinds = {
            name: None if random.random() < CANCEL_SHARE else random.choice(list(DELAYS))
            for name in random.choices(names, k=random.choice((1, 2, 4, 6)))
        }
        with suppress(*ERRORS):
            await in_thread(self.world, partial(self._transact, process, kinds))

    def _transact(self, process, kinds):
        """Give each name a new plan of some kind, or none."""
        timers = self.timers(process)
        with self.backend(process).connect() as connection, connection.atomic():
            for name, kind in kinds.items():
                version = next(self._versions)
                connection.execute("DELETE FROM plans WHERE name = :name", name=name)
                if kind is None:
                    rows = rows_to_cancel(timers, name)
                else:
                    delay = DELAYS[kind] * process.random.uniform(0.5, 1)
                    plan = Plan(name, version, kind, round(process.wall_time() + delay, 1))
                    insert = "INSERT INTO plans VALUES (:name, :version, :kind, :due)"
                    connection.execute(insert, **plan._asdict())
                    rows = rows_to_set(timers, name, plan.arguments)
                if connection.execute(IS_BEING_REPAIRED, name=name):
                    self.count("changes that race with a repair")
                    connection.when_committed.append(partial(self.model.must_win, name, version))
                self._add(process, connection, rows)
                connection.when_committed.append(partial(self.model.committed, name, version, kind))
        self.count("commits")

    def _add(self, process, connection, rows):
        outbox = Outbox(self.backend(process))
        outbox.add(connection, rows)
        connection.on_commit(partial(outbox.after_commit, sets_by_digest(rows)))

    # -- the operator ----------------------------------------------------------------------------

    def intervene(self):
        self.rewind.run(self._rewound)
        self.model.read_cluster()
        self.alarms.measure_loss()
        if self._is_repaired_early:
            self._begin_repair()

    def _rewound(self):
        self.model.rewound()
        self.alarms.allow(self.rewind.store)
        # Workers would use up the timers whose runs are recorded before the repair sees them.
        if self._is_repaired_early and self.random.random() < 0.7:
            self._workers_wait = True
            for process in self.world.processes():
                process.kill()

    def _new_process(self, name):
        process = JobProcess(self.world, f"{name} {len(self.world.remotes)}")
        self.world.remotes.append(process)
        return process

    def _begin_repair(self):
        self._repairing = self._new_process("shell")
        self._repairing.spawn(self._repair(self._repairing))
        self._repairing.spawn(self._keep_changing(self._repairing))

    async def _keep_changing(self, process):
        while not self.model.is_repaired:
            await self.act(process, NAMES_IN_REPAIR)
            await process.sleep(process.random.expovariate(5))

    async def _repair(self, shell):
        while not self.model.is_repaired:
            process = self._new_process("repair")
            if self.random.random() < 0.3:
                process.steps_left = self.random.randrange(150)
                process.fate = process.kill
            process.spawn(self._reconcile(process))
            while not process.has_ended:
                await shell.sleep(0.25)
        self._workers_wait = False

    async def _reconcile(self, process):
        backend = self.backend(process)
        expected = partial(self._expected, process)
        application = SimApplication(process.client, backend, self.timers(process), expected)
        self.count("repairs")
        self.model.begin_repair()
        self.alarms.may_end = True
        try:
            call = partial(reconcile, application, True, True, process.note)
            report = await in_thread(self.world, call)
        except ERRORS as error:
            process.note(f"fails: {error}")
        else:
            process.note(str(report))
            self.model.end_repair(report)
        process.kill()

    def _expected(self, process):
        with self.backend(process).connect() as connection:
            plans = [Plan(*row) for row in connection.execute("SELECT * FROM plans")]
        wait(process.sleep(process.random.choice((0.0, 0.3, 1.0))))
        for plan in plans:
            yield plan.name, plan.arguments

    # -- the end ---------------------------------------------------------------------------------

    async def settle(self, process):
        if self._repairing is None:
            await self.alarms.check_alarm(process)
            self._begin_repair()
        await self.until(process, "the repair does not end", lambda: not self.model.is_repaired)
        await self.alarms.check_end(process)
        await self.until(process, "rows are left", self._waiting_rows)
        await self.until(process, "timers differ from their plans", self.model.differences)
        await self.until(process, "timers do not run", self.model.idle_timers)
        count = self.alarms.counts().cluster
        await in_thread(self.world, partial(self._transact, process, dict.fromkeys(NAMES)))
        await self.until(process, "rows are left", self._waiting_rows)
        await self.until(
            process, "activity leaves no trace", lambda: self.alarms.counts().cluster < count + 2
        )
        await self.check_database(process)

    def _waiting_rows(self):
        return self.database.rows("SELECT name FROM uring_outbox")

    def is_permanent(self, key):
        return super().is_permanent(key) or key == f"{PREFIX}options"
