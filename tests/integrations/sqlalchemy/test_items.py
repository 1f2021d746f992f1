"""Items that commit with a session, and the worker that serves them."""

import asyncio
import contextlib
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from queue import SimpleQueue
from unittest import mock

from sqlalchemy import MetaData, text
from sqlalchemy.exc import DBAPIError, InvalidRequestError
from sqlalchemy.orm import scoped_session

from tests.integrations.sqlalchemy.asyncio_support import AsyncTestCase, in_loop
from tests.integrations.sqlalchemy.outbox_support import OutboxTestCase, full_cluster
from tests.integrations.sqlalchemy.support import EFFECTS, Base, Effect
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client import LockLost
from uring.client.assignments.assignment import Assignment
from uring.client.partitions.partitions import Partitions
from uring.errors import Forbidden, Unavailable
from uring.integrations.sql import (
    fence_table,
    outbox_problems,
    outbox_relay,
    outbox_sweeper,
    owned_items,
)
from uring.integrations.sql.item_changes import change_items
from uring.integrations.sql.outbox_table import OutboxTable
from uring.integrations.sqlalchemy import Database


@dataclass
class Plan:
    seconds: int


class ItemTestCase(OutboxTestCase):
    def setUp(self):
        super().setUp()
        self.accounts = self.database.assignments("accounts", count=2)
        self.addCleanup(Base.metadata.remove, Base.metadata.tables["uring_item_outbox"])
        Base.metadata.create_all(self.engine)

    def items(self):
        return {each.name: each.data for each in self.accounts.list()}

    def effects(self):
        with self.sessions() as session:
            return list(session.scalars(EFFECTS))

    def revision(self):
        [item] = self.client.keys("assignments/accounts/items/")
        return item.revision


