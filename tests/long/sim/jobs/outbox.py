"""Timers that are changed in transactions, and run by atomic jobs."""

import sqlite3
from contextlib import suppress
from functools import partial

from tests.long.sim.jobs.atomic import AtomicWorkload
from tests.long.sim.jobs.attempts import OF_CALLBACKS, perform
from tests.long.sim.jobs.database import in_thread, wait
from tests.long.sim.jobs.timers import TimerWorkload
from uring.integrations.sql.outbox import Outbox, sets_by_digest
from uring.integrations.sql.preparation import end_preparation
from uring.integrations.sql.timer_changes import rows_to_cancel, rows_to_set


class Rollback(Exception):
    pass


class OutboxWorkload(AtomicWorkload, TimerWorkload):
    is_ordered = True

    # -- workers ---------------------------------------------------------------------------------

    def _work(self, process, run, connection):
        end_preparation(run)
        attempt = self.model.begin(process, run)
        self.shutdowns.maybe_stop(attempt)
        try:
            connection.execute("INSERT INTO effects VALUES (:run)", run=run.id)
            is_sane = abs(process.skew) < 10
            if self.world.faults.active and is_sane and process.random.random() < 0.1:
                self.count("jobs that set their own timer")
                self._write(process, connection, run.timer)
        except Exception:
            attempt.outcome = "fail"
            attempt.ended = self.world.now
            raise
        self._perform(attempt, connection, self.behaviours)

    async def _on_give_up(self, process, run, error):
        work = partial(self._call_back, error)
        await in_thread(self.world, partial(self._call, work, process, run))

    def _call_back(self, error, process, run, connection):
        end_preparation(run)
        attempt = self.calls.begin(process, run, error)
        connection.execute("INSERT INTO effects VALUES (:call)", call=run.key)
        self._perform(attempt, connection, OF_CALLBACKS)

    def _perform(self, attempt, connection, behaviours):
        wait(perform(attempt, behaviours))
        # An atomic job has succeeded only once its transaction has committed.
        attempt.outcome = "uncommitted"
        connection.when_committed.append(partial(setattr, attempt, "outcome", "succeed"))

    # -- callers ---------------------------------------------------------------------------------

    async def act(self, process):
        with suppress(sqlite3.OperationalError, Rollback):
            await in_thread(self.world, partial(self._transact, process))

    def _transact(self, process):
        random = process.random
        with self.backend(process).connect() as connection, connection.atomic():
            name = random.choice(self.names)
            if random.random() < 0.15:  # restart a recurring timer
                self._write(process, connection, name, cancels=True)
                self._write(process, connection, name, cancels=False, recurs=True)
            for _ in range(random.choice((1, 1, 2, 4))):
                name = random.choice((name, random.choice(self.names)))
                with suppress(Rollback), connection.atomic():
                    self._write(process, connection, name)
                    self._maybe_roll_back(process)
            self._maybe_roll_back(process)
        self.count("commits")

    def _maybe_roll_back(self, process):
        if process.random.random() < 0.1:
            process.note("rolls back")
            self.count("rollbacks")
            raise Rollback

    def _write(self, process, connection, name, cancels=None, recurs=False):
        timers = self.timers(process)
        if process.random.random() < 0.25 if cancels is None else cancels:
            process.note(f"cancels {name}")
            call = self.model.new_call(name, None)
            rows = rows_to_cancel(timers, name)
        else:
            call, arguments = self.new_set(process, name, recurs)
            rows = rows_to_set(timers, name, arguments)
        outbox = Outbox(self.backend(process))
        outbox.add(connection, rows)
        connection.when_committed.append(partial(self._committed, process, call))
        connection.on_commit(partial(outbox.after_commit, sets_by_digest(rows)))

    def _committed(self, process, call):
        process.note(f"commits {call.name} version {call.version}")
        self.model.open(call)

    async def _cancel(self, process, name):
        def cancel():
            with self.backend(process).connect() as connection, connection.atomic():
                self._write(process, connection, name, cancels=True)

        await in_thread(self.world, cancel)

    # -- the end ---------------------------------------------------------------------------------

    def _pending(self):
        try:
            return self.database.rows("SELECT name FROM uring_outbox") or self.model.unfinished()
        except sqlite3.OperationalError:
            return "the database is locked"

    async def check_reports(self, process):
        self.set_database_fault("away")
        await process.sleep(9)
        for each in self.world.processes():
            problems = str(each.client.health().problems)
            self.require("outbox" in problems, f"{each.name} does not report its database")
        published = str(
            [it for key, it in self.world.values.items() if key.startswith("problems/")]
        )
        self.require("outbox" in published, "the doctor cannot see that the database is away")
        self.set_database_fault(None)

    async def settle(self, process):
        self.limits.raise_rate()
        await self.until(process, "timers do not finish", self._pending)
        self.model.check_last_calls()
        self.model.check_requests()
        await self._remove_all(process)
        await self.until(process, "rows are left", self._pending)
        await self.check_database(process)
