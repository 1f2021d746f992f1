"""The commands stored in the Raft log, read-only queries, and their results.

Names and semantics follow etcd's v3 API.  ``key`` always includes the key space prefix (see
records.py).  A range covers the keys from ``key`` (inclusive) to ``end`` (exclusive).  If ``end``
is empty, the range covers only ``key``.
"""

from typing import Any, Literal

from msgspec import Struct

from uring.core.keyspace.limits import LEASE_KEYS_MAX
from uring.core.keyspace.records import KeyValue

KEEP_LEASE = -1
CAS = "cas"
"""The label that lets watches distinguish compare-and-swaps from other transactions."""
ASSIGNMENT = "assignment"
"""The label of transactions that assign partitions.  A node accepts such a transaction even if its
disk is full.  So does etcd, as long as it overlooks nested puts, which 3.6.14 no longer does."""
IMPORT = "import"
"""The label of transactions in which ``uring copy`` imports system keys.  Unlike other writes to
system keys, they are rejected if the disk is full."""

Target = Literal["value", "version", "create", "mod", "lease"]
Operator = Literal["=", "!=", "<", ">"]


class _Entry(Struct, frozen=True, array_like=True, forbid_unknown_fields=True, gc=False):
    """The base class of everything that is stored in a log entry.

    Unknown fields are rejected, because a node that ignored them would apply only part of a
    command.
    """


class Put(_Entry, frozen=True, tag="P"):
    """Store ``value`` under ``key``, and attach the key to ``lease`` unless that is 0.

    A value of None keeps the key's current value, and KEEP_LEASE keeps its current lease.  In both
    cases, the key must already exist.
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
    """The maximum number of keys to return, or 0 for no limit."""
    size: int = 0
    """The maximum size of the result in bytes, or 0 for the largest allowed size."""
    delimiter: bytes = b""
    """A byte that separates path components, like "/".  If set, the range is listed like a
    directory: keys that contain the delimiter after the prefix are grouped into folders.  ``end``
    must then be the end of the prefix's range, whereas ``key`` can be anywhere in that range."""
    prefix: int = 0
    """With ``delimiter``, the length in bytes of the prefix (the "directory") being listed."""
    sort: Literal["", "key", "value", "version", "create", "mod"] = ""
    descending: bool = False
    keys_only: bool = False
    """If True, the values may be omitted.  etcd 3.7 then omits the leases, too."""
    count_only: bool = False
    """If True, only count the keys.  With ``limit`` and without ``count_all``, a node's read may
    stop once it has visited that many, and set ``more``.  The same query then continues there."""
    count_all: bool = False
    """If True, the result's ``count`` includes the keys beyond ``limit``.  This is slower."""
    create: tuple[int, int] = (0, 0)
    """Return only keys whose create revision is in this (min, max) range. 0 means unbounded."""
    mod: tuple[int, int] = (0, 0)
    """Return only keys whose mod revision is in this (min, max) range. 0 means unbounded."""
    revision: int = 0
    """The revision to read at, or 0 for the current revision.  Transactions that change keys can
    read only the current revision."""


class Compare(_Entry, frozen=True):
    """A condition that holds if ``target operator operand`` is true for every key in a range.

    For a missing key, all numeric targets are 0, and every comparison of its value fails, even
    "!=".
    """

    key: bytes
    target: Target
    operator: Operator
    operand: int | bytes
    end: bytes = b""


class Txn(_Entry, frozen=True, tag="T"):
    """Run the ``then`` operations if all ``compares`` hold, or else the ``otherwise`` operations.

    All changes share one revision, and are delivered to watches with ``label``.  If the label is
    CAS (compare-and-swap) and the transaction changes nothing, a FailedTxn event is sent to the
    watches that are not lagging behind.
    """

    compares: tuple[Compare, ...]
    then: tuple[Op, ...]
    otherwise: tuple[Op, ...] = ()
    label: str = ""


Op = Put | DeleteRange | Range | Txn


class Grant(_Entry, frozen=True, tag="G"):
    """Create a lease.  If ``id`` is 0, the next free ID is used."""

    ttl_ms: int
    id: int = 0


class GrantUnused(Grant, frozen=True, tag="U"):
    """Create a lease, unless a lease with the same ID recently expired or was revoked.

    In that case, the returned lease is not alive.  ``stamp`` is the request's idempotency stamp
    (see :class:`Call`), or 0 if it has none.  Requires cluster version 4.
    """

    stamp: int = 0


class KeepAlive(_Entry, frozen=True, tag="K"):
    """Renew a lease for its full TTL."""

    lease: int


class Revoke(_Entry, frozen=True, tag="V"):
    """Revoke a lease and delete its keys."""

    lease: int


class RevokeWithin(Revoke, frozen=True, tag="W"):
    """Revoke a lease, but only if each of its keys starts with one of ``prefixes``.

    Requires cluster version 2.
    """

    prefixes: tuple[bytes, ...]