class SqliteChangeTests(ItemTestCase):
    @slow
    def test_changes_take_effect_with_the_commit(self):
        with self.sessions.begin() as session:
            self.accounts.add(session, "a/ü", data={"b": 1, "a": [2.5, None]})
            self.accounts.add(session, "b")
            self.timers.set(session, "a", after=60)
            self.assertEqual(self.items(), {})
        self.assertEqual(self.items(), {"a/ü": {"a": [2.5, None], "b": 1}, "b": None})
        self.assertEqual(self.stored(), {"a": None})
        self.commit(self.accounts.remove, "a/ü")
        self.assertEqual(self.items(), {"b": None})
        self.assertEqual(self.database.backlog().size, 0)

    @slow
    def test_last_of_the_waiting_changes_wins(self):
        self.leave_behind(self.accounts.add, "a", data=1)
        self.leave_behind(self.accounts.remove, "a")
        self.leave_behind(self.accounts.add, "a", data=2)
        self.leave_behind(self.accounts.add, "b")
        self.leave_behind(self.accounts.remove, "b")
        self.assertEqual(self.database.backlog().size, 2)
        self.assertEqual(self.sql("SELECT * FROM uring_outbox"), [])
        self.relay()
        self.assertEqual(self.items(), {"a": 2})

    @slow
    def test_equal_data_does_not_rewrite_the_item(self):
        self.accounts.add(None, "a", data={"x": 1, "y": "é"})
        before = self.revision()
        self.commit(self.accounts.add, "a", data={"y": "é", "x": 1})
        self.assertEqual(self.revision(), before)
        self.commit(self.accounts.add, "a", data=2)
        self.assertEqual(self.items(), {"a": 2})

    @slow
    def test_item_that_is_removed_and_added_again_is_restarted(self):
        self.accounts.add(None, "a", data=1)
        before = self.revision()
        with self.sessions.begin() as session:
            self.accounts.remove(session, "a")
            self.accounts.add(session, "a", data=1)
        self.assertGreater(self.revision(), before)

    @slow
    def test_many_large_items_are_relayed(self):
        expected = {
            f"{number:01000}": "x" * (60_000 if number < 40 else 1) for number in range(150)
        }
        with self.sessions.begin() as session:
            for name, data in expected.items():
                self.accounts.add(session, name, data=data)
        self.assertEqual(self.items(), expected)

    @slow
    def test_immediate_change_follows_a_waiting_one(self):
        self.leave_behind(self.accounts.add, "a")
        self.accounts.remove(None, "a")
        self.relay()
        self.assertEqual(self.items(), {})

    @slow
    def test_repeated_relay_does_not_undo_a_later_change(self):
        self.leave_behind(self.accounts.add, "a")
        self.relay_and_die()
        self.assertTrue(self.client.assignments("accounts").remove("a"))
        self.relay()
        self.assertEqual(self.items(), {})
        self.assertEqual(self.database.backlog().size, 0)

    def test_slow_relay_does_not_undo_a_later_change(self):
        self.leave_behind(self.accounts.add, "a")
        change = outbox_relay.Relay._change

        def overtaken(relay, keys, changes):
            patch.restore()
            self.commit(self.accounts.remove, "a")
            return change(relay, keys, changes)

        patch = self.patch(outbox_relay.Relay, "_change", overtaken)
        with mock.patch.object(outbox_relay, "change_items", wraps=change_items) as calls:
            self.relay()
        self.assertEqual(calls.call_count, 2)
        self.assertEqual(self.items(), {})

    @slow
    def test_full_cluster_accepts_a_removal(self):
        self.accounts.add(None, "a")
        with full_cluster():
            self.commit(self.accounts.remove, "a")
            self.assertEqual(self.items(), {})

    @slow
    def test_invalid_arguments_are_refused_before_the_commit(self):
        plans = self.database.assignments("plans", data_type=Plan)
        with self.sessions.begin() as session:
            self.assertRaises(ValueError, self.accounts.add, session, "")
            self.assertRaises(TypeError, self.accounts.remove, session, 42)
            self.assertRaises(TypeError, self.accounts.add, session, "a", data=object())
            self.assertRaises(TypeError, plans.add, session, "a", data=7)
            plans.add(session, "b", data=Plan(7))
        self.assertEqual([(each.name, each.data) for each in plans.list()], [("b", Plan(7))])
        self.assertRaises(ValueError, self.database.assignments, "a/b")

    def test_only_programs_with_assignments_need_the_table(self):
        self.sql("DROP TABLE uring_item_outbox")
        with self.assertRaisesRegex(InvalidRequestError, "uring_item_outbox"):
            self.commit(self.accounts.add, "a")
        self.assertRaisesRegex(InvalidRequestError, "uring_item_outbox", self.database.run)
        metadata = MetaData()
        with Database(self.client, self.sessions, metadata) as other:
            self.assertEqual(other.backlog().size, 0)
        self.assertNotIn("uring_item_outbox", metadata.tables)

    @slow
    def test_health_covers_the_outbox_of_items(self):
        self.leave_behind(self.accounts.add, "a")
        self.assertTrue(self.database.health())
        self.sql("UPDATE uring_item_outbox SET created = created - 60000")
        self.assertIn("behind", self.database.health().problems[0])
        self.sql("DROP TABLE uring_item_outbox")
        self.assertIn("uring_item_outbox", self.database.health().problems[0])

    def test_wrong_handlers_are_refused(self):
        async def coroutine(item): ...

        self.assertRaises(TypeError, self.accounts.handler, coroutine)
        self.assertRaises(TypeError, self.accounts.handler, lambda item, session: None)
        self.assertRaises(TypeError, self.accounts.handler(retries=3), lambda item: None)
        self.accounts.handler(max_items=5)(lambda item: None)
        self.assertRaises(ValueError, self.accounts.handler, lambda item: None)

    def test_run_handler_runs_one_round(self):
        @self.accounts.handler
        def poll(account):
            while account.is_held:
                with account.transaction() as session:
                    session.add(Effect(text=f"{account.name} {account.data}"))
                account.wait_lost(3600)

        self.leave_behind(self.accounts.add, "a", data=1)
        self.accounts.run_handler("a")
        self.accounts.run_handler("b", data=2)
        self.assertEqual(self.effects(), ["a 1", "b 2"])

    @slow
    def test_run_handler_refuses_stored_data_that_does_not_fit(self):
        plans = self.database.assignments("plans", data_type=Plan)
        plans.handler(lambda plan: None)
        self.client.assignments("plans").add("a", {"seconds": "many"})
        self.assertRaisesRegex(TypeError, "seconds", plans.run_handler, "a")


