"""The fence table, which stores the fencing token of each lock, and a row for each committed run.

A lock's holder may commit if its token is at least as high as the token in the lock's row.  If the
row is missing or has a higher token, uring locks the row and asks the cluster whether the lock is
still held.  It is therefore safe to delete rows, and to switch to a new cluster, whose tokens may
be lower, without resetting the table.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any, Protocol

from attrs import frozen

from uring.client import Item, LockLost
from uring.client.errors import RETRY_SECONDS, is_transient
from uring.client.wrappers import core_of
from uring.errors import UringError
from uring.integrations.sql.backend import (
    DURABLE,
    Backend,
    Connection,
    digest_of,
    quoted,
    sql_list,
    unquoted,
)
from uring.integrations.sql.database_errors import is_conflict
from uring.integrations.sql.deadlines import deadline, is_closed
from uring.integrations.sql.row_locks import RowBusy, atomic_with_row
from uring.integrations.sql.table_access import qualified_name
from uring.utils.batching import slices

LOCK = "lock"
RUN = "run"
HOOKS = "hook"
"""The ``kind`` of a run's row while the job's ``on_commit`` hooks have not finished.

The row's digest is computed from the kind RUN, so it does not change with the kind.
"""
KEEP_DAYS = 7
"""The default number of days after which a row is deleted."""
DELETED_AT_ONCE = 100
"""The maximum number of old rows deleted after each insert.  This replaces a cleanup job."""
READ_AT_ONCE = 500
CLEAN_UP_SECONDS = 0.05
"""How long cleanup waits for an old row that another transaction has locked."""
ROW_SECONDS = 2.0
"""How often work that is blocked on a row lock checks that it still owns its run or item."""
_TRANSACTION = "txid_current()"
_IS_RUN = "WHERE digest = :digest AND run = :run"
_HAS_UNIQUE_INDEX = {
    "postgresql": "EXISTS (SELECT 1 FROM pg_index WHERE indrelid = uring_fence.tableoid "
    "AND indisunique AND indisvalid AND indnkeyatts = 2)",
    "sqlite": "1",  # the constraint is part of the table's definition
}
"""False during a restore, because pg_restore creates indexes after it has filled the tables.

