"""Commands of the log, queries of the state, and their results.

The names and the meaning are those of etcd's v3 API.  ``key`` is always a full name with its key
space (see records.py).  A range consists of the keys from ``key`` up to ``end``, without ``end``;
if ``end`` is empty, it is the one key.
"""

from __future__ import annotations

from typing import Any, Literal, TypeAlias

from msgspec import Struct

from uring.core.keyspace.records import KeyValue

KEEP_LEASE = -1
CAS = "cas"
"""The label of compare-and-swaps, by which watches tell them from other transactions."""
ASSIGNMENT = "assignment"
"""The label of transactions that assign partitions, which are accepted on a full disk, too."""
IMPORT = "import"
"""The label of transactions by which a client stores system keys; a full disk refuses them."""

Target: TypeAlias = Literal["value", "version", "create", "mod", "lease"]
Operator: TypeAlias = Literal["=", "!=", "<", ">"]


class _Entry(Struct, frozen=True, array_like=True, forbid_unknown_fields=True, gc=False):
    """A part of the log: a node that does not know a field must not apply half of a command."""


class Put(_Entry, frozen=True, tag="P"):
    """Store ``value`` under ``key``, attached to ``lease`` if that is not 0.

    None keeps the present value, and KEEP_LEASE the present lease; the key must exist then.
    """

    key: bytes
    value: bytes | None
    lease: int = 0


class DeleteRange(_Entry, frozen=True, tag="D"):
    key: bytes
    end: bytes = b""


class Range(_Entry, frozen=True, tag="R"):
    """Read the keys of a range, in ascending order unless ``sort`` says otherwise."""

    key: bytes
    end: bytes = b""
    limit: int = 0
    """The highest number of keys in the result; 0 for no limit."""
    size: int = 0
    """After this many bytes no more keys are added to the result; 0 for the maximum."""
    delimiter: bytes = b""
    """One byte.  Keys that contain it after the prefix are replaced by their common folder.  The
    range must be that of a prefix, or a part of it after ``key``."""
    prefix: int = 0
    """The length of that prefix."""
    sort: Literal["", "key", "value", "version", "create", "mod"] = ""
    descending: bool = False
    keys_only: bool = False
    count_only: bool = False
    count_all: bool = False
    """Count also the keys that the limit leaves out, which takes longer."""
    create: tuple[int, int] = (0, 0)
    """The lowest and highest create revision; 0 for any."""
    mod: tuple[int, int] = (0, 0)
    """The lowest and highest mod revision; 0 for any."""
    revision: int = 0
    """Read the keys as they were at this revision; 0 for the present one.  Transactions that
    change keys can read only the present one."""


class Compare(_Entry, frozen=True):
    """``target`` of every key in a range must stand in this relation to ``operand``.

    All numbers of a missing key are 0, and its value is unequal, but not "!=", to any operand.
    """

    key: bytes
    target: Target
    operator: Operator
    operand: int | bytes
    end: bytes = b""


class Txn(_Entry, frozen=True, tag="T"):
    """Do ``then`` if all of ``compares`` hold, otherwise ``otherwise``.

    All changes have one revision.  Watches get ``label`` with them.  If a transaction with the
    label CAS changes nothing, the watches that are up to date get a FailedTxn.
    """

    compares: tuple[Compare, ...]
    then: tuple[Op, ...]
    otherwise: tuple[Op, ...] = ()
    label: str = ""


Op: TypeAlias = Put | DeleteRange | Range | Txn


class Grant(_Entry, frozen=True, tag="G"):
    """Create a lease.  If ``id`` is 0, the next free ID is used."""

    ttl_ms: int
    id: int = 0


class GrantUnused(Grant, frozen=True, tag="U"):
    """Create a lease, unless one with this ID has ended recently; the result is not alive then.

    ``stamp`` is that of a :class:`Call`, or 0.  This needs cluster version 4.
    """

    stamp: int = 0


class KeepAlive(_Entry, frozen=True, tag="K"):
    """Renew a lease for its whole time."""

    lease: int


class Revoke(_Entry, frozen=True, tag="V"):
    """End a lease and delete its keys."""

    lease: int


class RevokeWithin(Revoke, frozen=True, tag="W"):
    """End a lease, unless it has a key that begins with none of ``prefixes``.

    This needs cluster version 2.
    """

    prefixes: tuple[bytes, ...]


class Expire(_Entry, frozen=True, tag="E"):
    """End a lease whose time is over, unless the log has more than ``renewals`` renewals of it.

    Only the leader proposes this.  It has no effect from cluster version 4 on.
    """

    lease: int
    renewals: int


class ExpireInTerm(Expire, frozen=True, tag="F"):
    """End a lease as Expire does, only in an entry of ``term``.  This needs cluster version 4."""

    term: int


