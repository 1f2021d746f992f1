"""The outbox beside other databases, tenants and async code."""

import asyncio
import os
import signal
import socket
from contextlib import closing
from threading import Event
from unittest import mock, skipUnless

from django.conf import settings
from django.db import connection, connections
from django.test import override_settings

from tests.integrations.django.project.jobs import reminders
from tests.integrations.django.project.outbox_support import (
    IS_POSTGRESQL,
    OutboxTestCase,
    commit,
    not_relayed,
    relay,
    stored,
)
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.errors import Unavailable
from uring.integrations.django import backlog, client, start_relay, timers
from uring.integrations.django import outbox as django_outbox
from uring.integrations.django.backend import DjangoConnection
from uring.integrations.django.registry import registry
from uring.integrations.sql import outbox_problems, outbox_sweeper


class RelayTests(OutboxTestCase):
    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.dict(django_outbox._has_outbox, clear=True))
        self.enterContext(mock.patch.dict(registry.timer_sets, {None: {"reminders"}}, clear=True))
        self.enterContext(mock.patch.object(outbox_sweeper, "SWEEP_SECONDS", 0.05))
        self.enterContext(mock.patch.object(outbox_problems, "GRACE_SECONDS", 0))

    def silence_other_database(self):
        """Return an event that is set when a statement waits for that database."""
        is_waiting = Event()
        answer = Event()
        execute = DjangoConnection.execute

        def hang(own, *arguments, **parameters):
            if own._using == "other":
                is_waiting.set()
                answer.wait(WAIT_SECONDS)
                raise TimeoutError
            return execute(own, *arguments, **parameters)

        self.enterContext(mock.patch.object(DjangoConnection, "execute", hang))
        self.enterContext(mock.patch("uring.integrations.django.lent_connections._hanging", {}))
        self.addCleanup(answer.set)
        return is_waiting

    def test_cancel_in_async_code_follows_a_waiting_set(self):
        async def view():
            return reminders.cancel("a")

        with not_relayed():
            reminders.set("a", after=60)
        self.assertTrue(asyncio.run(view()))
        relay()
        self.assertEqual(stored(), {})

    def test_silent_database_that_may_have_an_outbox_raises_instead_of_hanging(self):
        self.silence_other_database()
        with (
            override_settings(URING=settings.URING | {"TIMEOUT": 1}),
            self.assertRaisesRegex(Unavailable, "'other' does not answer.*using="),
        ):
            self.in_thread(lambda: reminders.set("a", after=60)).result()
        timers("reminders", using="default").set("b", after=60)
        self.assertEqual(stored(), {"b": None})

    def test_silent_database_does_not_lose_a_committed_change_that_bypasses_the_outbox(self):
        self.silence_other_database()
        with (
            override_settings(URING=settings.URING | {"TIMEOUT": 1}),
            self.assertLogs("uring.django", "WARNING"),
        ):
            self.in_thread(
                commit, lambda: timers("reminders", using="other", outbox=False).set("a", after=60)
            ).result()
        self.assertEqual(stored(), {"a": None})

    def test_silent_database_without_an_outbox_is_skipped(self):
        with connections["other"].cursor() as cursor:
            cursor.execute("ALTER TABLE uring_outbox RENAME TO hidden")
            try:
                reminders.set("a", after=60)
            finally:
                cursor.execute("ALTER TABLE hidden RENAME TO uring_outbox")
        self.silence_other_database()
        with not_relayed():
            reminders.set("a", after=60)
        self.in_thread(reminders.cancel, "a").result(WAIT_SECONDS / 2)
        self.assertEqual((stored(), backlog().size), ({}, 0))

    def test_silent_database_that_no_job_uses_leaves_the_worker_healthy(self):
        self.silence_other_database()
        self.enterContext(mock.patch.object(outbox_sweeper, "SILENCE_SECONDS", 0.2))
        with self.assertLogs("uring.django", "WARNING") as logs:
            start_relay()
            wait_until(lambda: any("'other'" in each for each in logs.output))
        self.assertNotIn("'other'", "".join(client.health().problems))

    def test_backlog_of_an_unsupported_database_is_empty(self):
        with mock.patch.object(connections["other"], "vendor", "mysql"):
            self.assertEqual(backlog("other"), (0, 0))

    def test_unless_waiting_keeps_a_waiting_timer(self):
        reminders.set("a", after=60, data="old")
        new = {name: {"after": 60, "data": "new"} for name in "ab"}
        commit(reminders.set_many, new, replace="unless_waiting")
        self.assertEqual(stored(), {"a": "old", "b": "new"})

    @skipUnless(IS_POSTGRESQL, "SQLite has no schemas")
    def test_tenant_with_a_search_path_writes_to_the_shared_table(self):
        cursor = self.enterContext(connection.cursor())
        cursor.execute("CREATE SCHEMA acme")
        self.addCleanup(cursor.execute, "DROP SCHEMA acme CASCADE")
        cursor.execute("CREATE TABLE acme.uring_outbox (LIKE uring_outbox INCLUDING ALL)")
        with not_relayed():
            cursor.execute("SET LOCAL search_path = acme")
            reminders.set("a", after=60)
        relay()
        self.assertEqual(stored(), {"a": None})

    @skipUnless(IS_POSTGRESQL, "SQLite has no server")
    def test_relay_does_not_use_the_read_only_connections_of_the_pool(self):
        def make_idle_connections_read_only():
            held = [connection.pool.getconn() for _ in range(connection.pool.max_size - 1)]
            for each in held:
                each.autocommit = True
                each.execute("SET default_transaction_read_only = on")
                connection.pool.putconn(each)

        with not_relayed():
            reminders.set("a", after=60)
        make_idle_connections_read_only()
        self.addCleanup(connection.pool.drain)
        with self.assertNoLogs("uring.django", "WARNING"):
            start_relay()
            wait_until(stored)

    @skipUnless(IS_POSTGRESQL, "SQLite has no server")
    def test_direct_cancel_follows_a_waiting_set_after_its_connection_was_lost(self):
        with not_relayed():
            reminders.set("a", after=60)
        with closing(socket.socket(fileno=os.dup(connection.connection.fileno()))) as lost:
            lost.shutdown(socket.SHUT_RDWR)
        self.assertTrue(reminders.cancel("a"))
        self.assertEqual(backlog().size, 0)

    @skipUnless(IS_POSTGRESQL, "SQLite has no server")
    def test_check_of_a_silent_pooled_connection_leads_to_a_new_connection(self):
        pool = connection.pool
        self.enterContext(mock.patch.object(pool, "_check", pool.check_connection))
        self.enterContext(mock.patch.object(DjangoConnection, "statement_seconds", 2))
        idle = [pool.getconn() for _ in range(pool.max_size - 1)]
        for each in idle:
            os.kill(each.info.backend_pid, signal.SIGSTOP)
            self.addCleanup(os.kill, each.info.backend_pid, signal.SIGCONT)
            pool.putconn(each)
        self.assertEqual(self.in_thread(backlog).result(WAIT_SECONDS).size, 0)
