"""``health()`` in a web process."""

import os
import socket
from contextlib import closing
from threading import Event
from unittest import mock, skipUnless

from asgiref.sync import sync_to_async
from django.db import connection, transaction
from django.db.models import F

from tests.integrations.django.project.jobs import reminders
from tests.integrations.django.project.models import Effect, effects
from tests.integrations.django.project.outbox_support import (
    IS_POSTGRESQL,
    OutboxTestCase,
    not_relayed,
)
from tests.support.waiting import WAIT_SECONDS
from uring.integrations.django import (
    health,
    lent_connections,
    outbox,
    project,
    timers,
)
from uring.integrations.django.models import Outbox
from uring.integrations.django.registry import registry


class HealthTests(OutboxTestCase):
    def test_timeout_does_not_lose_the_transaction_of_the_caller(self):
        answer = Event()
        self.addCleanup(answer.set)
        with (
            mock.patch("uring.integrations.sql.health._inspect", lambda *_: answer.wait()),
            mock.patch.object(project, "WAIT_SECONDS", 0.05),
            mock.patch.object(lent_connections, "_hanging", {}),
            transaction.atomic(),
        ):
            Effect.objects.create(text="before")
            self.assertFalse(health())
            answer.set()
        self.assertEqual(effects(), ["before"])

    def test_database_of_a_timer_set_without_a_handler_is_checked(self):
        self.enterContext(mock.patch.object(project, "WAIT_SECONDS", WAIT_SECONDS))
        self.enterContext(mock.patch.dict(registry.timer_sets, clear=True))
        with transaction.atomic("other"), mock.patch.object(outbox, "relay_on_commit"):
            timers("invoices", using="other").set("a", after=60)
        Outbox.objects.using("other").update(created=F("created") - 60_000)
        self.assertRegex(str(health().problems), "'other' is .* behind")

    async def test_async_view_learns_of_a_stuck_outbox(self):
        @sync_to_async
        def leave_old_row():
            with not_relayed():
                reminders.set("a", after=60)
            Outbox.objects.update(created=F("created") - 60_000)

        await leave_old_row()
        with mock.patch.object(project, "WAIT_SECONDS", WAIT_SECONDS):
            self.assertRegex(str(health().problems), "'default' is .* behind")

    @skipUnless(IS_POSTGRESQL, "SQLite has no server")
    def test_lost_connection_is_replaced(self):
        self.enterContext(mock.patch.object(project, "WAIT_SECONDS", WAIT_SECONDS))
        connection.ensure_connection()
        with closing(socket.socket(fileno=os.dup(connection.connection.fileno()))) as lost:
            lost.shutdown(socket.SHUT_RDWR)
        self.assertEqual(health().problems, [])
