import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, date, datetime

from django.db import connections
from django.test import TransactionTestCase

from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.integrations.django import client
from uring.integrations.django.models import Fence
from uring.integrations.django.registry import registry
from uring.integrations.django.testing import UringMixin

DUE = datetime(2030, 1, 1, 2, tzinfo=UTC)


class ThreadsTestCase(UringMixin, TransactionTestCase):
    databases = {"default", "other"}

    def setUp(self):
        self.addCleanup(client.close)
        self._threads = self.enterContext(ThreadPoolExecutor(8))

    def in_thread(self, function, *arguments):
        """Return a future; the thread has connections of its own."""

        def call():
            try:
                return function(*arguments)
            finally:
                connections.close_all()

        return self._threads.submit(call)

    @contextmanager
    def meanwhile(self, block):
        """Let another thread stay at the ``yield`` of the generator function ``block``."""
        entered, leave = threading.Event(), threading.Event()

        def stay():
            with contextmanager(block)():
                entered.set()
                leave.wait(WAIT_SECONDS)

        staying = self.in_thread(stay)
        try:
            wait_until(lambda: entered.is_set() or staying.done())
            yield
        finally:
            leave.set()
            staying.result()


def start(function):
    job = next(job for job in registry.jobs if job.function is function)
    return job.start()


def refuse():
    raise ConnectionRefusedError


def age_rows():
    Fence.objects.update(used=date(2020, 1, 1))
