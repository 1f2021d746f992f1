"""Starting and stopping the worker, and jobs that are declared while it runs."""

import asyncio
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue

from tests.integrations.sqlalchemy.asyncio_support import AsyncTestCase, in_loop
from tests.integrations.sqlalchemy.outbox_support import OutboxTestCase
from tests.integrations.sqlalchemy.support import Base, Effect
from tests.selection import slow
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS, wait_until

FORKING = """
import os, signal, sys, threading
from sqlalchemy import MetaData, NullPool, create_engine
from sqlalchemy.orm import sessionmaker
from uring.client.sync import Client
from uring.integrations.sqlalchemy import Database

engine = create_engine(sys.argv[1], poolclass=NullPool)
database = Database(Client(), sessionmaker(engine), MetaData())
database.schedule(cron="0 3 1 1 *", name="yearly")(lambda run, session: None)
with database:
    if os.fork():
        print("child:", os.wait()[1])
    else:
        signal.alarm(int(sys.argv[2]))
        if sys.argv[3] == "start":
            called = threading.Event()
            own = database.timers("own")
            own.set(None, "a", after=0)
            with database:
                own.handler()(lambda run, session: called.set())
                called.wait()
"""


class BlockingTests(OutboxTestCase):
    @slow
    def test_jobs_declared_after_the_start_run_until_the_end_of_the_block(self):
        calls = SimpleQueue()
        self.timers.set(None, "a", after=0)
        with self.database:
            self.timers.handler()(lambda run, session: calls.put(run.timer))
            self.assertEqual(calls.get(timeout=WAIT_SECONDS), "a")
            self.database.schedule(every=1, name="late", atomic=False)(calls.put)
            run = calls.get(timeout=WAIT_SECONDS)
            self.assertEqual(run.name, "late")
        self.assertFalse(any(each._is_running for each in self.client._core._context.state.workers))

    @slow
    def test_items_declared_after_the_start_are_relayed_and_served(self):
        served = SimpleQueue()
        self.leave_behind(self.timers.set, "a", after=60)
        pool = self.enterContext(ThreadPoolExecutor(1))
        self.addCleanup(self.database.stop)
        worker = pool.submit(self.database.run)
        wait_until(self.stored)

        accounts = self.database.assignments("accounts", count=1)
        Base.metadata.create_all(self.engine)
        self.leave_behind(accounts.add, "ada")
        wait_until(lambda: accounts.get("ada"))

        @accounts.handler
        def poll(account):
            served.put(account)
            account.wait_lost()

        account = served.get(timeout=WAIT_SECONDS)
        self.database.stop()
        worker.result(WAIT_SECONDS)
        self.assertFalse(account.is_held)

    def test_stop_before_the_start_does_not_end_the_next_run(self):
        calls = SimpleQueue()
        self.timers.handler()(lambda run, session: calls.put(run.timer))
        self.timers.set(None, "a", after=0.3)
        self.database.stop()
        pool = self.enterContext(ThreadPoolExecutor(1))
        self.addCleanup(self.database.stop)
        pool.submit(self.database.run)
        self.assertEqual(calls.get(timeout=WAIT_SECONDS), "a")

    @slow
    def test_advance_waits_for_a_timer_that_was_set_during_an_outage(self):
        calls = []
        self.timers.handler(atomic=False)(lambda run: calls.append(run.timer))
        with self.database, self.assertLogs("uring"):
            with self.node.unreachable():
                self.commit(self.timers.set, "a", after=3600)
            self.node.advance(hours=2)
            self.assertEqual(calls, ["a"])

    def run_forking_program(self, action):
        arguments = [self.url, str(int(WAIT_SECONDS)), action]
        program = [sys.executable, "-W", "ignore", "-c", FORKING, *arguments]
        return subprocess.check_output(program, text=True, timeout=TEST_SECONDS)

    @slow
    def test_forked_child_leaves_the_block_of_its_parent(self):
        self.assertEqual(self.run_forking_program("leave"), "child: 0\n")

    @slow
    def test_forked_child_can_start_a_worker_of_its_own(self):
        self.assertEqual(self.run_forking_program("start"), "child: 0\n")


@slow
class AsyncioTests(AsyncTestCase):
    @in_loop
    async def test_handler_declared_in_another_thread_after_the_start_runs(self):
        async def remind(run, session):
            session.add(Effect(text=run.timer))

        await self.timers.set(None, "a", after=0)
        async with self.database:
            await asyncio.to_thread(self.timers.handler(), remind)
            await self.until(self.effects, ["a"])

    @in_loop
    async def test_another_thread_can_stop_the_worker(self):
        is_running = asyncio.Event()

        @self.timers.handler(atomic=False)
        async def remind(run):
            is_running.set()

        await self.timers.set(None, "a", after=0)
        worker = asyncio.create_task(self.database.run())
        await is_running.wait()
        await asyncio.to_thread(self.database.stop)
        await worker
