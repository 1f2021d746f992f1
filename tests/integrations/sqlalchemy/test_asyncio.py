"""``AsyncDatabase``, with aiosqlite and asyncpg."""

import asyncio
import time

from sqlalchemy import event
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.util import await_only

from tests.integrations.sqlalchemy.asyncio_support import AsyncTestCase, in_loop
from tests.integrations.sqlalchemy.support import EFFECTS, Effect
from tests.selection import slow
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS
from uring.client.asyncio import GiveUp, LockLost, LockTimeout, Snooze
from uring.client.jobs import time_travel
from uring.integrations.sql import outbox_sweeper
from uring.integrations.sql.outbox import Outbox
from uring.integrations.sql.outbox_table import OutboxTable
from uring.testing import fresh_node


@slow
class LeftoverTests(AsyncTestCase):
    @staticmethod
    async def commit_during_an_outage(case):
        with case.node.unreachable():
            async with case.sessions.begin() as session:
                await case.timers.set(session, "a", after=60)
        case.sweepers = list(time_travel.outboxes)  # or a collection could remove them

    def assert_advances(self, node):
        self.assertTrue(self.sweepers)
        node.advance(hours=1, timeout=WAIT_SECONDS)

    def test_advance_ignores_the_outbox_of_an_event_loop_that_has_ended(self):
        asyncio.run(self.with_tables(self.commit_during_an_outage))
        self.assert_advances(self.node)

    def test_advance_ignores_the_outbox_of_an_earlier_test_whose_loop_stays_open(self):
        with asyncio.Runner() as runner:
            with fresh_node() as self.node:
                runner.run(self.with_tables(self.commit_during_an_outage))
            with fresh_node() as node:
                self.assert_advances(node)