class Compact(_Entry, frozen=True, tag="C"):
    """Forget the history before ``revision``, which itself can still be read."""

    revision: int


RAISE_COUNTERS_VERSION = 2


class RaiseCounters(_Entry, frozen=True, tag="N"):
    """Continue with ``revision``, and with lease IDs after ``lease``, unless they are reached.

    The history before ``revision`` is forgotten then.  This needs cluster version 2.
    """

    revision: int
    lease: int


class Once(_Entry, frozen=True, tag="O"):
    """Apply ``command`` once for each idempotency key ``key``; repetitions get the same result."""

    key: str
    command: Put | DeleteRange | Txn


class Call(_Entry, frozen=True):
    """The identity that all attempts of one call of a client share (see idempotency.py)."""

    key: str
    stamp: int


class Stamped(Once, frozen=True, tag="S"):
    """Apply ``command`` once, however late a copy of it arrives.  This needs cluster version 4."""

    command: Put | DeleteRange | Txn | Grant | Revoke | RevokeWithin  # type: ignore[assignment]
    stamp: int


class Step(Stamped, frozen=True, tag="A"):
    """One write of a call that reads and writes several times.  This needs cluster version 4.

    The first transaction whose comparisons hold finishes the call.  Later steps have no effect:
    a transaction succeeds without results, and other commands are refused.
    """


LeaseEnd: TypeAlias = Revoke | RevokeWithin | Expire | ExpireInTerm
LeaseCommand: TypeAlias = Grant | GrantUnused | KeepAlive | LeaseEnd
Repeatable: TypeAlias = Once | Stamped | Step
Command: TypeAlias = Put | DeleteRange | Txn | LeaseCommand | Compact | RaiseCounters | Repeatable


def unwrapped(command: Command) -> Command:
    """Return ``command`` without its idempotency key."""
    return command.command if isinstance(command, Once) else command


def without_stamp(command: Command) -> Command:
    """Return the nearest command for an engine that has no stamps."""
    if isinstance(command, GrantUnused):
        return Grant(command.ttl_ms, command.id)
    if not isinstance(command, Stamped):
        return command
    change = command.command
    if type(command) is Stamped and isinstance(change, Put | DeleteRange | Txn):
        return Once(command.key, change)
    return change


class PutResult(Struct, frozen=True, array_like=True, tag="P", gc=False):
    """The key before the change, None if it did not exist."""

    revision: int
    previous: KeyValue | None


class DeleteResult(Struct, frozen=True, array_like=True, tag="D"):
    revision: int
    previous: tuple[KeyValue, ...]


class RangeResult(Struct, frozen=True, array_like=True, tag="R"):
    """The keys that were read, as they were at ``revision``."""

    revision: int
    items: tuple[KeyValue, ...]
    count: int
    """The number of keys in the whole range with ``count_all``, otherwise those that were read."""
    more: bool = False
    """Whether a limit left out keys.  A range that was too large to be sorted or filtered has no
    ``items``."""
    folders: tuple[bytes, ...] = ()


class TxnResult(Struct, frozen=True, array_like=True, tag="T"):
    """Whether the comparisons held, and the results of the operations that were carried out."""

    revision: int
    succeeded: bool
    results: tuple[OpResult, ...]


OpResult: TypeAlias = PutResult | DeleteResult | RangeResult | TxnResult


class Lease(Struct, frozen=True, gc=False):
    """A lease after a command.  If it is not ``alive``, there is no lease with this ID."""

    id: int
    ttl_ms: int
    alive: bool
    renewals: int = 0
    revision: int = 0
    """The revision after the command that has ended the lease."""
    is_ending: bool = False
    """Whether the lease has ended, but still has keys, which further commands must delete."""


class CompactResult(Struct, frozen=True):
    """The oldest revision that can still be read."""

    revision: int


class Refused(Struct, frozen=True):
    """The command was not carried out.  ``code`` is that of an error in :mod:`uring.errors`."""

    code: str
    reason: str


Result: TypeAlias = OpResult | Lease | CompactResult | Refused


class GetLease(Struct, frozen=True, gc=False):
    """Read a lease and its keys; the result is a pair."""

    lease: int


class GetLeases(Struct, frozen=True, gc=False):
    """Read up to ``count`` leases with IDs greater than ``after``; the result is LeaseHolders."""

    after: int
    count: int


class LeaseHolder(Struct, frozen=True):
    """A lease and the first keys that are attached to it."""

    lease: Lease
    items: tuple[KeyValue, ...]
    key_count: int


class LeaseHolders(Struct, frozen=True):
    """Leases in ascending order; ``last`` is the last ID that was read, 0 if no others follow."""

    items: tuple[LeaseHolder, ...]
    last: int


Query: TypeAlias = Range | Txn | GetLease | GetLeases
"""A transaction is a query if it only reads."""
Answer: TypeAlias = Any
