"""What ``program.py`` needs, from Django."""

import os
from contextlib import contextmanager

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connection, transaction

from tests.long.outbox import ITEMS, TIMERS, TTL_SECONDS
from uring.integrations.django import assignments, timers

settings.configure(
    INSTALLED_APPS=["uring.integrations.django"],
    DATABASES={
        "default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
    },
    URING={"PREFIX": os.environ.get("NAME_PREFIX", "")},
)
django.setup()


def items():
    return assignments(ITEMS, count=16, ttl=TTL_SECONDS)


class Transaction:
    savepoint = staticmethod(transaction.atomic)

    def change(self, set_name, method, *arguments, **options):
        getattr(timers(set_name), method)(*arguments, **options)

    def change_item(self, method, *arguments, **options):
        getattr(items(), method)(*arguments, **options)

    def execute(self, statement):
        with connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchall() if cursor.description else []


@contextmanager
def begin():
    with transaction.atomic():
        yield Transaction()


def run(function):
    function()


def migrate():
    call_command("migrate", verbosity=0)


def work(job, **options):
    handler = timers(TIMERS, ttl=TTL_SECONDS).handler(atomic=True, **options)
    handler(lambda run: job(run, Transaction()))
    call_command("uring_worker")


def serve(poll, seconds):
    @items().handler
    def handle(item):
        while item.is_held:
            with item.transaction():
                poll(item, Transaction())
            item.wait_lost(seconds)

    call_command("uring_worker")
