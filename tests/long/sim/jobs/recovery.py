"""An application whose table says which timers should exist, and an operator who reconciles them.

Before that, most seeds take one of the two stores back, and edit plans without their timers.  A job
takes effect even if its plan is gone, so only uring keeps it from doing its work twice.
"""

import sqlite3
from contextlib import suppress
from functools import partial
from itertools import count

from tests.long.sim.jobs.application import SimApplication
from tests.long.sim.jobs.atomic import AtomicWorkload
from tests.long.sim.jobs.attempts import JobFailed
from tests.long.sim.jobs.database import in_thread, wait
from tests.long.sim.jobs.plans import DELAYS, Plan
from tests.long.sim.jobs.process import JobProcess, SlowWriter
from tests.long.sim.jobs.repair_model import RepairModel
from tests.long.sim.jobs.repair_writes import read_timer
from tests.long.sim.jobs.rewinds import Rewind
from tests.long.sim.jobs.timer_model import PREFIX
from tests.long.sim.jobs.workload import TTL
from uring.client import GiveUp, Snooze
from uring.errors import UringError
from uring.integrations.application.reconciliation.report import reconcile_sets
from uring.integrations.sql.outbox import Outbox, sets_by_digest
from uring.integrations.sql.preparation import end_preparation
from uring.integrations.sql.timer_changes import rows_to_cancel, rows_to_set

NAMES = [f"t{number}" for number in range(16)]
NAMES_AFTER_REWIND = NAMES[:2]
NAMES_IN_REPAIR = NAMES[:8]
"""Few timers change after a rewind, because each change also repairs its timer."""
NAMES_FALLING_DUE = [f"d{number}" for number in range(4)]
STANDING_PLANS = {"report": "recurring", "poll": "chain"}
"""These are set only once, so that no later change makes up for a faulty repair."""
ALL_NAMES = [*NAMES, *NAMES_FALLING_DUE, *STANDING_PLANS]
TROUBLES = {"retrying": JobFailed, "snoozed": partial(Snooze, 4), "given up": GiveUp}
EDIT_SHARE = 0.85
"""The share of runs in which plans are edited without their timers."""
CHANGES_IN_REPAIR = 15
CANCEL_SHARE = 0.25
BEING_REPAIRED = "SELECT name FROM uring_outbox WHERE prefix = '/'"
ERRORS = (sqlite3.OperationalError, UringError)


