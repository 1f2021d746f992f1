"""atomic_lock, with real transactions."""

from random import Random
from unittest import mock, skipUnless

from django.core.exceptions import ImproperlyConfigured
from django.db import connection, connections, transaction
from django.db.transaction import TransactionManagementError
from django.test import Client, TestCase

from tests.integrations.django.project.models import Effect, effects
from tests.integrations.django.project.support import ThreadsTestCase, age_rows
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client import sync
from uring.client.sync import Lock, LockLost, LockTimeout
from uring.integrations.django import atomic_lock, client
from uring.integrations.django.backend import DjangoBackend, DjangoConnection
from uring.integrations.django.models import Fence
from uring.integrations.django.testing import UringMixin
from uring.integrations.sql import fence_table
from uring.testing.node import fresh_node

IS_SQLITE = connection.vendor == "sqlite"


def write(text, name="a", **options):
    with atomic_lock(name, **options) as lock:
        Effect.objects.using(options.get("using")).create(text=text)
        return lock.token


def open_after_block():
    with transaction.atomic():
        write("first")
        yield


class PlainLockTests(UringMixin, TestCase):
    databases = {"default", "other"}

    def setUp(self):
        self.addCleanup(client.close)

    def test_an_exclusive_lock_is_refused_inside_a_transaction(self):
        lock = client.lock("a")
        for use in (lock.acquire, client.locked("a")(effects)):
            for alias in self.databases:
                with (
                    self.assertRaisesRegex(TransactionManagementError, "lock 'a' .* atomic_lock"),
                    transaction.atomic(alias),
                ):
                    use()
                self.assertEqual(client.all_locks(), [])
        with lock:
            self.assertTrue(lock.is_held)

    def test_the_transaction_of_a_test_case_does_not_count(self):
        with client.lock("a"), transaction.atomic():
            Effect.objects.create(text="kept")
        self.assertEqual(effects(), ["kept"])

    def test_atomic_and_shared_locks_and_those_of_other_clients_are_allowed(self):
        other = self.enterContext(sync.Client())
        with (
            transaction.atomic(),
            client.lock("b", limit=2),
            client.lock("c", shared=True),
            other.lock("d"),
        ):
            write("kept")
        self.assertEqual(effects(), ["kept"])


class BlockTests(ThreadsTestCase):
    def test_commit_and_rollback(self):
        token = write("kept")
        with self.assertRaises(KeyError), atomic_lock("a"):
            Effect.objects.create(text="dropped")
            raise KeyError
        self.assertEqual(effects(), ["kept"])
        self.assertEqual(list(Fence.objects.values_list("key", "token")), [("a", token)])
        self.assertEqual(client.all_locks(), [])

    def test_lock_ends_with_block(self):
        with transaction.atomic():
            write("dropped")
            self.assertEqual(client.all_locks(), [])
            transaction.set_rollback(True)
        write("kept", wait=0)
        self.assertEqual(effects(), ["kept"])

    def test_within_own_block(self):
        with atomic_lock("a"):
            self.assertRaises(LockTimeout, write, "nested")
            write("other name", "b")
        self.assertEqual(effects(), ["other name"])

    def test_using_selects_the_database(self):
        write("there", using="other")
        self.assertEqual((effects(), effects("other")), ([], ["there"]))
        self.assertEqual([Fence.objects.using(each).count() for each in connections], [0, 1])

    def test_unknown_database_is_refused(self):
        with self.assertRaisesRegex(ImproperlyConfigured, "DATABASES"):
            write("none", using="typo")

    def test_name_that_is_too_long_for_an_index(self):
        name = Random(0).randbytes(2000).hex()
        write("", name)
        write("", name)
        self.assertEqual(Fence.objects.count(), 1)

    def test_lost_in_block(self):
        with self.assertRaises(LockLost), atomic_lock("a") as lock:
            Effect.objects.create(text="dropped")
            self.uring_node.take_away("a")
            lock.wait_lost()
        self.assertEqual(effects(), [])

    def test_lost_after_commit(self):
        """LockLost would tell the caller that the block has had no effect."""
        with atomic_lock("a"):
            Effect.objects.create(text="kept")
            transaction.on_commit(lambda: self.uring_node.take_away("a"))
        self.assertEqual(effects(), ["kept"])

    def test_atomic_requests_lose_no_update(self):
        options = {"transaction_mode": "IMMEDIATE"} if IS_SQLITE else {}
        self.enterContext(mock.patch.dict(connection.settings_dict["OPTIONS"], options))
        self.enterContext(mock.patch.dict(connection.settings_dict, ATOMIC_REQUESTS=True))
        for each in [self.in_thread(Client().get, "/count") for _ in range(30)]:
            self.assertEqual(each.result().status_code, 200)
        self.assertEqual(effects(), [str(number) for number in range(30)])


