"""The base class of the workloads that have a database."""

from collections import Counter
from functools import partial

from tests.long.sim.jobs.alarm_model import COUNTERS, AlarmModel
from tests.long.sim.jobs.database import Database, SimBackend, in_thread
from tests.long.sim.jobs.timer_model import PREFIX
from tests.long.sim.jobs.workload import Workload
from uring.integrations.sql.atomic_jobs import AtomicJob
from uring.integrations.sql.divergence.detector import CHECK_SECONDS, Detector
from uring.integrations.sql.outbox import Outbox
from uring.integrations.sql.preparation import begin_preparation

IDLE_SHARE = 0.15
"""The share of runs with one node that end with an idle period.  More nodes make it expensive."""


class AtomicWorkload(Workload):
    """Relays, detects divergence, and passes an atomic job to the subclass's ``run_worker``."""

    has_database = True

    def __init__(self, world):
        super().__init__(world)
        self.database = Database(world, has_wal=self.random.random() < 0.5)
        self.alarms = AlarmModel(self)
        self._backends = {}
        self._puts = []

    def changed(self, revision, values):
        super().changed(revision, values)
        self.alarms.changed(values)
        self._puts += [key for key, value in values.items() if value is not None]

    def backend(self, process):
        if process not in self._backends:
            self._backends[process] = SimBackend(self.database, process)
        return self._backends[process]

    def set_database_fault(self, fault):
        self.database.fault = fault

    def close(self):
        self.database.close()

    async def serve(self, process):
        outbox = Outbox(self.backend(process))

        async def job(run):
            await in_thread(self.world, partial(self._call, self._work, process, run))

        await outbox.start_relay()
        detector = await Detector.of(self.backend(process))
        await detector.start(lambda: [self.timers(process).name])
        await self.run_worker(process, job)
        await outbox.stop_relay()
        await detector.stop()

    def _call(self, work, process, run):
        """Do what the frameworks' integrations do around a handler."""
        backend = self.backend(process)
        begin_preparation(run)
        with backend.connect() as connection:
            job = partial(work, process, run, connection)
            AtomicJob(backend, connection, run, is_local=False).call_once(job)

    def _work(self, process, run, connection):
        """Do a job's work, which includes a row in ``effects``."""
        raise NotImplementedError

    async def check_database(self, process):
        """Make the final checks, when all timers are gone."""
        effects = Counter(run for (run,) in self.database.rows("SELECT run FROM effects"))
        repeated = [effect for effect, count in effects.items() if count > 1]
        self.require(not repeated, f"effects are repeated: {repeated}")
        if self.world.size == 1 and self.random.random() < IDLE_SHARE:
            await self._check_idleness(process)
        self.alarms.check_logs()

    async def _check_idleness(self, process):
        await process.sleep(CHECK_SECONDS + 2)  # a killed process may have left a step unfinished
        self._puts.clear()
        version = self.database.rows("PRAGMA data_version")
        await process.sleep(CHECK_SECONDS + 1)
        is_unchanged = self.database.rows("PRAGMA data_version") == version
        self.require(is_unchanged, "an idle program writes to the database")
        self.require(not self._puts, f"an idle program writes {self._puts}")
        self.count("idle periods")

    def is_permanent(self, key):
        return super().is_permanent(key) or key.startswith((f"{PREFIX}outbox/", COUNTERS))
