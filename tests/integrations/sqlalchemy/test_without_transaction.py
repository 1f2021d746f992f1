"""Jobs with ``atomic=False``, and with typed data."""

import asyncio
from unittest import mock

from sqlalchemy.ext.asyncio import AsyncSession

from tests.client.typed_data import Hook
from tests.integrations.sqlalchemy.asyncio_support import AsyncTestCase, in_loop
from tests.integrations.sqlalchemy.outbox_support import OutboxTestCase
from tests.selection import slow
from tests.support.waiting import wait_until
from uring.integrations.sql.outbox import Outbox


async def nothing(*arguments, **options):
    pass


class BlockingTests(OutboxTestCase):
    @slow
    def test_handler_gets_typed_data_and_no_session(self):
        hooks = self.database.timers("hooks", data_type=Hook)
        seen = []

        @hooks.handler(atomic=False)
        def deliver(run):
            seen.append(run.data)

        self.commit(hooks.set, "a", after=0, data=Hook(7))
        self.assertRaises(TypeError, self.commit, hooks.set, "b", after=0, data={"tenant": 7})
        self.commit(hooks.cancel, "b")
        self.database.run_job(deliver, "a")
        with self.database:
            wait_until(lambda: len(seen) == 2)
        self.assertEqual(seen, [Hook(7), Hook(7)])
        self.assertEqual(self.sql("SELECT * FROM uring_fence"), [])

    def test_signature_must_match_the_option(self):
        with self.assertRaises(TypeError) as raised:
            self.timers.handler()(lambda run: None)
        self.assertIn("atomic=False", str(raised.exception))
        self.assertRaises(TypeError, self.timers.handler(atomic=False), lambda run, session: None)

    def test_schedule_can_run_without_a_session(self):
        job = self.database.schedule(every=60, name="tick", atomic=False)(lambda run: run.name)
        self.assertEqual(self.database.run_job(job), "tick")

    @slow
    def test_cancellation_in_the_outbox_stops_the_handler(self):
        self.patch(Outbox, "start_relay", nothing)
        seen = []
        self.timers.handler(atomic=False)(lambda run: seen.append(run.timer))
        self.timers.set_many(None, {"a": {"after": 0}, "b": {"after": 0}})
        self.leave_behind(self.timers.cancel, "a")
        with self.database:
            wait_until(lambda: not self.stored())
        self.assertEqual(seen, ["b"])


class AsyncioTests(AsyncTestCase):
    def add_handler(self):
        seen = []

        @self.timers.handler(atomic=False)
        async def deliver(run):
            seen.append(run.timer)

        return seen

    @slow
    @in_loop
    async def test_cancellation_in_the_outbox_stops_the_handler(self):
        self.patch(Outbox, "start_relay", nothing)
        seen = self.add_handler()
        await self.timers.set_many(None, {"a": {"after": 0}, "b": {"after": 0}})
        async with self.engine.begin() as connection, AsyncSession(connection) as session:
            await self.timers.cancel(session, "a")
        async with self.database:
            await self.until(self.names, [])
        self.assertEqual(seen, ["b"])

    @slow
    @in_loop
    async def test_handler_runs_while_the_database_hangs(self):
        seen = self.add_handler()
        answered = asyncio.Event()
        wait = self.database._blocking._application.backend.wait
        module = "uring.integrations.sql.pending_cancellations"
        self.enterContext(mock.patch("uring.integrations.sqlalchemy.backend.WAIT_SECONDS", 0.05))
        self.enterContext(
            mock.patch(f"{module}.OutboxReader._read", lambda *_: wait(answered.wait()))
        )
        await self.timers.set(None, "a", after=0)
        with self.assertLogs("uring", "WARNING"):
            async with self.database:
                await self.until(self.names, [])
        answered.set()
        self.assertEqual(seen, ["a"])
