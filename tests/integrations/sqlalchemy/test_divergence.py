"""The detection of a database or a cluster that went back in time."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from sqlalchemy import event
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import sessionmaker

from tests.integrations.sqlalchemy.divergence_support import LATER, PAIR, DivergenceTestCase
from tests.integrations.sqlalchemy.support import Base
from tests.selection import slow
from tests.support.waiting import wait_until
from uring.client import Health
from uring.client.asyncio import Client as AsyncClient
from uring.client.configuration import TESTING_VARIABLE
from uring.client.jobs.store import ClientStore
from uring.client.sync import Client
from uring.core.diagnosis.findings import Kind
from uring.core.diagnosis.jobs import check_processes
from uring.core.recipes.jobs.divergence import ALARMS
from uring.core.recipes.problems import ProcessProblems
from uring.errors import Forbidden
from uring.integrations.sql.divergence import detector
from uring.integrations.sql.divergence.rows import CounterRows
from uring.integrations.sqlalchemy import AsyncDatabase, Database


class DetectionTests(DivergenceTestCase):
    @slow
    def test_database_that_lacks_one_change_is_named_until_reconcile(self):
        self.change()
        restore = self.back_up_database()
        self.change("b")
        web = self.program()
        for _ in range(2):
            restore()
            wait_until(lambda: self.alarms(web) == ["the database"])
            wait_until(lambda: list(self.client.keys(ALARMS)))
            self.database.reconcile()
            self.assertEqual(self.alarms(self.program()), ["the database"])
            self.database.reconcile(apply=True)
            self.assertEqual(list(self.client.keys(ALARMS)), [])
            wait_until(lambda: not self.alarms(web))

    @slow
    def test_cluster_that_lacks_one_change_is_named_until_reconcile(self):
        self.change()
        restore = self.back_up_cluster()
        self.change("b")
        for _ in range(2):
            restore()
            self.assertEqual(self.alarms(self.program()), ["the cluster"])
            self.database.reconcile(apply=True)
            self.assertEqual(self.alarms(self.program()), [])

    @slow
    def test_worker_names_an_emptied_cluster_and_keeps_running_jobs(self):
        runs = []
        self.timers.handler(lambda run, session: runs.append(run.timer))
        self.change()
        with self.database:
            self.empty_cluster()
            wait_until(lambda: self.client.health().notices)
            self.commit(self.timers.set, "now", after=0)
            wait_until(lambda: runs)
        self.assertEqual(self.counts(), ([2], []))
        self.assertEqual(self.alarms(self.program()), ["the cluster"])

    @slow
    def test_deleted_row_starts_a_new_pair_without_an_alarm(self):
        self.change()
        self.sql(f"DELETE {PAIR}")
        self.commit(self.timers.set, "b", **LATER)
        wait_until(lambda: self.counts() == ([2], [2, 2]))
        self.assertEqual(self.alarms(self.program()), [])

    @slow
    def test_steps_between_reading_the_row_and_its_key_raise_no_alarm(self):
        self.change()
        self.client.close()
        read = CounterRows.read

        def read_before_a_change(rows, names=None):
            once.restore()
            found = read(rows, names)
            self.change("b")
            return found

        once = self.patch(CounterRows, "read", read_before_a_change)
        self.assertEqual(self.alarms(self.program()), [])
        self.assertEqual(self.counts(), ([4], [4]))

    @slow
    def test_racing_processes_raise_no_alarm(self):
        def work(number):
            with Client() as client:
                database = Database(client, self.sessions, Base.metadata)
                for _ in range(15):
                    self.commit(database.timers("reminders").set, f"{number}", **LATER)
                    self.assertEqual(self.alarms(database), [])

        with ThreadPoolExecutor(4) as threads:
            list(threads.map(work, range(4)))
        self.assertEqual(list(self.client.keys(ALARMS)), [])
        rows, keys = self.counts()
        self.assertEqual(rows, keys)


@slow
class PostgresTests(DetectionTests):
    dialect = "postgresql+psycopg"

    def test_replica_that_lags_raises_no_alarm(self):
        self.change()
        self.sql("UPDATE uring_fence SET token = 0")
        options = {"options": "-c default_transaction_read_only=on"}
        self.sessions = sessionmaker(self.new_engine(self.url, connect_args=options))
        self.patch(detector, "GRACE_SECONDS", 0)
        replica = self.program()
        with replica:
            notices = wait_until(lambda: replica.health().notices)
        self.assertIn("cannot run: the database is read-only", "".join(notices))
        self.assertNotIn("divergence", [each.kind for each in notices])


class ActivityTests(DivergenceTestCase):
    @slow
    def test_each_kind_of_change_advances_the_pair(self):
        items = self.database.assignments("accounts")
        Base.metadata.create_all(self.engine)
        for change in [
            lambda: self.timers.set(None, "a", **LATER),
            lambda: self.timers.trigger("a"),
            lambda: self.timers.cancel_many(""),
            lambda: self.commit(items.add, "a"),
            lambda: items.remove(None, "a"),
        ]:
            before = sum(self.counts()[1])
            change()
            self.client.close()
            self.assertEqual(sum(self.counts()[1]), before + 2)

    @slow
    def test_finished_jobs_advance_the_pair(self):
        self.timers.handler(lambda run, session: None)
        self.database.timers("plain").handler(atomic=False)(lambda run: None)
        with self.database:
            wait_until(lambda: self.counts() == ([0, 0], []))
            for name in "reminders", "plain":
                self.client.timers(name).set("a", after=0)
            wait_until(lambda: self.counts() == ([2, 2], [2, 2]))

    def test_timers_from_before_the_upgrade_are_protected(self):
        self.plain.set("a", **LATER)
        with self.database:
            wait_until(lambda: self.counts() == ([2], [2]))

    @slow
    def test_idle_program_writes_nothing_and_needs_no_query_for_each_set(self):
        self.change()
        worker = self.program("reminders", *(f"set{number}" for number in range(200)))
        statements = []
        event.listen(self.engine, "before_cursor_execute", lambda *it: statements.append(it[2]))

        def checks():
            return sum("'pair'" in each for each in list(statements))

        with worker:
            wait_until(lambda: len(self.counts()[0]) == 201)
            revision = self.client.page("", limit=1).revision
            statements.clear()
            wait_until(lambda: checks() >= 4)
            self.assertEqual(self.client.page("", limit=1).revision, revision)
        self.assertEqual({each.split()[0] for each in statements} - {"PRAGMA"}, {"SELECT"})
        self.assertLess(sum("digest IN" in each for each in statements), 2)

    @slow
    def test_script_that_ends_with_an_open_client_advances_the_pair(self):
        async def script():
            engine = create_async_engine(self.url.replace("sqlite", "sqlite+aiosqlite", 1))
            database = AsyncDatabase(AsyncClient(), async_sessionmaker(engine), Base.metadata)
            await database.timers("reminders").set(None, "a", **LATER)
            await engine.dispose()

        asyncio.run(script())
        self.assertEqual(self.counts(), ([2], [2]))

    @slow
    def test_nothing_is_written_on_a_test_node_or_in_memory(self):
        with mock.patch.object(detector, "TESTING_VARIABLE", TESTING_VARIABLE):
            self.commit(self.timers.set, "a", **LATER)
        self.sessions = sessionmaker(engine := self.new_engine("sqlite://"))
        Base.metadata.create_all(engine)
        self.commit(Database(self.client, self.sessions, Base.metadata).timers("b").cancel, "a")
        self.client.close()
        self.assertEqual(self.counts(), ([], []))


class ReportTests(DivergenceTestCase):
    @slow
    def test_doctor_names_the_store_after_all_processes_have_ended(self):
        self.change()
        self.empty_cluster()
        with Client() as client:
            database = Database(client, self.sessions, Base.metadata)
            database.timers("reminders")
            (notice,) = database.health().notices
        (finding,) = check_processes(map(ProcessProblems.of, self.client.keys("problems/")))
        self.assertEqual((finding.kind, finding.subject), (Kind.DIVERGENCE, "the cluster"))
        self.assertEqual(f"the cluster {finding.text}", notice)

    @slow
    def test_other_prefixes_and_programs_neither_see_nor_clear_the_alarm(self):
        self.change()
        self.empty_cluster()
        self.assertEqual(self.alarms(self.program()), ["the cluster"])
        for other in self.program(prefix="staging-"), self.program("mails"):
            self.assertEqual(self.alarms(other), [])
            other.reconcile(apply=True)
        self.assertEqual(self.counts(), ([2], []))
        self.assertEqual(len(list(self.client.keys(ALARMS))), 1)

    @slow
    def test_outage_is_neither_an_alarm_nor_a_problem_of_an_idle_web_process(self):
        self.change()
        with self.node.unreachable():
            self.assertEqual(self.program().health(), Health([]))

    @slow
    def test_sets_that_the_token_may_not_read_are_named_and_hide_no_other(self):
        self.change()
        self.commit(self.database.timers("secret").set, "a", **LATER)
        self.client.close()
        self.empty_cluster()
        get = ClientStore.get

        async def get_unless_secret(store, keys):
            if any("secret" in key for key in keys):
                raise Forbidden("no")
            return await get(store, keys)

        self.patch(ClientStore, "get", get_unless_secret)
        self.patch(detector, "GRACE_SECONDS", 0)
        notices = {it.kind: it for it in self.program("reminders", "secret").health().notices}
        self.assertIn("the timers 'reminders';", notices["divergence"])
        self.assertIn("may not read timers/secret/", notices["cluster"])
