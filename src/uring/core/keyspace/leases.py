"""Leases.  When a lease is revoked or is not renewed in time, its keys are deleted.

The replicated state contains no timestamps: a lease has only a TTL and a count of its renewals in
the log.  The leader tracks the time (uring.raft_node.maintenance.lease_expiry) and proposes a
command to expire the lease.  That command includes the renewal count, so it has no effect if a
renewal reaches the log first.  The command also includes the leader's term, and has no effect in a
later term, because a later leader may have confirmed renewals without logging them
(uring.raft_node.requests.lease_renewals).

Leases use these keys:

- ``l`` + ID: the TTL in milliseconds, the renewal count, and the number of attached keys.
- ``a`` + ID + key name: an empty record for each attached key.
- ``n``: the last ID that was assigned or skipped, and the number of leases.

A TTL of 0 marks a lease that is revoked or expired, but whose keys are still being deleted.
"""

import struct
from collections.abc import Iterator, Sequence
from itertools import islice, repeat
from operator import attrgetter

from uring.core.keyspace.commands import (
    GetLeases,
    Grant,
    KeepAlive,
    Lease,
    LeaseHolder,
    LeaseHolders,
    Refused,
)
from uring.core.keyspace.limits import (
    LEASE_BYTES_SHOWN,
    LEASE_KEYS_MAX,
    LEASE_KEYS_SHOWN,
    LEASE_TTL_MS_MAX,
    LEASE_TTL_MS_MIN,
    LEASES_MAX,
    LEASES_SHOWN,
)
from uring.core.keyspace.records import SYSTEM, KeyValue
from uring.core.keyspace.state import Readable, Transaction, read_all
from uring.core.keyspace.work_budget import CHECKED_BYTES, Work

_COUNTERS = b"n"
_PAIR = struct.Struct(">QQ")
_TRIPLE = struct.Struct(">QQQ")
_ID = struct.Struct(">Q")
ID_END = 1 << 64
EARLIER_ID_END = 1 << 63
LARGER_IDS_VERSION = 3
"""The first cluster version that allows lease IDs of 2**63 and above.  The etcd API maps negative
lease IDs to that range."""
UNLOGGED_RENEWALS_VERSION = 4
"""The first cluster version in which lease renewals bypass the Raft log, and in which a command to
expire a lease includes the leader's term."""
RESERVED_IDS = 0xA00000
"""Nodes assign only lease IDs above this value, so that ordinary keys are not mistaken for locks.

A key counts as a lock if its last path component is its lease ID in hexadecimal.  If small IDs were
assigned, the key ``customer/1`` would look like a lock whenever it was attached to lease 1.
"""
ID_STEPS = (1,) * 16 + (1000,) * 128
"""The successive increments to try when the next lease ID is already in use.  The large steps get
past as many as 100,000 consecutive IDs that clients have chosen themselves."""
OTHER_KEYS = "the lease has keys that this token does not have access to"
GRANTS = 1 << 31
"""The spacing between the initial renewal counts of leases whose IDs are chosen by clients.

A client may reuse an ID.  Each grant starts counting at a different multiple of this value, so that
a delayed Expire command for the old lease cannot match the new lease's renewal count.
"""


def _record(lease: int) -> bytes:
    return b"l" + _ID.pack(lease)


def _attached(lease: int, name: bytes = b"") -> bytes:
    return b"a" + _ID.pack(lease) + name


def load(state: Readable, lease: int) -> Lease:
    """Return the lease with this ID.  If it does not exist, ``alive`` is false."""
    record = _read(state, lease)
    return Lease(lease, 0, False) if record is None else _to_lease(lease, record)


def _read(state: Readable, lease: int) -> bytes | None:
    return state.get(_record(lease)) if 0 < lease < ID_END else None


def _to_lease(lease: int, record: bytes) -> Lease:
    ttl_ms, renewals, _ = _TRIPLE.unpack(record)
    return Lease(lease, ttl_ms, ttl_ms > 0, renewals, is_ending=not ttl_ms)


def count_keys(state: Readable, lease: int) -> int:
    """Return the number of keys that are attached to ``lease``."""
    record = _read(state, lease)
    count: int = 0 if record is None else _TRIPLE.unpack(record)[2]
    return count


def list_all(state: Readable, after: int, count: int) -> list[Lease]:
    """Return up to ``count`` leases with IDs greater than ``after``, in ascending order."""
    records = islice(state.iterate(b"l", _record(after) + b"\0"), count)
    return [_to_lease(_ID.unpack(key[1:])[0], record) for key, record in records]


def keys_of(state: Readable, lease: int, limit: int = LEASE_KEYS_MAX) -> list[bytes]:
    """Return the names of the keys that are attached to ``lease``, in ascending order."""
    count = min(limit, count_keys(state, lease))
    if not count:
        return []
    prefix = _attached(lease)
    return [key[len(prefix) :] for key in islice(state.iterate_keys(prefix), count)]


