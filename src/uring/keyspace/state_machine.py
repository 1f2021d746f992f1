"""The replicated state machine: it applies the entries of the log, and answers queries.

The state contains nothing but keys, leases, and what is needed to apply each command once.  Locks,
rings and tokens are ordinary keys; other packages compute their values and store them by
transactions.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Callable, Sequence
from itertools import groupby
from typing import Any

from attrs import frozen
from msgspec import Struct

from uring.keyspace import history, idempotency, keys, leases, txn
from uring.keyspace.changes import Change, Event
from uring.keyspace.commands import (
    Command,
    Compact,
    CompactResult,
    DeleteRange,
    Expire,
    GetLease,
    Grant,
    KeepAlive,
    Lease,
    Once,
    Put,
    PutResult,
    Query,
    RaiseCounters,
    Range,
    RangeResult,
    Refused,
    Result,
    Revoke,
    Txn,
)
from uring.keyspace.counters import REVISION_MAX
from uring.keyspace.encoding import ProposalError, decode
from uring.keyspace.history import Record
from uring.keyspace.keys import Batch
from uring.keyspace.limits import DELETED_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX
from uring.keyspace.records import CLIENT, LEASED, SYSTEM, KeyValue, lease_of, new_record
from uring.keyspace.sessions import is_first_time
from uring.keyspace.state import Readable, Transaction

_CLIENT = CLIENT[0]
_RAISED = SYSTEM + b"raised"
_PAIR = struct.Struct(">II")


class Applied(Struct, frozen=True):
    """The outcome of one entry of the log.

    ``results`` is None if the batch had been applied before.  If the tokens have changed, only the
    results up to this change are there, because the other commands were refused.  ``proposer`` is 0
    if the entry contains no batch.
    """

    proposer: int
    incarnation: int
    sequence: int
    results: list[Result] | None
    events: list[Event] = []
    leases: list[Lease] = []
    """Leases that were granted, renewed or ended, as they are now."""
    auth_changed: bool = False
    records: list[Record] = []
    """The changes as they were added to the history."""
    floor: int = 0
    """The oldest revision that can be read, if the entry has changed it."""


@frozen
class StateMachine:
    """Applies commands to a transaction of the state, and has no state itself."""

    def apply(self, transaction: Transaction, index: int, data: bytes) -> Applied:
        """Apply the entry at ``index``.  Never raises, whatever ``data`` contains."""
        try:
            batch = decode(data)
        except ProposalError:
            return Applied(0, 0, index, None)
        identity = (batch.proposer, batch.incarnation, batch.sequence)
        if not 0 < min(identity) <= max(identity) < 1 << 63:
            return Applied(0, 0, index, None)
        if not is_first_time(transaction, *identity, batch.floor):
            return Applied(*identity, None)
        if batch.tokens != keys.auth_revision(transaction):
            return Applied(*identity, [])
        before, size = history.present(transaction)
        outcome = Batch(before)
        results = _apply_all(transaction, batch.commands, outcome)
        records: list[Record] = []
        if outcome.revision != before:
            records = history.append(transaction, outcome.revision, size, outcome.events)
        return Applied(
            *identity,
            results,
            outcome.events,
            outcome.leases,
            outcome.auth_changed,
            records,
            outcome.floor,
        )

    def get_keys(self, transaction: Transaction, names: Sequence[bytes]) -> list[RangeResult]:
        """Return the answer to ``Range(name)`` for each name, faster than :meth:`query`."""
        revision, records = self.revision(transaction), transaction.get_all(names)
        return [
            RangeResult(revision, (KeyValue(name, record),), 1)
            if (record := records[name])
            else RangeResult(revision, (), 0)
            for name in names
        ]

    def query(self, state: Readable, query: Query) -> Any:
        """Answer ``query`` from ``state``; see the queries for the types of their answers.

        Old revisions must be read in a thread.  If they do not exist, the answer is Refused.
        """
        if type(query) is Range:
            revision = self.revision(state)
            if not query.revision:
                return keys.read(state, query, revision)
            refusal = history.refusal(state, query.revision, revision)
            return refusal or keys.read(history.at(state, query), query, query.revision)
        if type(query) is GetLease:
            lease = leases.load(state, query.lease)
            return lease, leases.keys_of(state, query.lease)
        return leases.holders(state, query)  # type: ignore[arg-type]

    def revision(self, state: Readable) -> int:
        """Return the revision of the last change; that of an empty state is 1."""
        return history.present(state)[0]

    def raise_counters(self, transaction: Transaction, by: int) -> None:
        """Skip the revisions and lease IDs that an old cluster may have assigned.

        ETags, fencing tokens and leases of the old cluster then match nothing new, and its watches
        continue with a snapshot.
        """
        history.skip_revisions(transaction, by)
        leases.skip_ids(transaction, self.revision(transaction))

    def digest(self, state: Readable) -> bytes:
        """Return a hash of the whole state.  It is equal on all replicas at the same index."""
        digest = hashlib.blake2b(digest_size=16)
        compacted, end = history.compacted_keys(state)
        for key, value in state.iterate(b""):
            if not compacted <= key < end:
                digest.update(_PAIR.pack(len(key), len(value)) + key + value)
        return digest.digest()


def _apply_all(transaction: Transaction, commands: list[Command], batch: Batch) -> list[Result]:
    """Apply commands.  Stop after a token change: the rest were checked against the old tokens."""
    results: list[Result] = []
    for is_plain, run in groupby(commands, _is_plain_put):
        if is_plain:
            results += _put_all(transaction, list(run), batch)
            continue
        for command in run:
            results.append(_apply(transaction, command, batch))
            if batch.auth_changed:
                return results
    return results


def _is_plain_put(command: Command) -> bool:
    """Tell whether ``command`` is a valid put of a client's key, without a lease."""
    return (
        type(command) is Put
        and not command.lease
        and command.value is not None
        and len(command.value) <= VALUE_BYTES_MAX
        and 0 < len(command.key) - 1 <= KEY_BYTES_MAX
        and command.key[0] == _CLIENT
    )