class WaitTests(ThreadsTestCase):
    def assert_times_out(self):
        with self.meanwhile(open_after_block):
            for wait in (0, 0.4):
                # On a busy machine, the last turn can end before the node has answered.
                with self.assertRaisesRegex(LockTimeout, "row|was not (free|acquired)"):
                    write("late", wait=wait)
            self.assertEqual(client.all_locks(), [])

    def test_wait_for_a_new_row_times_out(self):
        self.assert_times_out()
        self.assertEqual(effects(), ["first"])

    def test_wait_for_an_existing_row_times_out(self):
        write("before")
        self.assert_times_out()

    @skipUnless(IS_SQLITE, "an option of SQLite")
    def test_wait_times_out_with_immediate_transactions(self):
        self.addCleanup(connection.close)
        with mock.patch.dict(connection.settings_dict["OPTIONS"], transaction_mode="IMMEDIATE"):
            connection.close()
            self.assert_times_out()

    def test_the_transaction_is_usable_after_a_lock_timeout(self):
        with transaction.atomic():
            self.assert_times_out()
            write("second")
        self.assertEqual(effects(), ["first", "second"])

    def test_own_time_out_is_kept(self):
        show = "PRAGMA busy_timeout" if IS_SQLITE else "SHOW lock_timeout"
        with transaction.atomic(), connection.cursor() as cursor:
            if not IS_SQLITE:
                cursor.execute("SET LOCAL lock_timeout = 60000")
            self.assert_times_out()
            with atomic_lock("a", wait=1):
                cursor.execute(show)
                self.assertIn(cursor.fetchone()[0], (60000, "1min"))

    def test_twice_in_one_transaction(self):
        """The other thread has the lock and waits for the row, which this transaction has."""
        with transaction.atomic():
            write("1")
            other = self.in_thread(write, "3")
            wait_until(client.all_locks)
            write("2", wait=WAIT_SECONDS)
        other.result()
        self.assertEqual(effects(), ["1", "2", "3"])

    @skipUnless(IS_SQLITE, "a limit of SQLite")
    def test_transaction_that_has_read(self):
        with self.meanwhile(open_after_block), transaction.atomic():
            effects()
            with self.assertRaisesRegex(LockTimeout, "IMMEDIATE"):
                write("never")

    @skipUnless(not IS_SQLITE, "SQLite has one writer")
    def test_other_names_go_on(self):
        with self.meanwhile(open_after_block):
            write("second", "b", wait=0)


class TokenTests(ThreadsTestCase):
    def assert_stale_holder_is_refused(self, then):
        """The holder is paused before its transaction, and still takes its lease for valid."""
        stale = client.lock("a")
        token = stale.acquire()
        self.uring_node.take_away("a")
        write("successor")
        then()
        before = list(Fence.objects.values())
        with (
            mock.patch.object(Lock, "is_held", True),
            self.assertRaises(LockLost),
            transaction.atomic(),
        ):
            self.assertEqual(stale.token, token)
            fence_table.FenceTable(
                DjangoBackend("default"), DjangoConnection("default")
            ).check_token(stale)
        self.assertEqual(list(Fence.objects.values()), before)

    def test_stale_holder_is_refused(self):
        self.assert_stale_holder_is_refused(lambda: None)

    def test_stale_holder_after_clean_up(self):
        def clean_up():
            age_rows()
            write("", "b")
            self.assertEqual([row.key for row in Fence.objects.all()], ["b"])

        self.assert_stale_holder_is_refused(clean_up)

    def test_lower_token_of_a_new_cluster_is_accepted(self):
        with fresh_node():  # it starts later than the test's own node, so its tokens are higher
            old = max(write("old") for _ in range(5))
        new = write("new")
        self.assertLess(new, old)
        self.assertEqual((Fence.objects.get().token, effects()[-1]), (new, "new"))

    def test_only_old_rows_are_deleted(self):
        for name in "abc":
            write("", name)
        age_rows()
        write("", "a")
        with mock.patch.object(fence_table, "DELETED_AT_ONCE", 1):
            write("", "d")
            self.assertEqual(Fence.objects.count(), 3)
            write("", "e")
        self.assertEqual(sorted(row.key for row in Fence.objects.all()), ["a", "d", "e"])

    @skipUnless(not IS_SQLITE, "SQLite has one writer")
    def test_clean_up_does_not_wait(self):
        write("")
        age_rows()
        with self.meanwhile(open_after_block), self.assertNoLogs("django"):
            write("", "b")
        self.assertEqual(Fence.objects.count(), 2)
