"""Adapts Django's connections and transactions to the interface in ``uring.integrations.sql``."""

import logging
import re
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

from attrs import frozen
from django.core.exceptions import ImproperlyConfigured
from django.db import IntegrityError, connections, reset_queries, transaction
from django.db.transaction import TransactionManagementError

from uring.client.workers.tracing import without_root_spans
from uring.integrations.django.configuration import keep_days, name_prefix
from uring.integrations.django.databases import bypass_pool, outbox_databases, relayed_sets
from uring.integrations.django.job_connections import pool_of, release
from uring.integrations.django.lazy_client import context
from uring.integrations.private_parts import (
    IN_ATOMIC_BLOCK,
    POOL_CHECK,
    POOL_DRAIN,
    RUN_ON_COMMIT,
    Pool,
)
from uring.integrations.sql.backend import VENDORS, Backend, Connection
from uring.integrations.sql.deadlines import deadline
from uring.integrations.sql.pool_checks import BoundedCheck, checking_out
from uring.utils.runtime.threaded import delaying_forks

log = logging.getLogger("uring.django")
_PARAMETER = re.compile(r":(\w+)")


def check_database(using: str) -> None:
    check_alias(using)
    if connections[using].vendor not in VENDORS:
        raise ImproperlyConfigured(
            f"the database {using!r} is {connections[using].display_name}, but atomic_lock() and "
            "atomic=True need PostgreSQL or SQLite"
        )


def check_alias(using: str) -> None:
    if using not in connections:
        raise ImproperlyConfigured(f"using={using!r} is not a key of settings.DATABASES")


class DjangoConnection(Connection):
    context = context
    fence_table = "uring_fence"
    outbox_table = "uring_outbox"
    IntegrityError = IntegrityError
    TransactionError = TransactionManagementError

    def __init__(self, using: str) -> None:
        self._using = using
        self._connection = connections[using]
        # Inside an outer atomic block, such as a TestCase's, the job's own block is only a
        # savepoint.  It does not commit, so the job's on_commit hooks do not run.
        self._commits = not IN_ATOMIC_BLOCK.get(self._connection)
        self.vendor = self._connection.vendor
        self.sequence_advice = (
            f"run the output of manage.py sqlsequencereset uring --database {using}"
        )
        self.immediate_advice = (
            f'add "transaction_mode": "IMMEDIATE" to DATABASES[{using!r}]["OPTIONS"]'
        )

    def execute(self, statement: str, **parameters: Any) -> list[Any]:
        with self.own_statement(), self._connection.cursor() as cursor:
            cursor.execute(_PARAMETER.sub(r"%(\1)s", statement), parameters or None)
            return list(cursor.fetchall()) if cursor.description else []

    def update(self, statement: str, **parameters: Any) -> int:
        with self.own_statement(), self._connection.cursor() as cursor:
            cursor.execute(_PARAMETER.sub(r"%(\1)s", statement), parameters or None)
            return int(cursor.rowcount)

    @contextmanager
    def atomic(self) -> Iterator[None]:
        driver = self.driver()
        is_outermost = not IN_ATOMIC_BLOCK.get(self._connection)
        with ExitStack() as ending, ExitStack() as block:
            with self.own_statement(driver):
                block.enter_context(transaction.atomic(self._using))
            # The commit's deadline must end before the application's hooks run.
            if is_outermost:
                transaction.on_commit(ending.close, self._using, robust=True)
            try:
                yield
            finally:
                ending.enter_context(self.own_statement(driver, is_commit=True))

    @property
    def is_open(self) -> bool:
        return self._connection.connection is not None

    @contextmanager
    def closed_if_opened(self) -> Iterator[None]:
        was_open = self.is_open
        try:
            yield
        finally:
            if not was_open:
                release(self._connection)

    def retire(self) -> None:
        _drain(pool_of(self._connection))
        if not IN_ATOMIC_BLOCK.get(self._connection):
            self.discard()

    def on_commit(self, hook: Callable[[], object]) -> None:
        # Wrap the hook in a plain function.  Django logs the __qualname__ of a robust hook that
        # fails, and a partial has no such attribute.
        def call() -> None:
            hook()

        transaction.on_commit(call, self._using, robust=True)

    def driver(self) -> Any:
        if self.is_open:
            self._connection.ensure_connection()
        else:
            with without_root_spans(context.tracers):
                self._connect()
        return self._connection.connection

    def _connect(self) -> None:
        """Connect with deadlines for the pool's check, and for Django's first statements."""
        if self.vendor == "sqlite":
            self._connection.ensure_connection()
            return
        pool = pool_of(self._connection)
        check = None if pool is None else POOL_CHECK.find(pool)
        if check is not None and not isinstance(check, BoundedCheck):
            POOL_CHECK.set(pool, BoundedCheck(check, on_failure=partial(_drain, pool)))
        driver = _ComingDriver(self._connection)
        seconds = self.statement_seconds
        with (
            checking_out(self),
            deadline(context.runtime, driver, seconds, lambda: not self.is_open),
        ):
            self._connection.ensure_connection()

    def discard(self) -> None:
        # Close the driver's connection first, or Django would return it to the pool for reuse.
        if self._connection.connection is not None:
            self._connection.connection.close()
        self._connection.close()

    def has_required_hooks(self) -> bool:
        hooks = RUN_ON_COMMIT.get(self._connection)
        return self._commits and not all(robust for _, _, robust in hooks)


@frozen
class _ComingDriver:
    """Stands for the driver's connection that Django is about to open."""

    _connection: Any

    def fileno(self) -> int:
        return int(self._connection.connection.fileno())


def _drain(pool: Pool | None) -> None:
    """Replace a pool's connections, because the others have probably met the same fate as one.

    Finding that out one by one could take a deadline for each.
    """
    if pool is not None and (drain := POOL_DRAIN.find(pool)):
        drain()


@frozen
class DjangoBackend(Backend):
    using: str
    context = context
    log = log

    @property
    def title(self) -> str:
        return f"the database {self.using!r}"

    @property
    def alias(self) -> str:
        return self.using

    @property
    def prefix(self) -> str:
        return name_prefix()

    @property
    def keep_days(self) -> int:
        return keep_days()

    @property
    def relayed_sets(self) -> Collection[str] | None:
        return relayed_sets(self.using)

    @property
    def detects_divergence(self) -> bool:
        connection: Any = connections[self.using]
        is_in_memory = connection.vendor == "sqlite" and connection.is_in_memory_db()
        return not is_in_memory and self.using in outbox_databases(self.using)

    @property
    def allows_background_writes(self) -> bool:
        # Otherwise, a transaction that has read does not wait for SQLite's write lock.
        connection = connections[self.using]
        mode = str(connection.settings_dict["OPTIONS"].get("transaction_mode")).upper()
        return connection.vendor != "sqlite" or mode in ("IMMEDIATE", "EXCLUSIVE")

    @contextmanager
    def connect(self) -> Iterator[Connection]:
        with delaying_forks():
            yield DjangoConnection(self.using)

    def prepare_thread(self) -> None:
        bypass_pool(self.using)

    def release_connection(self, *, close: bool) -> None:
        reset_queries()
        if close or pool_of(connections[self.using]):
            with delaying_forks():
                connections[self.using].close()