class RecoveryWorkload(AtomicWorkload):
    tolerates_wrong_clocks = False
    calls_a_second = 1.0
    fault_share = 0.25  # a store can only lose the work that got done

    def __init__(self, world):
        super().__init__(world)
        self.rewind = Rewind(world, self.database)
        self.model = RepairModel(self, ALL_NAMES)
        self.originals = {}
        """For each version, its plan before any edit."""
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

    def waiting_names(self):
        """Return the timers that have a change in the outbox."""
        rows = self.database.rows("SELECT name FROM uring_outbox WHERE prefix = ''")
        return {name for (name,) in rows}

    def changed(self, revision, values):
        super().changed(revision, values)
        self.model.changed(values)

    # -- workers ---------------------------------------------------------------------------------

    async def run_worker(self, process, job):
        options = {"concurrency": 2, "retries": 100, "backoff": (0.5, 4.0)}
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
        original = self.originals[run.data]
        if original.kind in TROUBLES and not self.model.finished_repairs:
            raise TROUBLES[original.kind]()
        self._take_effect(connection, run, original)
        for row in connection.execute("SELECT * FROM plans WHERE name = :name", name=run.timer):
            plan = Plan(*row)
            if self.originals[plan.version] == original:
                self._advance(process, connection, plan)
        wait(process.sleep(process.random.choice((0.0, 0.0, 0.02, 0.1))))
        if self.world.faults.active and process.random.random() < 0.15:
            raise process.random.choice((JobFailed, JobFailed, GiveUp))()

    def _take_effect(self, connection, run, original):
        insert = "INSERT INTO effects VALUES (:effect)"
        connection.execute(insert, effect=run.id)
        if original.runs_once:  # a recreated timer would do the same work under another run ID
            connection.execute(insert, effect=f"{run.timer} version {original.version}")
        connection.when_committed.append(partial(self.model.committed_runs.add, run.id))

    def _advance(self, process, connection, plan):
        if plan.kind == "chain":
            self.count("jobs that set their own timer")
            rows = rows_to_set(self.timers(process), plan.name, plan.arguments)
            self._add(process, connection, rows)
        elif plan.runs_once:
            connection.execute("DELETE FROM plans WHERE name = :name", name=plan.name)
        connection.when_committed.append(partial(self.model.has_run.add, plan.name))

    # -- callers ---------------------------------------------------------------------------------

    async def act(self, process, names=None):
        random = process.random
        names = names or (NAMES_AFTER_REWIND if self.model.is_rewound else NAMES)
        kinds = {
            name: None if random.random() < CANCEL_SHARE else random.choice(list(DELAYS))
            for name in random.choices(names, k=random.choice((1, 2, 4, 6)))
        }
        if not self.originals:
            kinds |= STANDING_PLANS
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
                    delay = DELAYS[kind] * process.random.uniform(0.2, 1)
                    plan = Plan(name, version, kind, round(process.wall_time() + delay, 1))
                    self.originals[version] = plan
                    insert = "INSERT INTO plans VALUES (:name, :version, :kind, :due)"
                    connection.execute(insert, **plan._asdict())
                    rows = rows_to_set(timers, name, plan.arguments)
                if (name,) in connection.execute(BEING_REPAIRED):
                    self.count("changes that race with a repair")
                self._add(process, connection, rows)
                connection.when_committed.append(partial(self.model.committed, name, version, kind))
        self.count("commits")

    def _add(self, process, connection, rows):
        outbox = Outbox(self.backend(process))
        outbox.add(connection, rows)
        connection.on_commit(partial(outbox.after_commit, sets_by_digest(rows)))

    async def _make_differences(self, process):
        kinds = dict.fromkeys(NAMES_FALLING_DUE, "soon")
        names = NAMES_FALLING_DUE + self.random.sample(NAMES, 6)
        with suppress(*ERRORS):
            await in_thread(self.world, partial(self._transact, process, kinds))
            await process.sleep(0.3)
            await in_thread(self.world, partial(self._edit_plans, process, names))

    def _edit_plans(self, process, names):
        """Change plans but not their timers, as a data migration does."""
        relayed = "SELECT * FROM plans WHERE name NOT IN (SELECT name FROM uring_outbox)"
        edits = (
            *["UPDATE plans SET version = :version"] * 3,
            "UPDATE plans SET due = due - 10",
            "UPDATE plans SET due = due + 2",
            "DELETE FROM plans",
        )
        with self.backend(process).connect() as connection, connection.atomic():
            for plan in map(Plan._make, connection.execute(relayed)):
                if plan.name in names or plan.kind == "recurring":
                    version = next(self._versions)
                    self.originals[version] = plan
                    self.model.edited.add(plan.name)
                    edit = f"{self.random.choice(edits)} WHERE name = :name"
                    process.note(f"edits {plan.name}, version {version}: {edit}")
                    connection.execute(edit, name=plan.name, version=version)

    # -- the operator ----------------------------------------------------------------------------

    def intervene(self):
        self.rewind.run(self._rewound)
        self.model.writes.read_cluster()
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

    def _new_process(self, name, process_class=JobProcess):
        process = process_class(self.world, f"{name} {len(self.world.remotes)}")
        self.world.remotes.append(process)
        return process

    def _begin_repair(self):
        self._repairing = self._new_process("shell")
        self._repairing.spawn(self._repair_under_load(self._repairing))

    async def _repair_under_load(self, shell):
        if self.random.random() < EDIT_SHARE:
            await self._make_differences(shell)
        shell.spawn(self._keep_changing(shell))
        await self._repair(shell)
        self._workers_wait = False

    async def _keep_changing(self, process):
        for _ in range(CHANGES_IN_REPAIR):
            if self.model.finished_repairs:
                return
            await self.act(process, NAMES_IN_REPAIR)
            await process.sleep(process.random.expovariate(3))

    async def _repair(self, shell):
        """Start repairs, and kill some of them, until one has finished."""
        before = self.model.finished_repairs
        while self.model.finished_repairs == before:
            process = self._new_process("repair", JobProcess if before else SlowWriter)
            if self.random.random() < 0.3:
                process.steps_left = self.random.randrange(150)
                process.fate = process.kill
            process.spawn(self._reconcile(process))
            while not process.has_ended:
                await shell.sleep(0.25)

    async def _reconcile(self, process):
        backend = self.backend(process)
        expected = partial(self._expected, process)
        application = SimApplication(process.client, backend, self.timers(process), expected)
        self.count("repairs")
        self.model.begin_repair()
        self.alarms.begin_repair()
        options = {"apply": True, "remove": self.model.removes, "force": self.model.forces}
        process.note(f"reconciles with {options}")
        try:
            call = partial(reconcile_sets, application, write=process.note, **options)
            report = (await in_thread(self.world, call)).found
        except ERRORS as error:
            process.note(f"fails: {error}")
        else:
            process.note(str(report))
            self.model.end_repair(report)
            self.alarms.end_repair(report)
        process.kill()

    def _expected(self, process):
        with self.backend(process).connect() as connection:
            plans = [Plan(*row) for row in connection.execute("SELECT * FROM plans")]
            suspects = {name for (name,) in connection.execute(BEING_REPAIRED)}
        self._cancel_a_missing_timer(process, suspects.intersection(NAMES))
        wait(process.sleep(process.random.choice((0.0, 0.1, 0.3, 1.0))))
        for plan in plans:
            yield plan.name, plan.arguments

    def _cancel_a_missing_timer(self, process, names):
        """This leaves the timer absent, so only its placeholder tells the repair about it."""
        missing = sorted(name for name in names if read_timer(self.world, name) is None)
        if missing and process.random.random() < 0.5:
            self._transact(process, {missing[0]: None})

    # -- the end ---------------------------------------------------------------------------------

    async def settle(self, process):
        if self._repairing is None:
            await self.alarms.check_alarm(process)
            self._begin_repair()
        model = self.model
        await self.until(process, "the repair does not end", lambda: not model.finished_repairs)
        await self._check_agreement(process)
        while model.left:
            self.world.waits_for = f"force and remove leave {sorted(model.left)}"
            model.forces = True
            model.removes = True
            await self._repair(process)
        await self.alarms.check_end(process)
        await self.until(process, "rows are left", self._waiting_rows)
        await self._check_agreement(process)
        await self.until(process, "timers do not run", self.model.idle_timers)
        count = self.alarms.counts().cluster
        await in_thread(self.world, partial(self._transact, process, dict.fromkeys(ALL_NAMES)))
        await self.until(process, "rows are left", self._waiting_rows)
        await self.until(
            process, "activity leaves no trace", lambda: self.alarms.counts().cluster < count + 2
        )
        await self.check_database(process)

    async def _check_agreement(self, process):
        await self.until(process, "changes are not relayed", lambda: sorted(self.waiting_names()))
        await self.until(process, "timers differ from their plans", self.model.differences)

    def _waiting_rows(self):
        return self.database.rows("SELECT name FROM uring_outbox")

    def is_permanent(self, key):
        return super().is_permanent(key) or key == f"{PREFIX}options"