@slow
class PostgresChangeTests(SqliteChangeTests):
    dialect = "postgresql+psycopg"


@slow
class SqliteWorkerTests(ItemTestCase):
    def setUp(self):
        super().setUp()
        self.patch(outbox_sweeper, "SWEEP_SECONDS", 0.05)
        self.patch(outbox_problems, "GRACE_SECONDS", 0)
        self.owned = SimpleQueue()

    def hold(self, account):
        self.owned.put(account)
        account.wait_lost()

    def serve_one(self):
        self.accounts.handler(self.hold)
        self.leave_behind(self.accounts.add, "a", data=1)
        self.enterContext(self.database)
        return self.owned.get(timeout=WAIT_SECONDS)

    def write(self, account, text):
        with account.transaction() as session:
            session.add(Effect(text=text))

    def test_worker_relays_and_serves_items_until_they_are_removed(self):
        account = self.serve_one()
        self.assertEqual((account.name, account.data), ("a", 1))
        self.assertEqual(self.accounts.owner("a").token, account.token)
        self.write(account, "held")
        self.commit(self.accounts.remove, "a")
        self.assertTrue(account.wait_lost(WAIT_SECONDS))
        self.assertRaises(LockLost, self.write, account, "lost")
        self.assertEqual(self.effects(), ["held"])

    def test_owner_that_missed_its_loss_cannot_commit_after_a_later_one(self):
        old = self.serve_one()
        self.write(old, "old")
        self.commit(self.accounts.add, "a", data=2)
        new = self.owned.get(timeout=WAIT_SECONDS)
        self.write(new, "new")
        with mock.patch.object(Assignment, "is_held", True):
            self.assertRaises(LockLost, self.write, old, "late")
        self.write(new, "again")
        self.assertEqual(self.effects(), ["old", "new", "again"])

    def test_block_cannot_end_its_own_transaction(self):
        account = self.serve_one()
        for end in "commit", "rollback":
            with self.assertRaises(InvalidRequestError), account.transaction() as session:
                getattr(session, end)()
                session.add(Effect(text=end))
        self.assertEqual(self.effects(), [])

    def test_block_that_catches_a_database_error_commits_or_raises(self):
        account = self.serve_one()
        expected = []
        with contextlib.suppress(InvalidRequestError):
            with account.transaction() as session:
                session.add(Effect(text="charged"))
                session.flush()
                with contextlib.suppress(DBAPIError):
                    session.execute(text("SELECT * FROM missing"))
            expected = ["charged"]
        self.assertEqual(self.effects(), expected)

    def test_wait_for_the_row_is_a_problem_until_it_ends(self):
        self.patch(fence_table, "ROW_SECONDS", 0.02)
        self.patch(owned_items, "GRACE_SECONDS", 0)
        account = self.serve_one()
        pool = self.enterContext(ThreadPoolExecutor(1))
        with self.assertLogs("uring"), account.transaction():
            blocked = pool.submit(self.write, account, "second")
            wait_until(lambda: "another transaction" in str(self.client.health().problems))
        blocked.result(WAIT_SECONDS)
        wait_until(self.client.health)

    def test_handler_can_remove_its_item_in_its_transaction(self):
        account = self.serve_one()
        with account.transaction() as session:
            session.add(Effect(text="last"))
            self.accounts.remove(session, account.name)
        self.assertEqual(self.effects(), ["last"])
        self.assertEqual(self.items(), {})

    def test_stopped_worker_gives_its_items_up_and_can_start_again(self):
        self.accounts.handler(self.hold)
        self.accounts.add(None, "a")
        handler = signal.getsignal(signal.SIGTERM)
        for _ in range(2):
            with self.database:
                account = self.owned.get(timeout=WAIT_SECONDS)
                self.assertIs(signal.getsignal(signal.SIGTERM), handler)
            self.assertFalse(account.is_held)
            self.assertIsNone(self.accounts.owner("a"))

    def test_worker_waits_for_the_cluster(self):
        create = Partitions._create_and_join

        async def fail_once(partitions):
            patch.restore()
            raise Unavailable("no node answers")

        patch = self.patch(Partitions, "_create_and_join", fail_once)
        self.assertTrue(self.serve_one().is_held)
        self.assertIs(Partitions._create_and_join, create)

    def test_failure_of_the_items_stops_the_whole_worker(self):
        self.timers.handler()(lambda run, session: None)
        self.accounts.handler(lambda account: sys.exit(3))
        self.accounts.add(None, "a")
        self.assertEqual(self.assertRaises(SystemExit, self.database.run).code, 3)

    def test_scoped_session_is_that_of_the_transaction(self):
        scoped = scoped_session(self.sessions)
        accounts = Database(self.client, scoped, Base.metadata).assignments("accounts")

        @accounts.handler
        def poll(account):
            with account.transaction():
                scoped.add(Effect(text=account.name))
                scoped.commit()
                if account.data:
                    raise ConnectionError

        accounts.run_handler("kept", data=False)
        self.assertRaises(ConnectionError, accounts.run_handler, "dropped", data=True)
        self.assertEqual(self.effects(), ["kept"])

    def test_change_that_commits_during_an_outage_arrives_afterwards(self):
        with self.node.unreachable():
            self.commit(self.accounts.add, "a", data=1)
            self.assertEqual(self.database.backlog().size, 1)
        wait_until(lambda: not self.database.backlog().size)
        self.assertEqual(self.items(), {"a": 1})

    def test_stuck_row_is_reported_until_it_is_relayed(self):
        self.leave_behind(self.accounts.add, "a")
        self.sql("UPDATE uring_item_outbox SET created = created - 60000")
        skipping = self.patch(OutboxTable, "reserve_leftovers", lambda table: [])
        with self.database:
            wait_until(lambda: "the item 'a' in 'accounts'" in str(self.client.health().problems))
            skipping.restore()
            wait_until(lambda: self.client.health().ok and self.items())