def keys_if_several(state: Readable, lease: int, limit: int) -> list[bytes]:
    """Like :func:`keys_of`, but skip the scan for a single key, such as an ordinary lock's."""
    return keys_of(state, lease, limit) if count_keys(state, lease) > 1 else []


def keys_of_neighbours(
    transaction: Transaction, ids: Sequence[int], limit: int
) -> dict[int, list[bytes]]:
    """Return the key names of several leases, by lease ID, up to ``limit`` keys in total.

    Leases that expire together were usually granted together and have nearby IDs, so one scan is
    faster than calling :func:`keys_of` for each lease.  The scan is bounded: if it meets too many
    keys of unrelated leases, some of the requested leases are missing from the result.
    """
    transaction.get_all([_record(lease) for lease in ids if 0 < lease < ID_END])
    counts = dict[int, int]()
    total = 0
    for lease in ids:
        count = count_keys(transaction, lease)
        if total + count > limit:
            break
        if count:
            counts[lease] = count
            total += count
    if not counts:
        return {}
    found: dict[int, list[bytes]] = {lease: [] for lease in counts}
    first = _attached(min(counts))
    end = _attached(max(counts), b"\xff")  # 0xff sorts after every key space prefix.
    links = transaction.iterate_keys(b"a", first, end)
    for link in islice(links, 2 * total):
        if (names := found.get(_ID.unpack_from(link, 1)[0])) is not None:
            names.append(link[1 + _ID.size :])
    return {lease: names for lease, names in found.items() if len(names) == counts[lease]}


def attached(transaction: Transaction, names: list[bytes], work: Work) -> Iterator[KeyValue]:
    """Yield a KeyValue for each of a lease's key ``names``, and add the reads to ``work``."""
    work.keys += len(names)
    for name, record in read_all(transaction, names):
        if record is not None:
            work.size += len(name) + len(record)
            if len(record) >= CHECKED_BYTES:
                work.check()
            yield KeyValue(name, record)


def holders(state: Readable, query: GetLeases) -> LeaseHolders:
    """Return a page of leases, each with its first few keys."""
    count = min(query.count, LEASES_SHOWN)
    found = list_all(state, query.after, count)
    items = []
    size = 0
    for lease in filter(attrgetter("alive"), found):
        names = keys_of(state, lease.id, LEASE_KEYS_SHOWN)
        kvs = tuple(KeyValue(name, state.get(name) or b"") for name in names)
        items.append(LeaseHolder(lease, kvs, count_keys(state, lease.id)))
        size += sum([len(item.name) + len(item.record) for item in kvs])
        if size > LEASE_BYTES_SHOWN:
            return LeaseHolders(tuple(items), lease.id)
    return LeaseHolders(tuple(items), found[-1].id if len(found) == count else 0)


# -- keys ------------------------------------------------------------------------------------------


def refusal(state: Readable, lease: int, more: int) -> str:
    """Return an error message if ``lease`` is not alive or has no room for ``more`` keys.

    Otherwise, return an empty string.
    """
    ttl_ms, _, count = _TRIPLE.unpack(_read(state, lease) or bytes(_TRIPLE.size))
    if not ttl_ms:
        return f"lease {lease} does not exist, or has expired"
    if count + more > LEASE_KEYS_MAX:
        return f"a lease can have at most {LEASE_KEYS_MAX} keys; use another lease"
    return ""


def other_keys(names: Sequence[bytes], prefixes: tuple[bytes, ...]) -> Refused | None:
    """Return an error unless all ``names`` are client keys that start with one of ``prefixes``.

    ``names`` are a lease's keys, and ``prefixes`` are those that an access token is restricted to.
    The token may revoke the lease only if it has access to every key that would be deleted.
    """
    if any(name[:1] == SYSTEM for name in names):
        why = (
            "only a token without prefixes can end this lease, because a node of the ring holds it"
        )
        return Refused("forbidden", why)
    if not all(name.startswith(prefixes) for name in names):
        return Refused("forbidden", OTHER_KEYS)
    return None


def attach(transaction: Transaction, lease: int, name: bytes) -> None:
    """Attach a key that has no lease to ``lease``.

    This does not check that the lease is alive and has room.  Use :func:`refusal` for that.
    """
    transaction.put(_attached(lease, name), b"")
    add_to_count(transaction, lease, 1)


def detach(transaction: Transaction, lease: int, name: bytes) -> None:
    detach_all(transaction, lease, (name,))


def detach_all(transaction: Transaction, lease: int, names: Sequence[bytes]) -> None:
    prefix = _attached(lease)
    transaction.put_all({prefix + name: None for name in names})
    add_to_count(transaction, lease, -len(names))


