"""Django support for Celery beat.  Django is imported only if the application uses it."""

import logging
import sys
from collections.abc import Callable, Collection
from threading import Event
from typing import Any

CHECK_SECONDS = 60.0
"""How often beat checks for new django-celery-beat entries."""

log = logging.getLogger("celery.beat")


def django_settings() -> Any:
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    return settings if settings is not None and settings.configured else None


def close_old_connections() -> None:
    """Close this thread's broken and expired database connections, as Django does for a request."""
    if django_settings() is not None:
        from django import db

        db.close_old_connections()


def refuse_own_client() -> None:
    """Raise inside a transaction, whose outbox cannot serve a client with Celery's settings."""
    from django.core.exceptions import ImproperlyConfigured

    from uring.integrations.django.commit_hooks import own_transactions

    if own_transactions():
        raise ImproperlyConfigured(
            "a change to a delayed task cannot commit with this transaction: the outbox uses the "
            "setting URING, so move Celery's uring_endpoints, uring_token and the like there.  "
            "With outbox=False, it is sent after the commit instead, and can be lost"
        )


def as_handler(function: Callable[[Any], None], name: str, ttl: float) -> Callable[[Any], None]:
    """Return a job that calls ``function`` as ``uring_worker`` calls the handler of a timer set."""
    from uring.integrations.application.timer_sets import TimerHandler
    from uring.integrations.django.project import project
    from uring.integrations.django.timer_sets import timers

    handler = TimerHandler(
        application=project,
        name=name,
        function=function,
        using=None,
        timer_set=timers(name, ttl=ttl),
        options={},
    )
    return handler.work


def warn_of_database_entries(scheduled: Collection[str], stopped: Event) -> None:
    """Warn about ignored django-celery-beat entries until the event ``stopped`` is set."""
    if "django_celery_beat.models" not in sys.modules:
        return
    reported = None
    while True:
        found = _ignored_entries(scheduled)
        if found and found != reported:
            text = "beat: -S uring ignores django-celery-beat's entries; use -S uring.database. %s"
            log.warning(text, found)
        reported = found
        if stopped.wait(CHECK_SECONDS):
            return


def _ignored_entries(scheduled: Collection[str]) -> str:
    """Describe the django-celery-beat rows that ``-S uring`` does not honour.

    These are enabled rows that are missing from ``beat_schedule``, and disabled rows that are in
    it.
    """
    from django.apps import apps
    from django.db import Error, connections

    tasks = apps.get_model("django_celery_beat.PeriodicTask").objects
    try:
        rows = sorted(tasks.values_list("name", "enabled"))
    except Error as error:
        return f"Its entries cannot be read: {error}"
    finally:
        connections.close_all()
    # Never warn about celery.backend_cleanup.  The DatabaseScheduler adds that row even if the
    # result backend needs no cleanup.
    known = {*scheduled, "celery.backend_cleanup"}
    unsent = [name for name, is_enabled in rows if is_enabled and name not in known]
    disabled = [name for name, is_enabled in rows if not is_enabled and name in scheduled]
    findings = [
        ("Not sent until you add them to beat_schedule", unsent),
        ("Disabled there, but sent until you remove them from beat_schedule", disabled),
    ]
    return " ".join(f"{text}: {', '.join(names)}." for text, names in findings if names)