Statements with ``ON CONFLICT (digest, run)`` need no such check: they fail without the index.
"""


class Holder(Protocol):
    """A lock or a run, from either the blocking client or the asyncio client."""

    @property
    def name(self) -> str: ...
    @property
    def title(self) -> str: ...
    @property
    def token(self) -> int: ...
    @property
    def is_held(self) -> bool: ...
    def txn(self) -> Any: ...
    def wait_lost(self, timeout: float, /) -> Any: ...


class Run(Holder, Protocol):
    @property
    def id(self) -> str: ...
    @property
    def attempt(self) -> int: ...
    @property
    def timer(self) -> str | None: ...


def require_held(holder: Holder) -> None:
    """Raise LockLost if ``holder`` is no longer held.  This check sends no request."""
    if not holder.is_held:
        raise LockLost(f"{holder.title} is lost, and its transaction is rolled back")


def confirm(backend: Backend, holder: Holder) -> None:
    """Check with the cluster that ``holder`` is still held, or raise LockLost."""
    while_held(backend, holder, holder.txn)


def while_held(backend: Backend, holder: Holder, call: Callable[[], Any]) -> Any:
    """Call ``call``, and retry after transient errors.  Raises LockLost if ``holder`` is lost."""
    while True:
        require_held(holder)
        try:
            return backend.wait(call())
        except LockLost:
            raise
        except UringError as error:
            if not is_transient(error):
                raise
            backend.wait(holder.wait_lost(RETRY_SECONDS))


@contextmanager
def atomic_while_held[T](
    backend: Backend,
    connection: Connection,
    holder: Holder,
    lock_row: Callable[[], T],
    on_busy: Callable[[], object] = lambda: None,
) -> Iterator[T]:
    """Like ``atomic_with_row``, but wait for the row until ``holder`` is lost.

    ``on_busy`` is called every ``ROW_SECONDS`` during the wait.
    """
    with ExitStack() as block:
        while True:
            require_held(holder)
            try:
                with_row = atomic_with_row(backend, connection, ROW_SECONDS, lock_row)
                result = block.enter_context(with_row)
                break
            except RowBusy:
                backend.log.warning("%s is waiting for another transaction", holder.title)
                on_busy()
        if connection.vendor != "sqlite":
            block.enter_context(_closed_after_loss(connection, holder))
        yield result


@contextmanager
def _closed_after_loss(connection: Connection, holder: Holder) -> Iterator[None]:
    """Break the connection if the block goes on for long after ``holder`` was lost.

    Its transaction cannot commit anymore, but keeps the next holder waiting.  This also frees a
    thread whose own query hangs.
    """
    driver = connection.driver()
    held = core_of(holder)
    seconds = connection.statement_seconds
    try:
        with deadline(connection.context.runtime, driver, seconds, lambda: held.is_held):
            yield
    except Exception:
        if is_closed(driver):
            require_held(holder)
        raise


async def look(backend: Backend, key: str) -> Item | None:
    return await backend.context.calls.get(key, detail=True)


@frozen
class FenceTable:
    backend: Backend
    connection: Connection

    def check_token(self, lock: Holder) -> None:
        """Store ``lock``'s token in its fence row, or raise LockLost if the token is outdated.

        The row stays locked until the transaction ends.
        """
        is_proven = self.connection.update(
            f"UPDATE {self.connection.fence_table} SET token = :token, "
            f"used = {day_literal(self.backend)} "
            "WHERE digest = :digest AND run = '' AND token <= :token "
            f"AND {_HAS_UNIQUE_INDEX[self.connection.vendor]}",
            digest=digest_of(f"{LOCK} {lock.name}"),
            token=lock.token,
        )
        if not is_proven:
            update = "DO UPDATE SET token = excluded.token, used = excluded.used"
            self._insert(LOCK, lock.name, "", lock.token, f"ON CONFLICT (digest, run) {update}")
            confirm(self.backend, lock)
            # Register the cleanup hook only if there are old rows.  Otherwise, users' tests that
            # capture ``on_commit`` hooks would always see an extra hook.
            if self._has_old_locks():
                self._clean_up_later(LOCK)
        require_held(lock)

    def record_run(self, key: str, run_id: str, token: int) -> int | None:
        """Insert a row for the run, or raise IntegrityError if an earlier attempt has committed.

        If another attempt's transaction is still open, this method waits for it to finish.  Returns
        the ID of the transaction, if the database has such IDs.
        """
        connection = self.connection
        table = qualified_name("uring_fence.tableoid")
        returning = f"RETURNING {_TRANSACTION}, {table}, {_HAS_UNIQUE_INDEX[connection.vendor]}"
        ending = returning if connection.vendor == "postgresql" else ""
        rows = self._insert(RUN, key, run_id, token, ending)
        self._clean_up_later(RUN, HOOKS)
        if not rows:
            return None
        # Keep using this table, even if the job switches to a tenant's schema.
        [(transaction, connection.fence_table, has_unique_index)] = rows
        if not has_unique_index:
            raise connection.TransactionError(
                f"{connection.fence_table} lacks its unique index on (digest, run); unless the "
                "database is being restored, add the constraint uring_fence_unique again"
            )
        return int(transaction)

    def check_uncommitted(self, key: str, run_id: str, token: int) -> None:
        """Raise IntegrityError if an attempt of the run has committed.  Call this in a transaction.

        Unlike a query, an insert waits for an open attempt, and notices its commit at any isolation
        level.  The insert is undone, so that the run can still be retried.
        """
        self.connection.execute("SAVEPOINT uring_check")
        self._insert(RUN, key, run_id, token, "")
        self.connection.execute("ROLLBACK TO SAVEPOINT uring_check")
        self.connection.execute("RELEASE SAVEPOINT uring_check")

    def is_recorded(self, key: str, run_id: str, transaction: int | None) -> bool:
        """Return whether the row inserted by :meth:`record_run` has not been rolled back.

        On PostgreSQL, first compare transaction IDs: if the ID is unchanged, there was no rollback.
        This avoids reading the table, which at the SERIALIZABLE isolation level would cause
        serialization failures between concurrent jobs.

        This is the job's last statement, so it also makes the commit durable.
        """
        if transaction is not None:
            durable = DURABLE[self.connection.vendor]
            [(current, _)] = self.connection.execute(f"SELECT {_TRANSACTION}, {durable}")
            if current == transaction:
                return True
        return self.kind_of_run(key, run_id) is not None

    def kind_of_run(self, key: str, run_id: str) -> str | None:
        """Return the kind of the run's row (RUN or HOOKS), or None if the run has no row."""
        select = f"SELECT kind FROM {self.connection.fence_table} {_IS_RUN}"
        rows = self.connection.execute(select, digest=digest_of(f"{RUN} {key}"), run=run_id)
        return rows[0][0] if rows else None

    def recorded_among(self, runs: Mapping[str, str]) -> set[str]:
        """Given the ID of a run for each key, return the keys whose run has a row."""
        keys = {(digest_of(f"{RUN} {key}"), run_id): key for key, run_id in runs.items()}
        recorded = set()
        for batch in slices(list(keys), READ_AT_ONCE):
            values = [sql_list(f"run{index}_", pair) for index, pair in enumerate(batch)]
            rows = self.connection.execute(
                f"SELECT digest, run FROM (VALUES {', '.join(listed for listed, _ in values)}) "
                f"AS wanted JOIN {self.connection.fence_table} "
                "ON digest = wanted.column1 AND run = wanted.column2",
                **{name: value for _, parameters in values for name, value in parameters.items()},
            )
            recorded |= {keys[digest, run_id] for digest, run_id in rows}
        return recorded

    def mark_run(self, key: str, run_id: str, token: int, kind: str) -> None:
        """Set the ``kind`` column of the run's row.

        This uses an upsert because an UPDATE has to search the table.  At the SERIALIZABLE
        isolation level, that search counts as a read, and can make concurrent jobs fail to
        serialize.
        """
        update = f"ON CONFLICT (digest, run) DO UPDATE SET kind = '{kind}'"
        self._insert(RUN, key, run_id, token, update)

    def _insert(self, kind: str, key: str, run_id: str, token: int, ending: str) -> list[Any]:
        return self.connection.execute(
            f'INSERT INTO {self.connection.fence_table} (kind, "key", digest, run, token, used) '
            f"VALUES (:kind, :key, :digest, :run, :token, {day_literal(self.backend)}) {ending}",
            kind=kind,
            key=quoted(key),
            digest=digest_of(f"{kind} {key}"),
            run=run_id,
            token=token,
        )

    def _has_old_locks(self) -> bool:
        is_old = f"used < {day_literal(self.backend, self.backend.keep_days)}"
        select = f"SELECT 1 FROM {self.connection.fence_table} WHERE kind = '{LOCK}' AND {is_old}"
        return bool(self.connection.execute(f"{select} ORDER BY used LIMIT 1"))

    def _clean_up_later(self, *kinds: str) -> None:
        """Schedule the deletion of old rows for after the commit.

        Deleting them now would make the caller's transaction lock the rows of unrelated locks and
        jobs.
        """
        self.connection.on_commit(partial(_clean_up, self.backend, kinds))