def add_to_count(transaction: Transaction, lease: int, change: int) -> None:
    record = transaction.get(_record(lease))
    if record is not None:
        ttl_ms, renewals, keys = _TRIPLE.unpack(record)
        transaction.put(_record(lease), _TRIPLE.pack(ttl_ms, renewals, keys + change))


# -- life ------------------------------------------------------------------------------------------


def grant(transaction: Transaction, command: Grant, version: int = 2) -> Lease | Refused:
    """Create a lease, following the rules of the given cluster version."""
    if not LEASE_TTL_MS_MIN <= command.ttl_ms <= LEASE_TTL_MS_MAX:
        return Refused(
            "bad_request",
            f"the ttl of a lease must be from {LEASE_TTL_MS_MIN} to {LEASE_TTL_MS_MAX} ms",
        )
    end = ID_END if version >= LARGER_IDS_VERSION else EARLIER_ID_END
    if not 0 <= command.id < end:
        return Refused("bad_request", f"the ID of a lease must be from 1 to {end - 1}")
    last, count = _PAIR.unpack(transaction.get(_COUNTERS) or bytes(16))
    if count >= LEASES_MAX:
        return Refused(
            "conflict", f"there are already {LEASES_MAX} leases, the maximum; revoke some"
        )
    lease = command.id
    renewals = 0
    if lease and _read(transaction, lease):
        return Refused("conflict", f"lease {lease} already exists")
    last += 1
    if lease:
        # The client may be reusing an ID.  Start at a distinct renewal count, so that a delayed
        # Expire for the previous lease does not match this lease.
        renewals = last % GRANTS * GRANTS
    else:
        steps = repeat(1) if version == 1 else iter(ID_STEPS)
        while _read(transaction, last):
            step = next(steps, 0)
            if not step:
                transaction.put(_COUNTERS, _PAIR.pack(last, count))
                return Refused(
                    "overloaded", "clients have chosen the next IDs of leases; try again"
                )
            last += step
        lease = last
    transaction.put(_COUNTERS, _PAIR.pack(last, count + 1))
    transaction.put(_record(lease), _TRIPLE.pack(command.ttl_ms, renewals, 0))
    return Lease(lease, command.ttl_ms, True, renewals)


def keep_alive(transaction: Transaction, command: KeepAlive) -> Lease:
    """Increment the lease's renewal count.  The leader then restarts the lease's TTL."""
    lease = load(transaction, command.lease)
    if not lease.alive:
        return lease
    ttl_ms, renewals, keys = _TRIPLE.unpack(transaction.get(_record(lease.id)) or b"")
    transaction.put(_record(lease.id), _TRIPLE.pack(ttl_ms, renewals + 1, keys))
    return Lease(lease.id, ttl_ms, True, renewals + 1)


def term_of_ends(term: int, cluster_version: int) -> int:
    """Return the Raft term that a lease expiry command must carry in order to take effect.

    Normally that is ``term``, the term of the command's log entry.  In older cluster versions,
    which log every renewal, expiry commands carry no term, so the result is 0.

    ``cluster_version`` must be the cluster's current version, not the version recorded in the
    batch.  Otherwise an expiry that was proposed before an upgrade could remove a lease whose
    renewal was confirmed after the upgrade.
    """
    return term if cluster_version >= UNLOGGED_RENEWALS_VERSION else 0


def begin_end(transaction: Transaction, lease: Lease, revision: int) -> Lease:
    """Mark ``lease`` as no longer alive at ``revision``, while some of its keys await deletion."""
    count = count_keys(transaction, lease.id)
    transaction.put(_record(lease.id), _TRIPLE.pack(0, lease.renewals, count))
    return Lease(lease.id, lease.ttl_ms, False, lease.renewals, revision, is_ending=True)


def end(transaction: Transaction, lease: Lease, revision: int) -> Lease:
    """Delete the lease's record at ``revision``.  Its keys must already have been deleted."""
    last, count = _PAIR.unpack(transaction.get(_COUNTERS) or bytes(16))
    transaction.put(_COUNTERS, _PAIR.pack(last, max(0, count - 1)))
    transaction.delete(_record(lease.id))
    return Lease(lease.id, lease.ttl_ms, False, lease.renewals, revision)


def last_id(state: Readable) -> int:
    """Return the last lease ID that was assigned or skipped."""
    last: int = _PAIR.unpack(state.get(_COUNTERS) or bytes(16))[0]
    return last


def skip_ids(transaction: Transaction, up_to: int) -> None:
    """Ensure that lease IDs assigned in the future are greater than ``up_to``."""
    last, leases = _PAIR.unpack(transaction.get(_COUNTERS) or bytes(16))
    transaction.put(_COUNTERS, _PAIR.pack(max(last, up_to), leases))
