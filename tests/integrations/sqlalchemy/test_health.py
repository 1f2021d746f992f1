"""``health()`` and the health port."""

import asyncio
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

import flask
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy import MetaData

from contrib.cluster import free_ports
from tests.integrations.sqlalchemy.asyncio_support import AsyncTestCase, in_loop
from tests.integrations.sqlalchemy.outbox_support import OutboxTestCase
from tests.integrations.sqlalchemy.support import Base
from tests.selection import slow
from tests.support.probes import probe
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS, wait_until
from uring.client.sync import Client
from uring.client.workers import restarts
from uring.integrations.application import probes
from uring.integrations.sql import bounded_calls, health
from uring.integrations.sqlalchemy import Database

FORKING = """
import os, sys
from sqlalchemy import MetaData, NullPool, create_engine
from sqlalchemy.orm import sessionmaker
from uring.client.sync import Client
from uring.integrations.sql import bounded_calls
from uring.integrations.sqlalchemy import Database

bounded_calls.WAIT_SECONDS = 20
engine = create_engine(sys.argv[1], poolclass=NullPool)
database = Database(Client(), sessionmaker(engine), MetaData())
database.health()
if os.fork():
    os.wait()
else:
    print(database.health().problems)
"""


class BlockingTests(OutboxTestCase):
    @slow
    def test_old_change_in_the_outbox_is_a_problem_until_it_is_relayed(self):
        self.leave_behind(self.timers.set, "a", after=60)
        self.sql("UPDATE uring_outbox SET created = created - 60000")
        [problem] = self.database.health().problems
        self.assertRegex(problem, r"outbox of the database is \d+ s behind")
        self.assertEqual(problem.kind, "outbox")
        self.relay()
        self.assertTrue(self.database.health())

    def leave_old_rows(self, *names):
        self.leave_behind(self.timers.set_many, {name: {"after": 60} for name in names})
        self.sql("UPDATE uring_outbox SET created = created - 60000")

    def before_each_query(self, function):
        """Call ``function`` between the health check's queries, as a concurrent relay would."""
        call = bounded_calls.BoundedCalls.call

        def call_both(calls, query):
            function()
            return call(calls, query)

        self.patch(bounded_calls, "WAIT_SECONDS", WAIT_SECONDS)
        self.patch(bounded_calls.BoundedCalls, "call", call_both)

    def test_old_changes_are_no_problem_while_a_relay_makes_progress(self):
        self.leave_old_rows(*map(str, range(20)))
        delete = "DELETE FROM uring_outbox WHERE name = (SELECT MIN(name) FROM uring_outbox)"
        self.before_each_query(lambda: self.sql(delete))
        self.assertEqual(self.database.health().problems, [])

    @slow
    def test_progress_of_new_changes_does_not_hide_a_stuck_one(self):
        self.leave_old_rows("stuck")
        self.leave_behind(self.timers.set_many, {str(it): {"after": 60} for it in range(50)})
        self.sql("UPDATE uring_outbox SET created = created + 3600000 WHERE name <> 'stuck'")
        newest = "SELECT MIN(name) FROM uring_outbox WHERE name <> 'stuck'"
        self.before_each_query(
            lambda: self.sql(f"DELETE FROM uring_outbox WHERE name = ({newest})")
        )
        self.assertIn("behind", self.database.health().problems[0])

    @slow
    def test_missing_table_is_a_problem(self):
        self.sql("DROP TABLE uring_outbox")
        [problem] = self.database.health().problems
        self.assertIn("uring_outbox", problem)
        self.assertEqual(problem.kind, "database")

    @slow
    def test_item_that_failed_in_an_outage_of_the_database_is_only_a_notice(self):
        self.patch(restarts, "PAUSE_SECONDS", 0.01)
        self.patch(restarts, "RECOVERED_SECONDS", TEST_SECONDS)
        accounts = self.database.assignments("accounts", count=1)
        self.addCleanup(Base.metadata.remove, Base.metadata.tables["uring_item_outbox"])
        Base.metadata.create_all(self.engine)

        @accounts.handler
        def poll(account):
            with account.transaction():
                pass
            account.wait_lost()

        with self.assertLogs("uring"), self.database:
            self.sql("ALTER TABLE uring_fence RENAME TO away")
            accounts.add(None, "a")
            wait_until(lambda: self.client.health().notices)
            self.assertIn("database", [each.kind for each in self.database.health().problems])
            self.sql("ALTER TABLE away RENAME TO uring_fence")
            wait_until(self.database.health)
            self.assertIn("item 'a'", self.database.health().notices[0])

    def test_hanging_database_is_reported_and_asked_only_once(self):
        calls = []
        answered = Event()
        self.addCleanup(answered.set)

        def hang(backend, outboxes):
            calls.append(backend)
            answered.wait(WAIT_SECONDS)
            return []

        self.patch(bounded_calls, "WAIT_SECONDS", 0.05)
        self.patch(bounded_calls, "RETRY_SECONDS", TEST_SECONDS)
        self.patch(health, "_inspect", hang)
        for _ in range(3):
            self.assertIn("cannot be reached", self.database.health().problems[0])
        wait_until(lambda: calls)
        self.assertEqual(len(calls), 1)
        answered.set()
        wait_until(self.database.health)

    @slow
    def test_health_recovers_although_an_earlier_query_still_hangs(self):
        is_hanging = Event()
        answered = Event()
        self.addCleanup(answered.set)

        def hang_once(backend, outboxes):
            if not is_hanging.is_set():
                is_hanging.set()
                answered.wait()
            return []

        self.patch(bounded_calls, "WAIT_SECONDS", 0.05)
        self.patch(bounded_calls, "RETRY_SECONDS", 0.05)
        self.patch(health, "_inspect", hang_once)
        self.assertFalse(self.database.health())
        wait_until(self.database.health)

    @slow
    def test_forked_child_of_a_checked_process_is_healthy(self):
        program = [sys.executable, "-W", "ignore", "-c", FORKING, self.url]
        self.assertEqual(subprocess.check_output(program, text=True, timeout=TEST_SECONDS), "[]\n")

    @slow
    def test_flask_application_is_healthy_before_its_first_timer(self):
        db = SQLAlchemy()
        database = Database(self.client, db.session, db.metadata)
        app = flask.Flask("shop")
        app.config["SQLALCHEMY_DATABASE_URI"] = self.url
        db.init_app(app)
        with app.app_context():
            self.addCleanup(db.engine.dispose)
            self.assertEqual(database.health().problems, [])

    @slow
    def test_only_readiness_fails_in_an_outage_of_the_cluster(self):
        [port] = free_ports(1)
        self.timers.handler()(lambda run, session: None)
        pool = self.enterContext(ThreadPoolExecutor(1))
        self.addCleanup(self.database.stop)
        worker = pool.submit(self.database.run, health_port=port)
        wait_until(lambda: probe(port, "/readyz") == (200, []))
        self.assertEqual(probe(port, "/"), (404, []))
        with self.node.unreachable():
            wait_until(lambda: probe(port, "/readyz")[0] == 503)
            self.assertEqual(probe(port, "/livez"), (200, []))
        self.database.stop()
        worker.result(WAIT_SECONDS)
        self.assertIsNone(probe(port, "/livez"))

    def test_worker_is_not_ready_until_the_cluster_has_responded(self):
        [port] = free_ports(1)
        silent = self.enterContext(socket.create_server(("127.0.0.1", *free_ports(1))))
        client = self.enterContext(Client(f"127.0.0.1:{silent.getsockname()[1]}"))
        database = Database(client, self.sessions, MetaData())
        database.timers("hooks").handler()(lambda run, session: None)
        pool = self.enterContext(ThreadPoolExecutor(1))
        self.addCleanup(silent.close)
        self.addCleanup(database.stop)
        pool.submit(database.run, health_port=port)
        wait_until(lambda: probe(port, "/livez") == (200, []))
        self.assertEqual(probe(port, "/readyz")[0], 503)

    def test_port_in_use_is_named(self):
        taken = self.enterContext(socket.create_server(("127.0.0.1", *free_ports(1))))
        port = taken.getsockname()[1]
        error = self.assertRaises(OSError, self.database.run, health_port=port)
        self.assertIn(f"health port 127.0.0.1:{port}", str(error))

    def test_health_file_exists_while_the_worker_runs(self):
        path = Path(self.mktemp()).resolve()
        pool = self.enterContext(ThreadPoolExecutor(1))
        self.addCleanup(self.database.stop)
        worker = pool.submit(self.database.run, health_file=path)
        wait_until(path.exists)
        self.database.stop()
        worker.result()
        self.assertFalse(path.exists())


@slow
class AsyncioTests(AsyncTestCase):
    @in_loop
    async def test_only_readiness_fails_without_the_database(self):
        [port] = free_ports(1)
        worker = asyncio.create_task(self.database.run(health_port=port))
        await self.until(lambda: asyncio.to_thread(probe, port, "/readyz"), (200, []))
        async with self.engine.begin() as connection:
            await connection.exec_driver_sql("DROP TABLE uring_fence")
        self.assertEqual((await asyncio.to_thread(probe, port, "/readyz"))[0], 503)
        self.assertEqual(await asyncio.to_thread(probe, port, "/livez"), (200, []))
        self.assertFalse(await self.database.health())
        self.database.stop()
        await worker

    @in_loop
    async def test_blocked_event_loop_is_not_alive(self):
        [port] = free_ports(1)
        worker = asyncio.create_task(self.database.run(health_port=port))
        await self.until(lambda: asyncio.to_thread(probe, port, "/readyz"), (200, []))
        self.patch(probes, "LOOP_SECONDS", 0.05)
        self.assertEqual(probe(port, "/livez")[0], 503)  # this call blocks the loop
        self.database.stop()
        await worker
