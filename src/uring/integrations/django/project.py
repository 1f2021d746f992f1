"""The job application of a Django project."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, OperationalError
from django.db.transaction import TransactionManagementError
from django.utils.module_loading import import_string

from uring.integrations.application.base import Application
from uring.integrations.application.item_sets import ItemHandler
from uring.integrations.django import outbox as changes
from uring.integrations.django.atomic_jobs import call_once
from uring.integrations.django.backend import (
    DjangoBackend,
    DjangoConnection,
    check_alias,
    check_database,
    log,
)
from uring.integrations.django.commit_hooks import own_transactions
from uring.integrations.django.configuration import read_setting
from uring.integrations.django.conversions import as_aware, as_json, aware_times_in_queries
from uring.integrations.django.databases import outbox_databases, unpooled
from uring.integrations.django.job_connections import call_and_clean_up
from uring.integrations.django.lazy_client import client
from uring.integrations.django.lent_connections import (
    call_in_thread,
    outside_transaction,
    with_reconnect,
)
from uring.integrations.django.primary_reads import reads_from_primary
from uring.integrations.django.registry import registry
from uring.integrations.private_parts import IN_ATOMIC_BLOCK
from uring.integrations.sql.bounded_calls import WAIT_SECONDS
from uring.integrations.sql.database_errors import is_outage
from uring.integrations.sql.item_backend import ITEM_OUTBOX
from uring.integrations.sql.outbox import Outbox
from uring.integrations.sql.outbox_table import Row
from uring.integrations.sql.table_access import Access


class Project(Application[DjangoBackend]):
    defers_checks = True
    owns_client = True
    commit_advice = ", or still waits for a commit; call apply_timer_changes() first"
    async_advice = (
        "; call async code with asgiref's async_to_sync, because queries under asyncio.run are "
        "not part of the job's transaction"
    )

    def __reduce__(self) -> str:
        return "project"

    def databases(self, using: str | None = None) -> list[DjangoBackend]:
        return [DjangoBackend(alias) for alias in outbox_databases(using)]

    def used_databases(self, using: str | None = None) -> list[DjangoBackend]:
        of_jobs = (job.using for job in registry.jobs)
        used = {DEFAULT_DB_ALIAS, *of_jobs, *registry.timer_sets, *registry.item_sets}
        return [each for each in self.databases(using) if each.using in used]

    def database_of(self, using: str | None) -> DjangoBackend:
        return DjangoBackend(using or DEFAULT_DB_ALIAS)

    def check_tables(self) -> None:
        needed = set()
        for job in registry.jobs:
            using = job.using or DEFAULT_DB_ALIAS
            if job.atomic:
                needed.add((using, DjangoConnection.fence_table))
            elif isinstance(job, ItemHandler) and using in outbox_databases():
                needed.add((using, ITEM_OUTBOX))
        for using, table in sorted(needed):
            _check_table(using, table)

    def query_briefly[T](self, backend: DjangoBackend, query: Callable[[], T]) -> T:
        alias = backend.using
        read = partial(with_reconnect, alias, query)
        return outside_transaction(alias, partial(call_in_thread, alias, read, WAIT_SECONDS))

    def change(
        self, set_name: str, target: Any, rows: Sequence[Row], directly: Callable[[], Any]
    ) -> Any:
        return changes.change_set(set_name, target, rows, directly)

    def refuse_in_transaction(self, refusal: str) -> None:
        if transactions := own_transactions():
            using = f"using={transactions[0].alias!r}"
            if not IN_ATOMIC_BLOCK.get(transactions[0]):
                raise TransactionManagementError(
                    "without autocommit, a transaction is always open, and a rollback could not "
                    f"undo this call; commit, and call transaction.set_autocommit(True, {using})"
                )
            hook = f"transaction.on_commit(lambda: ..., {using})"
            raise TransactionManagementError(f"{refusal}, with {hook}")

    def with_caller(self, backend: DjangoBackend, set_name: str) -> Outbox:
        return changes.outbox_of_caller(set_name, backend.using)

    def call_with_access[T](
        self,
        backend: DjangoBackend,
        set_name: str,
        outbox: Outbox,
        function: Callable[[Outbox, Access], T],
    ) -> T | None:
        return changes.call_with_access(set_name, backend.using, outbox, function)

    def time_defaults(self) -> dict[str, Any]:
        return {"zone": settings.TIME_ZONE or "UTC"}

    def as_time(self, value: Any) -> Any:
        return as_aware(value)

    def as_data(self, data: Any, data_type: type | None) -> Any:
        return as_json(data) if data_type is None else data

    def check_database(self, using: str | None, *, atomic: bool) -> None:
        check = check_database if atomic else check_alias
        check(using or DEFAULT_DB_ALIAS)

    def call(self, function: Callable[..., Any], *arguments: object) -> Any:
        with aware_times_in_queries():
            return function(*arguments)

    @contextmanager
    def reading_from_primary(self) -> Iterator[Sequence[object]]:
        with aware_times_in_queries(), reads_from_primary():
            yield ()

    def call_outside_job(self, function: Callable[..., Any], *arguments: object) -> Any:
        return call_and_clean_up(self.call, function, *arguments)

    def call_atomically(
        self, function: Callable[..., Any], run: Any, using: str | None, is_local: bool
    ) -> Any:
        return self.call(call_once, function, run, using or DEFAULT_DB_ALIAS, is_local)


project = Project(client, DjangoBackend(DEFAULT_DB_ALIAS), registry)


def _check_table(using: str, table: str) -> None:
    connection = unpooled(using)  # a pool would hide why it cannot connect
    try:
        tables = connection.introspection.table_names()
    except OperationalError as error:
        if not is_outage(error):
            raise ImproperlyConfigured(f"cannot use the database {using!r}: {error}") from None
        log.warning("The worker starts without the database %r: %s", using, error)
        return
    finally:
        connection.close()
    if table not in tables:
        raise ImproperlyConfigured(
            f"the database {using!r} has no table {table}; run manage.py migrate --database {using}"
        )


def add_job_hooks() -> None:
    """Register the hooks listed in ``URING["AROUND_JOBS"]`` with the client.

    Raises ImproperlyConfigured if an entry is not the dotted path of a hook.
    """
    for path in read_setting().get("AROUND_JOBS", ()):
        try:
            client.around_jobs(import_string(path))
        except (ImportError, AttributeError, TypeError) as error:
            raise ImproperlyConfigured(
                f"URING['AROUND_JOBS'] has {path!r}, which is not the path of a hook: {error}"
            ) from None
