"""An outbox that makes no progress says so, and recovers by itself."""

from threading import Event, current_thread

from sqlalchemy import text
from sqlalchemy.exc import OperationalError

from tests.integrations.sqlalchemy.outbox_support import OutboxTestCase, full_cluster
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.core.recipes.problems import PREFIX
from uring.errors import Unavailable
from uring.integrations.sql import outbox_problems, outbox_sweeper
from uring.integrations.sql.outbox import Outbox
from uring.integrations.sql.outbox_table import OutboxTable


@slow
class SqliteTests(OutboxTestCase):
    def setUp(self):
        super().setUp()
        self.patch(outbox_sweeper, "SWEEP_SECONDS", 0.05)
        self.patch(outbox_problems, "GRACE_SECONDS", 0)

    def leave_old_row(self):
        self.leave_behind(self.timers.set, "a", after=60)
        self.sql("UPDATE uring_outbox SET created = created - 60000")

    def wait_for_problem(self, words):
        wait_until(lambda: words in "".join(self.client.health().problems))

    def wait_for_recovery(self):
        wait_until(lambda: self.client.health().ok and not self.database.backlog().size)

    def test_undecodable_row_is_reported_until_a_transaction_replaces_it(self):
        self.leave_old_row()
        self.sql("UPDATE uring_outbox SET record = '[]'")
        with self.assertLogs("uring.sqlalchemy", "WARNING") as logs, self.database:
            self.wait_for_problem("the timer 'a' in 'reminders' cannot be decoded")
            wait_until(lambda: any("decoded" in each.value for each in self.client.keys(PREFIX)))
            self.assertRaisesRegex(Unavailable, "decoded", self.timers.cancel, None, "a")
            self.commit(self.timers.cancel, "a")
            self.wait_for_recovery()
        self.assertIn("cannot be decoded", logs.output[0])

    def test_row_that_the_cluster_refuses_is_reported_with_the_reason(self):
        self.leave_old_row()
        with full_cluster(), self.database:
            self.wait_for_problem("the disk is nearly full")
        self.assertTrue(self.client.health())

    def test_old_rows_are_not_reported_while_another_process_relays_them(self):
        self.leave_behind(self.timers.set_many, {name: {"after": 60} for name in "abc"})
        self.sql("UPDATE uring_outbox SET created = created - 60000")
        problems = outbox_problems.OutboxProblems(Outbox(self.database._application.backend).table)
        self.addCleanup(problems.close)
        problems.check_backlog()
        self.assertFalse(self.client.health())
        self.sql("DELETE FROM uring_outbox WHERE name = 'a'")
        problems.check_backlog()
        self.assertTrue(self.client.health())

    def test_database_errors_are_reported_while_they_last(self):
        def fail(table):
            raise OperationalError("SELECT", {}, OSError("connection lost"))

        failing = self.patch(OutboxTable, "reserve_leftovers", fail)
        with self.database:
            self.wait_for_problem("connection lost")
            failing.restore()
            self.wait_for_recovery()

    def test_database_that_does_not_answer_is_reported(self):
        answer = Event()
        self.patch(outbox_sweeper, "SILENCE_SECONDS", 0.2)
        self.patch(OutboxTable, "reserve_leftovers", lambda table: answer.wait(WAIT_SECONDS) and [])
        with self.database:
            self.wait_for_problem("has not answered")
            answer.set()
            self.wait_for_recovery()

    def test_rows_are_relayed_although_an_earlier_sweep_still_hangs(self):
        hanging = []
        answer = Event()
        self.addCleanup(answer.set)

        def hang_once(table):
            if not hanging:
                hanging.append(current_thread())
                answer.wait()
            return reserve_leftovers(table)

        reserve_leftovers = OutboxTable.reserve_leftovers
        self.patch(OutboxTable, "reserve_leftovers", hang_once)
        self.patch(outbox_sweeper, "SILENCE_SECONDS", 1)
        self.leave_old_row()
        with self.database:
            self.wait_for_recovery()
            answer.set()
            wait_until(lambda: not hanging[0].is_alive())
        self.assertEqual(self.stored(), {"a": None})


class PostgresTests(SqliteTests):
    dialect = "postgresql+psycopg"

    def make_connections_read_only(self):
        """Return a connection that can still write."""
        admin = self.enterContext(self.new_engine(self.url, isolation_level="AUTOCOMMIT").connect())
        name = self.engine.url.database
        admin.execute(text(f"ALTER DATABASE {name} SET default_transaction_read_only = on"))
        self.engine.dispose()
        return admin

    def test_relay_leaves_a_read_only_connection(self):
        self.leave_old_row()
        self.sql("UPDATE uring_outbox SET claimed_until = created + 3600000")
        with self.database:
            admin = self.make_connections_read_only()
            self.wait_for_problem("read-only")
            admin.execute(text(f"ALTER DATABASE {self.engine.url.database} RESET ALL"))
            admin.execute(text("UPDATE uring_outbox SET claimed_until = 0"))
            self.wait_for_recovery()
        self.assertEqual(self.stored(), {"a": None})

    def test_worker_starts_while_the_database_is_read_only(self):
        self.make_connections_read_only()
        with self.database:
            self.wait_for_problem("read-only")

    def test_direct_change_does_not_overtake_a_row_in_a_read_only_database(self):
        self.leave_old_row()
        self.make_connections_read_only()
        self.assertRaisesRegex(Unavailable, "read-only", self.timers.cancel, None, "a")
        self.timers.set(None, "b", after=60)

    def test_cancel_many_does_not_overtake_a_row_in_a_read_only_database(self):
        self.leave_old_row()
        self.make_connections_read_only()
        self.assertRaisesRegex(Unavailable, "read-only", self.timers.cancel_many, "")
        self.assertEqual(self.timers.cancel_many("b"), 0)

    def test_row_that_stays_locked_is_reported(self):
        self.leave_old_row()
        with self.sessions() as session:
            self.timers.cancel(session, "a")
            with self.database:
                self.wait_for_problem("an open transaction")
                session.rollback()
                self.wait_for_recovery()