@slow
class SqliteTests(AsyncTestCase):
    @in_loop
    async def test_only_committed_changes_take_effect(self):
        async with self.sessions() as session:
            await self.timers.set(session, "rolled back", after=60)
            await session.rollback()
            await self.timers.set_many(session, {"a": {"after": 60}, "b": {"every": 60}})
            await self.timers.cancel(session, "b")
            await session.commit()
        self.assertEqual((await self.names(), await self.database.backlog()), (["a"], (0, 0)))

    @in_loop
    async def test_worker_relays_leftovers_and_can_start_again(self):
        @self.timers.handler()
        async def remind(run, session):
            session.add(Effect(text=run.timer))
            if run.timer == "a":
                await self.timers.cancel(session, "a")

        for expected in ["a"], ["a", "b"]:
            async with self.engine.begin() as connection, AsyncSession(connection) as session:
                await self.timers.set(session, expected[-1], after=0)
            async with self.database:
                await self.until(self.effects, expected)

    @in_loop
    async def test_commit_succeeds_during_an_outage(self):
        with self.node.unreachable():
            async with self.sessions.begin() as session:
                await self.timers.set(session, "a", after=60)
        await self.until(self.names, ["a"])

    @in_loop
    async def test_slow_query_does_not_stop_the_relay_before_its_row_is_due(self):
        def backlog(table):
            found = original(table)
            time.sleep(1.5)
            return found

        original = OutboxTable.backlog
        self.patch(OutboxTable, "backlog", backlog)
        self.patch(Outbox, "_relay_quickly", lambda *arguments: False)
        async with self.sessions.begin() as session:
            await self.timers.set(session, "a", after=60)
        await self.until(self.names, ["a"])

    @in_loop
    async def test_hanging_sweep_is_replaced_and_returns_its_connection(self):
        connections = []

        def hang_once(table):
            if not connections:
                with table.backend.connect() as connection:
                    connections.append(connection.driver())
                    try:
                        table.backend.wait(asyncio.Event().wait())
                    finally:
                        has_ended.set()
            return reserve_leftovers(table)

        has_ended = asyncio.Event()
        reserve_leftovers = OutboxTable.reserve_leftovers
        self.patch(OutboxTable, "reserve_leftovers", hang_once)
        self.patch(outbox_sweeper, "SILENCE_SECONDS", 2)
        async with self.engine.begin() as connection, AsyncSession(connection) as session:
            await self.timers.set(session, "a", after=60)
        async with self.database:
            await self.until(self.names, ["a"])
            await has_ended.wait()

    @in_loop
    async def test_snooze_and_give_up_roll_back_and_retry_runs_again(self):
        outcomes = [Snooze(0), GiveUp("no")]

        @self.timers.handler(retries=5)
        async def remind(run, session):
            session.add(Effect(text=f"{len(outcomes)} left"))
            await session.flush()
            if outcomes:
                raise outcomes.pop(0)

        await self.timers.set(None, "a", after=0)
        async with self.database:
            await self.until(self.timers.retry_failed, 1)
            await self.until(self.effects, ["0 left"])

    @in_loop
    async def test_job_that_passes_its_time_limit_is_rolled_back(self):
        is_cancelled = asyncio.Event()

        @self.timers.handler(time_limit=2)
        async def remind(run, session):
            session.add(Effect(text="late"))
            await session.flush()
            try:
                await asyncio.sleep(TEST_SECONDS)
            finally:
                is_cancelled.set()

        await self.timers.set(None, "a", after=0)
        async with self.database:
            await self.until(self.timers.retry_failed, 1)
            await is_cancelled.wait()
        self.assertEqual(await self.effects(), [])

    @in_loop
    async def test_run_job_returns_the_result(self):
        @self.database.schedule(every=3600)
        async def hourly(run, session):
            session.add(Effect(text="once"))
            return 17

        self.assertEqual(
            (await self.database.run_job(hourly), await self.effects()), (17, ["once"])
        )
        self.assertRaisesRegex(TypeError, "async def", self.timers.handler(), lambda run, _: None)

    @in_loop
    async def test_holders_take_turns(self):
        async def add_next():
            async with self.sessions.begin() as session, self.database.lock(session, "a"):
                session.add(Effect(text=str(len(list(await session.scalars(EFFECTS))))))

        await asyncio.gather(*(add_next() for _ in range(5)))
        self.assertEqual(await self.effects(), list("01234"))

    @in_loop
    async def test_task_that_waits_for_the_row_of_a_lock_can_be_cancelled(self):
        async def take_lock():
            async with self.sessions.begin() as session, self.database.lock(session, "a"):
                pass

        def cancel_at_write(connection, cursor, statement, *arguments):
            if statement.startswith(("INSERT", "UPDATE")):
                task.cancel()

        async with self.sessions.begin() as first:
            async with self.database.lock(first, "a"):
                pass
            event.listen(self.engine.sync_engine, "before_cursor_execute", cancel_at_write)
            task = asyncio.create_task(take_lock())
            await asyncio.wait([task])
        self.assertRaises(asyncio.CancelledError, task.result)

    @in_loop
    async def test_cancellation_after_a_commit_returns_the_connection_without_an_error(self):
        task = asyncio.create_task(self.database.backlog())

        def cancel_during_reset(*arguments):
            task.cancel()
            await_only(asyncio.sleep(0.01))

        event.listen(self.engine.sync_engine, "reset", cancel_during_reset)
        with self.assertNoLogs("sqlalchemy.pool", "ERROR"):
            await asyncio.wait([task])
        self.assertRaises(asyncio.CancelledError, task.result)
        self.assertEqual(self.engine.pool.checkedout(), 0)

    @in_loop
    async def test_cancellation_interrupts_a_commit_that_hangs(self):
        task = asyncio.create_task(self.database.backlog())

        def cancel_during_commit(connection):
            task.cancel()
            await_only(asyncio.Event().wait())

        event.listen(self.engine.sync_engine, "commit", cancel_during_commit)
        await asyncio.wait([task])
        self.assertRaises(asyncio.CancelledError, task.result)

    @in_loop
    async def test_lost_lock_interrupts_and_undoes_only_its_block(self):
        async with self.sessions.begin() as session, self.sessions() as other:
            async with self.database.lock(session, "b"):
                session.add(Effect(text="before"))
            with self.assertRaises(LockTimeout):
                async with self.database.lock(other, "b", wait=0.3):
                    pass
            with self.assertRaises(LockLost):
                async with self.database.lock(session, "a"):
                    session.add(Effect(text="lost"))
                    await session.flush()
                    self.node.take_away("a")
                    await asyncio.sleep(WAIT_SECONDS)
        self.assertEqual(await self.effects(), ["before"])


class PostgresTests(SqliteTests):
    dialect = "postgresql+asyncpg"
