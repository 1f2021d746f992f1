"""Each check of the fence table, on its own, against a real database."""

import math
from contextlib import contextmanager
from unittest.mock import Mock

from sqlalchemy import create_engine, text
from sqlalchemy.exc import IntegrityError, InvalidRequestError, ProgrammingError
from sqlalchemy.orm import sessionmaker

from tests.integrations.sqlalchemy.support import Base, DatabaseTestCase
from tests.selection import slow
from uring.client import LockLost
from uring.client.internal import context_of
from uring.client.sync import Client
from uring.errors import Forbidden, Unavailable
from uring.integrations.sql import deadlines, fence_table
from uring.integrations.sql.backend import Connection
from uring.integrations.sql.fence_table import FenceTable, atomic_while_held, confirm
from uring.integrations.sql.row_locks import RowBusy
from uring.integrations.sqlalchemy import Database
from uring.integrations.sqlalchemy.backend import SessionBackend


class Holder:
    """A lock whose checks with the cluster raise ``errors`` one by one, and then succeed."""

    title = "the lock"

    def __init__(self, token=1, *errors, name="a"):
        self.name = name
        self.token = token
        self.is_held = True
        self.txn = Mock(side_effect=[*errors, None])
        self.wait_lost = Mock()

    def lose(self, *_):
        self.is_held = False


class FenceTestCase(DatabaseTestCase):
    def setUp(self):
        super().setUp()
        self.engine = create_engine(self.url)
        self.addCleanup(self.engine.dispose)
        self.client = self.enterContext(Client())
        sessions = sessionmaker(self.engine)
        Database(self.client, sessions, Base.metadata)
        Base.metadata.create_all(self.engine)
        self.backend = SessionBackend(context_of(self.client), sessions, None, "", 7)

    @contextmanager
    def transaction(self):
        with self.backend.connect() as connection, connection.atomic():
            yield FenceTable(self.backend, connection)

    def sql(self, statement):
        with self.engine.begin() as connection:
            result = connection.execute(text(statement))
            return list(result.scalars()) if result.returns_rows else None

    def check_token(self, holder):
        with self.transaction() as table:
            table.check_token(holder)

    def record(self, key, run_id):
        with self.transaction() as table:
            table.record_run(key, run_id, 1)

    def enter(self, holder, lock_row, on_busy=lambda: None, block=lambda connection: None):
        with (
            self.backend.connect() as connection,
            atomic_while_held(self.backend, connection, holder, lock_row, on_busy),
        ):
            block(connection)


class ConfirmationTests(FenceTestCase):
    def test_outage_is_retried(self):
        holder = Holder(1, Unavailable())
        confirm(self.backend, holder)
        self.assertEqual(holder.txn.call_count, 2)

    def test_loss_during_an_outage_ends_the_retries(self):
        holder = Holder(1, Unavailable())
        holder.wait_lost = holder.lose
        self.assertRaises(LockLost, confirm, self.backend, holder)

    def test_refusals_are_not_retried(self):
        for kind in LockLost, Forbidden:
            self.assertRaises(kind, confirm, self.backend, Holder(1, kind()))

    @slow
    def test_loss_ends_the_wait_for_a_row(self):
        holder = Holder()
        with self.assertLogs("uring"):
            lock_row = Mock(side_effect=[RowBusy(), None])
            self.assertRaises(LockLost, self.enter, holder, lock_row, holder.lose)


@slow
class TokenTests(FenceTestCase):
    def test_higher_token_is_stored_without_asking_the_cluster(self):
        self.check_token(Holder(5))
        self.check_token(Holder(6, LockLost()))
        self.assertEqual(self.sql("SELECT token FROM uring_fence"), [6])

    def test_lower_token_is_refused_unless_the_cluster_confirms_it(self):
        self.check_token(Holder(5))
        self.assertRaises(LockLost, self.check_token, Holder(4, LockLost()))
        self.assertEqual(self.sql("SELECT token FROM uring_fence"), [5])

    def test_row_of_another_lock_proves_nothing(self):
        self.check_token(Holder(5, name="b"))
        self.assertRaises(LockLost, self.check_token, Holder(6, LockLost()))

    def test_lost_holder_is_refused_although_its_token_is_the_highest(self):
        self.check_token(Holder(5))
        holder = Holder(6)
        holder.lose()
        self.assertRaises(LockLost, self.check_token, holder)


