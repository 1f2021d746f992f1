"""Leaves rows in the outbox, relays them, and pauses a relay between two steps."""

import threading
from contextlib import contextmanager, suppress
from unittest import mock

from django.db import connection, transaction

from tests.integrations.django.project.jobs import reminders
from tests.integrations.django.project.support import ThreadsTestCase, refuse, start
from tests.support.waiting import WAIT_SECONDS
from uring.integrations.django.backend import DjangoBackend
from uring.integrations.django.models import Outbox as Rows
from uring.integrations.django.outbox import _warn_once
from uring.integrations.django.registry import registry
from uring.integrations.sql import outbox
from uring.integrations.sql.outbox_table import OutboxTable

IS_POSTGRESQL = connection.vendor == "postgresql"


@contextmanager
def not_relayed():
    """A transaction that leaves its rows behind, as if its process died after the commit."""
    with suppress(ConnectionRefusedError), transaction.atomic():
        transaction.on_commit(refuse)
        yield


def relay():
    outbox.Outbox(DjangoBackend("default")).flush(Rows.objects.values_list("digest", flat=True))


@transaction.atomic
def commit(call, *arguments, **options):
    call(*arguments, **options)


def stored():
    return {timer.name: timer.data for timer in reminders.list()}


class OutboxTestCase(ThreadsTestCase):
    def setUp(self):
        super().setUp()
        _warn_once.cache_clear()

    @contextmanager
    def paused(self, work, *, before=None, after=None):
        """Run ``work`` in a thread that stays at a method of OutboxTable within the block."""
        name, reached, resume = before or after, threading.Event(), threading.Event()
        original = getattr(OutboxTable, name)

        def pause():
            if not reached.is_set():
                reached.set()
                resume.wait(WAIT_SECONDS)

        def method(*arguments):
            if before:
                pause()
            result = original(*arguments)
            pause()
            return result

        with mock.patch.object(OutboxTable, name, method):
            working = self.in_thread(work)
            try:
                self.assertTrue(reached.wait(WAIT_SECONDS))
                yield
            finally:
                resume.set()
                working.result()

    def handle(self, function, **options):
        reminders.handler(**{"atomic": True, **options})(function)
        self.addCleanup(registry.jobs.pop)
        return start(function)