def day_literal(backend: Backend, days_ago: int = 0) -> str:
    """Return the date ``days_ago`` days ago as an SQL literal.

    A bound parameter would not work, because database drivers expect different types for dates.
    """
    today = datetime.fromtimestamp(backend.context.runtime.wall_time(), UTC).date()
    return f"'{today - timedelta(days_ago)}'"


def _clean_up(backend: Backend, kinds: tuple[str, ...]) -> None:
    try:
        _delete_old_rows(backend, kinds)
    except RowBusy, UringError:
        pass  # Cleanup is best effort, and the next insert tries again.
    except Exception as error:
        if not is_conflict(error):
            raise


def _delete_old_rows(backend: Backend, kinds: tuple[str, ...]) -> None:
    is_old = f"used < {day_literal(backend, backend.keep_days)}"
    with backend.connect() as connection:
        table = connection.fence_table
        # ORDER BY forces PostgreSQL to use the index.  Without it, the planner scans the whole
        # table if its statistics suggest that many rows are old.
        oldest = (
            f"SELECT * FROM (SELECT id, run, \"key\", digest FROM {table} WHERE kind = '{kind}' "
            f"AND {is_old} ORDER BY used LIMIT {DELETED_AT_ONCE}) AS old_{kind}"
            for kind in kinds
        )
        found = connection.execute(
            f'SELECT id, run, "key", EXISTS (SELECT 1 FROM {table} AS newer '
            "WHERE newer.digest = aged.digest AND newer.id > aged.id) "
            f"FROM ({' UNION ALL '.join(oldest)}) AS aged LIMIT {DELETED_AT_ONCE}"
        )
    if not found:
        return
    # Keep the most recent row of each schedule or timer that still exists.  That run may have been
    # interrupted after its commit, and without the row, its retry would do the work twice.
    needed = {
        number
        for number, run_id, key, has_newer in found
        if run_id and not has_newer and backend.wait(look(backend, unquoted(key)))
    }
    changes = {
        f"UPDATE {table} SET used = {day_literal(backend)}": needed,
        f"DELETE FROM {table}": {number for number, *_ in found} - needed,
    }

    def change() -> None:
        for statement, numbers in changes.items():
            listed, parameters = sql_list("id", numbers)
            connection.execute(f"{statement} WHERE {is_old} AND id IN {listed}", **parameters)

    with (
        backend.connect() as connection,
        atomic_with_row(backend, connection, CLEAN_UP_SECONDS, change),
    ):
        pass