class RunTests(FenceTestCase):
    @slow
    def test_committed_run_cannot_be_recorded_again(self):
        self.record("job", "1")
        self.assertRaises(IntegrityError, self.record, "job", "1")

    @slow
    def test_check_refuses_a_committed_run_and_leaves_no_row(self):
        with self.transaction() as table:
            table.check_uncommitted("job", "1", 1)
        self.record("job", "1")
        with self.assertRaises(IntegrityError), self.transaction() as table:
            table.check_uncommitted("job", "1", 1)

    @slow
    def test_row_that_was_rolled_back_is_not_recorded(self):
        self.record("job", "earlier")
        self.record("other", "1")
        with self.backend.connect() as connection:
            table = FenceTable(self.backend, connection)
            transaction = table.record_run("job", "1", 1)
            self.assertTrue(table.is_recorded("job", "1", transaction))
            connection.execute("ROLLBACK")
            self.assertFalse(table.is_recorded("job", "1", transaction))

    @slow
    def test_only_the_same_run_of_the_same_job_counts_as_recorded(self):
        self.record("a", "1")
        self.record("b", "2")
        with self.transaction() as table:
            self.assertEqual(table.recorded_among({"a": "1", "b": "1", "c": "2"}), {"a"})


class CleanUpTests(FenceTestCase):
    def age_rows(self):
        self.sql("UPDATE uring_fence SET used = '2000-01-01'")

    def runs(self):
        return self.sql("SELECT run FROM uring_fence ORDER BY id")

    @slow
    def test_recent_rows_and_the_last_run_of_an_existing_job_are_kept(self):
        self.client.put("job", "")
        for key, run_id in ("job", "first"), ("job", "last"), ("gone", "old"):
            self.record(key, run_id)
        self.age_rows()
        self.record("other", "recent")
        self.assertEqual(self.runs(), ["last", "recent"])

    @slow
    def test_last_run_of_an_existing_job_is_kept_even_if_every_row_counts_as_old(self):
        self.patch(SessionBackend, "keep_days", -1)
        self.client.put("job", "")
        self.record("job", "last")
        self.record("gone", "old")
        self.assertEqual(self.runs(), ["last"])

    def test_row_that_is_used_again_during_the_cleanup_is_kept(self):
        async def look(backend, key):
            self.sql("UPDATE uring_fence SET used = '2999-01-01'")

        self.record("gone", "old")
        self.age_rows()
        self.patch(fence_table, "look", look)
        self.record("other", "recent")
        self.assertEqual(self.runs(), ["old", "recent"])

    @slow
    def test_nothing_is_deleted_while_the_cluster_cannot_say_what_exists(self):
        self.record("job", "old")
        self.age_rows()
        self.patch(fence_table, "look", Mock(side_effect=Unavailable()))
        with self.assertNoLogs("uring"):
            self.record("other", "recent")
        self.assertEqual(self.runs(), ["old", "recent"])

    def test_only_unexpected_errors_are_logged(self):
        conflict = OSError()
        conflict.sqlstate = "40001"
        errors = [conflict, RowBusy(), OSError()]
        self.patch(fence_table, "_delete_old_rows", Mock(side_effect=errors))
        with self.assertNoLogs("uring"):
            self.record("job", "1")
            self.record("job", "2")
        with self.assertLogs("uring"):
            self.record("job", "3")

    @slow
    def test_cluster_is_not_asked_about_recent_rows_or_locks(self):
        look = Mock(return_value=None)
        self.patch(fence_table, "look", look)
        self.check_token(Holder(name="old"))
        self.age_rows()
        self.check_token(Holder(name="recent"))
        self.record("job", "1")
        look.assert_not_called()
        self.assertEqual(self.sql('SELECT "key" FROM uring_fence ORDER BY id'), ["recent", "job"])


@slow
class PostgresTests(RunTests):
    dialect = "postgresql+psycopg"

    def test_nothing_is_accepted_without_the_unique_index(self):
        self.check_token(Holder(1))
        self.sql("ALTER TABLE uring_fence DROP CONSTRAINT uring_fence_unique")
        self.assertRaises(ProgrammingError, self.check_token, Holder(2))
        self.assertRaises(InvalidRequestError, self.record, "job", "1")

    def test_commit_of_a_run_is_made_durable(self):
        with self.transaction() as table:
            table.connection.execute("SET LOCAL synchronous_commit = off")
            table.is_recorded("job", "1", table.record_run("job", "1", 1))
            self.assertEqual(table.connection.execute("SHOW synchronous_commit"), [("on",)])

    def test_long_query_is_broken_off_only_after_a_loss(self):
        def query(connection):
            with connection.waiting_for_locks(math.inf):  # like a job's query, it has no deadline
                connection.execute("SELECT pg_sleep(1.5)")
                holder.lose()
                connection.execute("SELECT pg_sleep(10)")

        holder = Holder()
        self.patch(deadlines, "TICK_SECONDS", 0.05)
        self.patch(Connection, "statement_seconds", 1.0)
        self.assertRaises(LockLost, self.enter, holder, lambda: None, block=query)

    def test_error_on_an_open_connection_is_not_replaced_by_the_loss(self):
        def fail(connection):
            holder.lose()
            raise KeyError

        holder = Holder()
        self.assertRaises(KeyError, self.enter, holder, lambda: None, block=fail)
