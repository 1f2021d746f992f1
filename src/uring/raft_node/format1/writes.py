"""Replays the format 1 commands that write keys, including those with an idempotency key."""

import operator
import struct
from collections import Counter, OrderedDict
from typing import Any

import msgspec
from attrs import define, field

from uring.core.keyspace.records import CLIENT, MISSING, KeyValue
from uring.raft_node.format1.commands import (
    Cas,
    Compare,
    Delete,
    DeleteOp,
    KeyCommand,
    Once,
    Op,
    Put,
    PutOp,
    Txn,
    has_size,
)
from uring.raft_node.format1.keyspace import Keyspace

KEY_BYTES_MAX = 4096
_VALUE_BYTES_MAX = 1 << 20
_OPERATIONS_MAX = 128
_LEASE_KEYS_MAX = 10_000
_OPERATORS = {"=": operator.eq, "!=": operator.ne, "<": operator.lt, ">": operator.gt}
_TARGETS = {"revision": "mod_revision", "created": "create_revision", "lease": "lease"}

_IDEMPOTENCY_KEY_BYTES_MAX = 255
_RESULTS_MAX = 65_536
_RESULTS_BYTES_MAX = 16 << 20
_RESULT_HEAD_BYTES = 25
_UNKNOWN_COMMAND = bytes(16)

type Result = tuple[Any, ...]
"""A command's result, as the tuple that format 1 stores under an idempotency key."""


def apply(keyspace: Keyspace, command: KeyCommand) -> Result | None:
    """Apply ``command`` and return its result, or None if format 1 would refuse it."""
    if isinstance(command, Txn):
        return _transaction(keyspace, command)
    value = b"" if isinstance(command, Delete) else command.value.encode()
    if not has_size(command.key, KEY_BYTES_MAX) or len(value) > _VALUE_BYTES_MAX:
        return None
    name = _name(command.key)
    old = _text(keyspace.get(name))
    match command:
        case Put():
            keyspace.put(name, value)
        case Delete():
            keyspace.delete(name)
        case Cas(lenient=True) if old == command.value:
            return True, None
        case Cas() if old == command.check or (command.lenient and old is None):
            keyspace.put(name, value)
            return True, None
        case Cas():
            return False, old
    return (old,)


def _name(key: str) -> bytes:
    return CLIENT + key.encode()


def _text(item: KeyValue | None) -> str | bytes | None:
    """Return a key's value as a string if it is valid UTF-8, otherwise as bytes."""
    if item is None:
        return None
    try:
        return item.value.decode()
    except UnicodeDecodeError:
        return item.value


def _transaction(keyspace: Keyspace, txn: Txn) -> Result | None:
    if not _is_valid(txn):
        return None
    succeeded = all(_holds(keyspace, each) for each in txn.compares)
    branch = txn.then if succeeded else txn.otherwise
    added = Counter(op.lease for op in branch if isinstance(op, PutOp) and op.lease)
    for lease_id, count in added.items():
        lease = keyspace.leases.get(lease_id)
        if lease is None or lease.key_count + count > _LEASE_KEYS_MAX:
            return None
    results = [_run(keyspace, op) for op in branch]
    return succeeded, keyspace.revision, results


def _is_valid(txn: Txn) -> bool:
    ops = (*txn.then, *txn.otherwise)
    keys = [each.key for each in txn.compares] + [op.key for op in ops]
    return (
        max(len(txn.compares), len(txn.then), len(txn.otherwise)) <= _OPERATIONS_MAX
        and all(has_size(key, KEY_BYTES_MAX) for key in keys)
        and all(len(op.value) <= _VALUE_BYTES_MAX for op in ops if isinstance(op, PutOp))
        and all(isinstance(c.operand, bytes) == (c.target == "value") for c in txn.compares)
    )


def _holds(keyspace: Keyspace, compare: Compare) -> bool:
    item = keyspace.get(_name(compare.key))
    found: Any
    if compare.target != "value":
        found = getattr(item or MISSING, _TARGETS[compare.target])
    elif item is None:
        return compare.operator == "!="
    else:
        found = item.value
    return bool(_OPERATORS[compare.operator](found, compare.operand))


def _run(keyspace: Keyspace, op: Op) -> Result | None:
    """Run one operation of a transaction, and return the key's previous state, if any."""
    name = _name(op.key)
    old = keyspace.get(name)
    if isinstance(op, PutOp):
        keyspace.put(name, op.value, op.lease)
    elif isinstance(op, DeleteOp):
        keyspace.delete(name)
    if old is None:
        return None
    return op.key, old.value, old.create_revision, old.mod_revision, old.lease


@define
class IdempotencyKeys:
    """The idempotency keys that format 1 remembers, with the size of each key's stored result.

    Format 1 evicts the oldest keys when the results get too large.  The sizes must be tracked
    exactly, because eviction determines whether a retried command is applied again.
    """

    _keyspace: Keyspace
    _sizes: dict[bytes, int] = field(factory=dict, init=False)
    _order: OrderedDict[bytes, None] = field(factory=OrderedDict, init=False)
    _total: int = field(default=0, init=False)

    def load(self, kind: bytes, rest: bytes, value: bytes) -> None:
        """Load one format 1 record.

        ``kind`` is the first letter of the record's key: ``i`` (a stored result), ``j`` (a key's
        place in the eviction order) or ``o`` (totals, which are recomputed).
        """
        if kind == b"i":
            self._sizes[kind + rest] = len(value)
            self._total += len(value)
        elif kind == b"j":
            self._order[value] = None

    def apply(self, once: Once) -> None:
        name = b"i" + once.key.encode()
        if not has_size(once.key, _IDEMPOTENCY_KEY_BYTES_MAX) or name in self._sizes:
            return
        result = apply(self._keyspace, once.command)
        if result is None:
            return
        self._order[name] = None
        self._sizes[name] = _RESULT_HEAD_BYTES + len(msgspec.msgpack.encode(result))
        self._total += self._sizes[name]
        while len(self._order) > 1 and (
            len(self._order) > _RESULTS_MAX or self._total > _RESULTS_BYTES_MAX
        ):
            self._total -= self._sizes.pop(self._order.popitem(last=False)[0])

    def store(self) -> None:
        """Write the idempotency keys, so that a retried request is not applied a second time.

        The stored results are dropped.  A result is returned only to a retry whose command has the
        same hash, and no hash can match, because format 1 encodes commands differently.
        """
        records = self._keyspace.records
        size = 0
        for place, name in enumerate(self._order):
            record = place.to_bytes(8) + _UNKNOWN_COMMAND
            records.put(name, record)
            records.put(b"j" + place.to_bytes(8), name)
            size += len(record)
        if self._order:
            records.put(b"o", struct.pack(">QQQ", len(self._order), 0, size))
