"""Finds out whether atomic jobs have committed runs, or can still commit them."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from uring.integrations.sql.backend import VENDORS, Backend, Connection
from uring.integrations.sql.fence_table import FenceTable
from uring.integrations.sql.outbox_placeholders import lock_seconds
from uring.integrations.sql.row_locks import RowBusy, atomic_with_row
from uring.integrations.sql.table_access import has_table


class _RollBack(Exception):
    pass


def recorded_among(backend: Backend, runs: Mapping[str, str]) -> set[str]:
    """Given the ID of a run for each timer's key, return the keys whose run has committed."""
    with backend.connect() as connection:
        if not _records_runs(connection):
            return set()
        return FenceTable(backend, connection).recorded_among(runs)


def committing_among(backend: Backend, runs: Mapping[str, str]) -> set[str]:
    """Like :func:`recorded_among`, but include the runs whose transaction is still open.

    A worker can lose its claim between its last check and its commit.  Its row is invisible until
    then, but blocks the insertion of an equal one.
    """
    if not runs or _can_record(backend, runs):
        return set()
    return {key for key, run_id in runs.items() if not _can_record(backend, {key: run_id})}


def _can_record(backend: Backend, runs: Mapping[str, str]) -> bool:
    with backend.connect() as connection:
        if not _records_runs(connection):
            return True
        record = partial(_record, FenceTable(backend, connection), runs)
        try:
            with atomic_with_row(backend, connection, lock_seconds(connection), record):
                raise _RollBack
        except _RollBack:
            return True
        except (RowBusy, connection.IntegrityError):
            return False


def _record(table: FenceTable, runs: Mapping[str, str]) -> None:
    for key, run_id in runs.items():
        table.record_run(key, run_id, token=0)


def _records_runs(connection: Connection) -> bool:
    return connection.vendor in VENDORS and has_table(connection, connection.fence_table)
