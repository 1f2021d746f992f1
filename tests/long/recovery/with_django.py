"""What ``program.py`` needs, from Django."""

from django.core.management import call_command
from django.db import Error, close_old_connections

from tests.long.outbox.with_django import Transaction, begin, items, migrate
from uring.integrations import django as integration

__all__ = ["DatabaseError", "begin", "items", "migrate"]

DatabaseError = Error
timers = integration.timers
health = integration.health
reconnect = close_old_connections


def work():
    call_command("uring_worker")


def handle(timer_set, job, **options):
    timer_set.handler(atomic=True, **options)(lambda run: job(run, Transaction()))


def expect(declared_set, function):
    @declared_set.expected
    def expected():
        yield from function(Transaction())


def reconcile(**options):
    return integration.reconcile(**options)