class PostgresWorkerTests(SqliteWorkerTests):
    dialect = "postgresql+psycopg"


@slow
class AsyncSqliteTests(AsyncTestCase):
    def setUp(self):
        super().setUp()
        self.accounts = self.database.assignments("accounts", data_type=Plan, count=2)
        self.addCleanup(Base.metadata.remove, Base.metadata.tables["uring_item_outbox"])

    @in_loop
    async def test_removal_cancels_the_handler_and_rolls_its_transaction_back(self):
        is_inside = asyncio.Event()
        has_ended = asyncio.Event()

        @self.accounts.handler
        async def poll(account):
            async with account.transaction() as session:
                session.add(Effect(text=f"{account.name} {account.data.seconds}"))
            try:
                async with account.transaction() as session:
                    session.add(Effect(text="interrupted"))
                    await session.flush()
                    is_inside.set()
                    await asyncio.Future()
            finally:
                has_ended.set()

        async with self.database:
            async with self.sessions.begin() as session:
                await self.accounts.add(session, "a", data=Plan(7))
            await is_inside.wait()
            self.assertEqual((await self.accounts.get("a")).data, Plan(7))
            self.assertIsNotNone(await self.accounts.owner("a"))
            await self.accounts.remove(None, "a")
            await has_ended.wait()
        self.assertEqual(await self.effects(), ["a 7"])
        self.assertEqual(await self.accounts.list(), [])

    @in_loop
    async def test_cancelled_worker_gives_its_items_up(self):
        owned = asyncio.Queue()

        @self.accounts.handler
        async def poll(account):
            owned.put_nowait(account)
            await account.wait_lost()

        await self.accounts.add(None, "a", data=Plan(1))
        running = asyncio.create_task(self.database.run())
        account = await owned.get()
        running.cancel()
        await asyncio.wait([running])
        self.assertFalse(account.is_held)

    @in_loop
    async def test_refused_token_stops_the_worker(self):
        async def refuse(partitions):
            raise Forbidden("the token does not cover the partitions")

        @self.accounts.handler
        async def poll(account): ...

        self.patch(Partitions, "_create_and_join", refuse)
        with self.assertRaises(Forbidden):
            await self.database.run()

    @in_loop
    async def test_run_handler_runs_one_round(self):
        @self.accounts.handler
        async def poll(account):
            await account.wait_lost(3600)
            return account.data

        self.assertEqual(await self.accounts.run_handler("a", data=Plan(1)), Plan(1))


class AsyncPostgresTests(AsyncSqliteTests):
    dialect = "postgresql+asyncpg"
