"""Reads what the workers are doing with a set's timers, and which runs they have committed.

Read the timers' records first.
"""

from collections.abc import Mapping
from functools import partial
from typing import NamedTuple

from uring.client.calls.keys import KeyCalls
from uring.client.jobs.store import ClientStore
from uring.core.recipes.jobs.give_up_calls import calls_keys, is_withdrawn, timer_of
from uring.core.recipes.jobs.timer_store import Scan
from uring.core.recipes.jobs.timers import ClaimInfo, Record, TimerKeys, is_creator_registered
from uring.integrations.application.reconciliation.rules import State
from uring.integrations.sql.backend import VENDORS, Backend, Connection
from uring.integrations.sql.fence_table import FenceTable
from uring.integrations.sql.outbox_placeholders import lock_seconds
from uring.integrations.sql.row_locks import RowBusy, atomic_with_row
from uring.integrations.sql.table_access import has_table


class Claim(NamedTuple):
    revision: int
    has_worker: bool


def state_of(record: Record | None, claim: Claim | None) -> State:
    if claim is not None:
        return "running" if claim.has_worker else "retrying"
    if record is None:
        return "waiting"
    if record.failed:
        return "given_up"
    return "retrying" if record.error is not None and record.past_attempts else "waiting"


async def read_claims(calls: KeyCalls, keys: TimerKeys) -> dict[str, Claim]:
    items = [item async for item in calls.keys(keys.run)]
    if not items:
        return {}
    workers = {item.key: item.created async for item in calls.keys(keys.worker)}
    claims = {}
    for item in items:
        info = ClaimInfo.of(item)
        # A claim that cannot be read may belong to a worker of a later release.
        has_worker = info is None or is_creator_registered(
            item.created, workers.get(keys.worker_key(info.lease), 0)
        )
        claims[item.key.removeprefix(keys.run)] = Claim(item.revision, has_worker)
    return claims


async def timers_with_calls(
    store: ClientStore, set_name: str, timers: Mapping[str, Record | None]
) -> set[str]:
    """Return those of the timers for which a call of ``on_give_up`` is pending or running."""
    keys = calls_keys(set_name)
    found = {timer_of(name) for name in await read_claims(store.calls, keys)} & timers.keys()
    # A mass failure leaves many calls, so read only the range of these timers.  "0" follows "/".
    end = keys.timer + max(f"{name}0" for name in timers)
    after: str | None = keys.timer + min(timers)
    while after is not None and after < end:
        [page] = await store.scan([Scan(keys.timer, after)])
        for key, item in page.items.items():
            name = timer_of(key.removeprefix(keys.timer))
            call = Record.of(item)
            if name in timers and (call is None or not is_withdrawn(call, timers[name])):
                found.add(name)
        after = page.end
    return found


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
        except RowBusy, connection.IntegrityError:
            return False


def _record(table: FenceTable, runs: Mapping[str, str]) -> None:
    for key, run_id in runs.items():
        table.record_run(key, run_id, token=0)


def _records_runs(connection: Connection) -> bool:
    return connection.vendor in VENDORS and has_table(connection, connection.fence_table)
