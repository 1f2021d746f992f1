"""The Django app, on SQLite."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import django
from django.conf import settings
from django.core.management import call_command
from django.db import transaction

from bench.growth.scenarios.outbox import use_outbox
from bench.growth.trial import Trial
from uring.integrations import django as app

_OPTIONS = {"transaction_mode": "IMMEDIATE", "init_command": "PRAGMA journal_mode=WAL"}


@contextmanager
def _transaction() -> Iterator[tuple[()]]:
    with transaction.atomic():
        yield ()


def django_app(trial: Trial) -> None:
    """The size is the number of timers, items or locks."""
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": trial.directory / "shop.db"}
    settings.configure(
        INSTALLED_APPS=["uring.integrations.django"],
        DATABASES={"default": database | {"OPTIONS": _OPTIONS}},
        URING={"ENDPOINTS": trial.endpoints},
    )
    django.setup()
    call_command("migrate", verbosity=0)
    timers = app.timers("mail")
    use_outbox(trial, app, timers, app.assignments("accounts"), _transaction)
    with trial.measure("atomic_lock()"):
        for name in trial.inputs.names(1 + trial.size // 4):
            with app.atomic_lock(name):
                pass
    done = set()

    @timers.handler(atomic=True)
    def job(run: Any) -> None:
        done.add(run.timer)
        if len(done) == trial.size:
            os.kill(os.getpid(), signal.SIGTERM)

    with trial.measure("uring_worker runs atomic jobs"), open(os.devnull, "w") as nowhere:
        call_command("uring_worker", stdout=nowhere)