def _put_all(transaction: Transaction, puts: list[Any], batch: Batch) -> list[Result]:
    """Apply plain puts, the most frequent commands, as :func:`_apply` does, with fewer calls."""
    records = transaction.get_all([put.key for put in puts])
    results: list[Result] = []
    for put in puts:
        name = put.key
        old = records[name]
        if old and old[0] >= LEASED:
            leases.detach(transaction, lease_of(old), name)
        batch.revision = revision = batch.revision + 1
        records[name] = record = new_record(old, revision, put.value)
        batch.events.append(Change(revision, name, record, old or b""))
        results.append(PutResult(revision, KeyValue(name, old) if old else None))
    transaction.put_all(records)
    return results


def _apply(transaction: Transaction, command: Command, batch: Batch) -> Result:
    return _COMMANDS[type(command)](transaction, command, batch)


def _apply_operation(transaction: Transaction, command: Put | DeleteRange, batch: Batch) -> Result:
    result = txn.apply(transaction, Txn((), (command,)), batch)
    return result if isinstance(result, Refused) else result.results[0]


def _once(transaction: Transaction, command: Once, batch: Batch) -> Result:
    return idempotency.apply(
        transaction, command, lambda: _apply(transaction, command.command, batch)
    )


def _leased(change: Callable[[Transaction, Any], Lease | Refused]) -> Callable[..., Result]:
    """Return a function that applies ``change`` and notes the lease for the leader's clock."""

    def apply(transaction: Transaction, command: Any, batch: Batch) -> Result:
        result = change(transaction, command)
        if isinstance(result, Lease) and result.alive:
            batch.leases.append(result)
        return result

    return apply


def _end_lease(transaction: Transaction, command: Revoke | Expire, batch: Batch) -> Result:
    """Delete a lease and its keys, unless it was renewed since the leader has measured."""
    lease = leases.load(transaction, command.lease)
    if not lease.alive or (type(command) is Expire and command.renewals != lease.renewals):
        return lease
    names, size = leases.keys_of(transaction, lease.id), 0
    for name in names:
        record = transaction.get(name) or b""
        size += len(record)
        if size > DELETED_BYTES_MAX:  # the history can store the rest only at another revision
            batch.revision += 1
            size = len(record)
        keys.delete(transaction, name, record, batch)
    batch.revision += bool(names)
    ended = leases.end(transaction, lease, batch.revision)
    batch.leases.append(ended)
    return ended


def _compact(transaction: Transaction, command: Compact, batch: Batch) -> CompactResult | Refused:
    result = history.compact(transaction, command, batch.revision)
    if isinstance(result, CompactResult):
        batch.floor = result.revision
    return result


def _raise_counters(transaction: Transaction, command: RaiseCounters, batch: Batch) -> Result:
    """Skip revisions and lease IDs; the result has the revision afterwards."""
    if max(command.revision, command.lease) > REVISION_MAX:
        return Refused("bad_request", f"the revision can be raised to at most {REVISION_MAX}")
    leases.skip_ids(transaction, command.lease)
    if command.revision > batch.revision:
        # The history and the watches learn of a revision only by a change.
        batch.revision = command.revision - 1
        keys.put(transaction, Put(_RAISED, b""), batch)
        batch.revision += 1
        _compact(transaction, Compact(batch.revision), batch)  # watches cannot read across a gap
    return PutResult(batch.revision, None)


_COMMANDS: dict[type, Callable[[Transaction, Any, Batch], Result]] = {
    Put: _apply_operation,
    DeleteRange: _apply_operation,
    Txn: txn.apply,
    Once: _once,
    Grant: _leased(leases.grant),
    KeepAlive: _leased(leases.keep_alive),
    Revoke: _end_lease,
    Expire: _end_lease,
    Compact: _compact,
    RaiseCounters: _raise_counters,
}
