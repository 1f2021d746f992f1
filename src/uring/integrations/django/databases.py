"""Knows which of a project's databases have uring's tables, and which sets can use them."""

from concurrent.futures import ThreadPoolExecutor
from functools import cache
from typing import Any

from django.apps import apps
from django.core.exceptions import AppRegistryNotReady
from django.core.signals import setting_changed
from django.db import DEFAULT_DB_ALIAS, connections, router
from django.db.backends.base.base import BaseDatabaseWrapper
from django.dispatch import receiver

from uring.integrations.django.configuration import prefixed
from uring.integrations.django.registry import registry
from uring.integrations.private_parts import ROUTERS
from uring.integrations.sql.backend import STATEMENT_SECONDS, VENDORS
from uring.integrations.sql.item_backend import outbox_name


def relayed_sets(alias: str) -> list[str] | None:
    """Return the outbox names of the sets that can have rows in a database, or None for all.

    A database other than the default one may belong to another project, with another cluster.
    """
    if alias == DEFAULT_DB_ALIAS:
        return None
    timers = [name for it in (None, alias) for name in list(registry.timer_sets.get(it, ()))]
    items = [name for it in (None, alias) for name in list(registry.item_sets.get(it, ()))]
    return [*map(prefixed, timers), *(outbox_name(prefixed(name)) for name in items)]


def outbox_databases(using: str | None = None) -> list[str]:
    """Return the databases whose outbox can hold changes for a set declared with ``using``."""
    try:
        apps.get_model("uring.Outbox")
    except AppRegistryNotReady, LookupError:
        return []
    return [
        alias
        for alias in connections
        if using in (None, alias)
        and is_supported(connections[alias])
        and is_routed(alias, "Outbox")
    ]


def is_supported(connection: BaseDatabaseWrapper) -> bool:
    return connection.vendor in VENDORS and connection.features.can_return_columns_from_insert


@cache
def is_routed(alias: str, model_name: str) -> bool:
    """Return whether the routers let ``migrate`` create the table of one of uring's models.

    Routers can answer for the current tenant, which they keep by thread or by context.  Workers
    have no tenant, so ask in a new thread.
    """
    model = apps.get_model("uring", model_name)
    if not ROUTERS.get(router):
        return True
    with ThreadPoolExecutor(1) as thread:
        return bool(thread.submit(router.allow_migrate_model, alias, model).result())


@receiver(setting_changed)
def _forget_routes(**arguments: Any) -> None:
    is_routed.cache_clear()


def unpooled(alias: str) -> BaseDatabaseWrapper:
    """Return a new connection object that does not use the alias's pool.

    uring must not wait for a pool that its own jobs have emptied, nor open one that forked children
    would share.  A pool also turns a refused connection into a long wait.
    """
    connection = connections.create_connection(alias)
    if connection.vendor == "postgresql":
        given = connection.settings_dict
        options = {"connect_timeout": int(STATEMENT_SECONDS), **given["OPTIONS"]}
        options.pop("pool", None)
        connection.settings_dict = {**given, "OPTIONS": options}
    return connection


def bypass_pool(alias: str) -> None:
    """Give the calling thread, which must be a new one, a connection outside the pool."""
    connections[alias] = unpooled(alias)
