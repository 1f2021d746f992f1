"""Decides whether a timer change goes through a database's outbox or directly to the cluster."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache, partial
from typing import TypeVar

from django.apps import apps
from django.core.exceptions import AppRegistryNotReady
from django.db import DEFAULT_DB_ALIAS, connections, router
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import TransactionManagementError

from uring.integrations.django.backend import DjangoBackend, DjangoConnection, check_alias, log
from uring.integrations.django.commit_hooks import (
    change_on_commit,
    open_transactions,
    relay_on_commit,
)
from uring.integrations.sql.backend import VENDORS
from uring.integrations.sql.outbox import Outbox
from uring.integrations.sql.outbox_table import Backlog, Row

T = TypeVar("T")


def backlog(using: str = DEFAULT_DB_ALIAS) -> Backlog:
    """Report the committed timer changes that have not reached the cluster yet.

    Returns a named tuple with the number of pending changes in the database ``using`` as ``size``,
    and the age of the oldest one in seconds as ``age``.
    """
    check_alias(using)
    return Outbox(DjangoBackend(using)).backlog()


def start_relay() -> None:
    """Start sending leftover timer changes from every database's outbox to the cluster.

    The relay runs in the background until the client is closed.  ``manage.py uring_worker`` starts
    it automatically, so call this only in other long-running processes.
    """
    for using in _databases():
        backend = DjangoBackend(using)
        backend.wait(Outbox(backend).start_relay())


def change_timers(
    timers: str, using: str | None, rows: Sequence[Row], change: Callable[[], T]
) -> T | None:
    """Write ``rows`` to the outbox if a transaction is open, or else call ``change()``.

    ``change`` applies the same timer changes directly, and its result is returned.
    """
    if using is not None:
        check_alias(using)
    digests = [row.digest for row in rows]
    directly = partial(_change_directly, timers, using, digests, change)
    waiting = open_transactions()
    if not waiting:
        return directly()
    chosen = waiting[0] if using is None else connections[using]
    if not all(each.in_atomic_block for each in waiting):
        raise TransactionManagementError("without autocommit, change timers in an atomic block")
    if using is None and len(waiting) > 1:
        reason = "several databases have open transactions; choose one with timers(using=...)"
    elif not chosen.in_atomic_block:
        reason = f"the database {using!r} has no open transaction, but another one has"
    elif not _is_supported(chosen):
        reason = "the outbox needs PostgreSQL, or SQLite 3.35 or later"
    elif Outbox(DjangoBackend(chosen.alias)).add(DjangoConnection(chosen.alias), rows):
        relay_on_commit(chosen, digests)
        return None
    else:
        reason = (
            f"the database {chosen.alias!r} has no writable table {DjangoConnection.outbox_table}; "
            f"run manage.py migrate --database {chosen.alias}"
        )
    _warn_once(f"changes to the timers {timers!r} can be lost after they are committed: {reason}")
    change_on_commit(waiting, directly)
    return None


def _change_directly(
    timers: str, using: str | None, digests: Sequence[str], change: Callable[[], T]
) -> T:
    for alias in _databases() if using is None else {using} & set(_databases()):
        outbox = Outbox(DjangoBackend(alias))
        with _borrowed(alias):
            try:
                exists = outbox.exists()
            except Exception as error:  # also in an asynchronous view, or a test without databases
                _warn_once(
                    f"the timers {timers!r} are being changed without checking the outbox of the "
                    f"database {alias!r}, which cannot be read: {type(error).__name__}"
                )
                continue
            if exists:
                outbox.supersede(timers, digests)
    return change()


@contextmanager
def _borrowed(using: str) -> Iterator[None]:
    """Leave no new connection in a thread that may never close it."""
    connection = connections[using]
    is_new = connection.connection is None
    try:
        yield
    finally:
        is_main = threading.current_thread() is threading.main_thread()
        if is_new and not is_main and connection.connection is not None:
            connection.close()


def outbox_databases(using: str | None) -> list[str]:
    """Return the databases whose outbox can have changes of a set with this ``using``."""
    return [each for each in _databases() if using in (None, each)]


def _databases() -> list[str]:
    """Return the databases that have an outbox after ``migrate``."""
    try:
        model = apps.get_model("uring.Outbox")
    except (AppRegistryNotReady, LookupError):
        return []
    return [
        each.alias
        for each in connections.all()
        if _is_supported(each) and router.allow_migrate_model(each.alias, model)
    ]


def _is_supported(connection: BaseDatabaseWrapper) -> bool:
    return connection.vendor in VENDORS and connection.features.can_return_columns_from_insert


@cache
def _warn_once(text: str) -> None:
    log.warning(text)