class Expire(_Entry, frozen=True, tag="E"):
    """Expire a lease whose TTL has elapsed, unless it has been renewed in the meantime.

    ``renewals`` is the lease's renewal count when the expiry was proposed.  Only the leader
    proposes this command.  From cluster version 4 on, it has no effect: use ExpireInTerm.
    """

    lease: int
    renewals: int


class ExpireInTerm(Expire, frozen=True, tag="F"):
    """Like Expire, but ignored unless its log entry has the Raft term ``term``.

    Requires cluster version 4.
    """

    term: int


class Compact(_Entry, frozen=True, tag="C"):
    """Discard the history before ``revision``.  That revision itself remains readable."""

    revision: int


class RaiseCounters(_Entry, frozen=True, tag="N"):
    """Advance the revision to ``revision``, and the last assigned lease ID to ``lease``.

    A counter that is already high enough is left alone.  Advancing the revision also discards the
    history before it.  Requires cluster version 2.
    """

    revision: int
    lease: int


class Once(_Entry, frozen=True, tag="O"):
    """Apply ``command`` once per idempotency key.  Duplicates receive the original result."""

    key: str
    command: Put | DeleteRange | Txn


class Call(_Entry, frozen=True):
    """Identifies one client request across all of its retries.

    ``key`` is the idempotency key.  The cluster remembers only a limited number of these keys.
    ``stamp`` records how many it had seen before the first attempt, so that the cluster can tell
    whether it may have forgotten this one (see idempotency.py).
    """

    key: str
    stamp: int


class Stamped(Once, frozen=True, tag="S"):
    """Like Once, but safe even if a duplicate arrives after its idempotency key was forgotten.

    Such a late request is recognized by its old ``stamp`` (see :class:`Call`), and is rejected.
    Requires cluster version 4.
    """

    command: Put | DeleteRange | Txn | Grant | Revoke | RevokeWithin  # type: ignore[assignment]
    stamp: int


class Step(Stamped, frozen=True, tag="A"):
    """One attempt to write in a read-modify-write request.  Requires cluster version 4.

    All attempts of a request share an idempotency key.  The request is finished once one of its
    transactions succeeds, and later attempts have no effect.  A later transaction reports success
    with no results, and any other later command is rejected.
    """


LeaseEnd = Revoke | RevokeWithin | Expire | ExpireInTerm
LeaseCommand = Grant | GrantUnused | KeepAlive | LeaseEnd
Repeatable = Once | Stamped | Step
Command = Put | DeleteRange | Txn | LeaseCommand | Compact | RaiseCounters | Repeatable


def unwrapped(command: Command) -> Command:
    """Return ``command`` without its idempotency key."""
    return command.command if isinstance(command, Once) else command


def without_stamp(command: Command) -> Command:
    """Return the closest equivalent of ``command`` for engines without idempotency stamps."""
    if isinstance(command, GrantUnused):
        return Grant(command.ttl_ms, command.id)
    if not isinstance(command, Stamped):
        return command
    change = command.command
    if type(command) is Stamped and isinstance(change, Put | DeleteRange | Txn):
        return Once(command.key, change)
    return change


class PutResult(Struct, frozen=True, array_like=True, tag="P", gc=False):
    """The result of a Put.  ``previous`` is the key before the change, or None if it is new."""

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
    """The number of keys that were read.  If the query set ``count_all``, it is the number of keys
    in the whole range."""
    more: bool = False
    """Whether a limit truncated the result.  If the range was too large to sort or filter,
    ``items`` is empty."""
    folders: tuple[bytes, ...] = ()


class TxnResult(Struct, frozen=True, array_like=True, tag="T"):
    """Whether the comparisons held, and the results of the operations that ran."""

    revision: int
    succeeded: bool
    results: tuple[OpResult, ...]


OpResult = PutResult | DeleteResult | RangeResult | TxnResult


class Lease(Struct, frozen=True, gc=False):
    """The state of a lease after a command.  ``alive`` is false if the lease does not exist."""

    id: int
    ttl_ms: int
    alive: bool
    renewals: int = 0
    revision: int = 0
    """If the command revoked or expired the lease, the store's revision afterwards.
    Otherwise 0."""
    is_ending: bool = False
    """Whether the lease is revoked or expired, but has keys left for later commands to delete."""


class CompactResult(Struct, frozen=True):
    """The oldest revision that can still be read."""

    revision: int


class Refused(Struct, frozen=True):
    """The result of a rejected command.  ``code`` is an error code from :mod:`uring.errors`."""

    code: str
    reason: str


Result = OpResult | Lease | CompactResult | Refused


class GetLease(Struct, frozen=True, gc=False):
    """Read a lease.  The result is a pair of the Lease and the names of its keys."""

    lease: int
    limit: int = LEASE_KEYS_MAX
    """The number of names that the caller needs at most.  etcd may return more."""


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
    """A page of leases in order of ID.

    To read the next page, pass ``last`` as ``GetLeases.after``.  ``last`` is 0 on the final page.
    """

    items: tuple[LeaseHolder, ...]
    last: int


type Query = Range | Txn | GetLease | GetLeases
"""A read-only request.  A transaction counts as a query if it contains no writes."""
type Answer = Any
