"""The key layout of a lock, and the rule for who holds it.

Semaphores, elections and groups use the same layout.

Each process that wants the lock NAME creates the key ``NAME/LEASE`` and attaches it to that lease.
uring writes the lease ID as 16 hexadecimal digits, whereas etcd's clients write it as a signed
number without leading zeros, and npm's etcd3 in decimal.  Ordered by creation, these keys form the
lock's queue.

A key's value can begin with a *limit*: the number of concurrent holders that its process accepts.
The default is 1.  A key holds the lock if its position in the queue is within its own limit and the
limits of all older keys.  The strictest limit therefore always applies, and no waiter can overtake
another.
"""

import math
import re
from collections.abc import Callable, Iterable
from typing import AnyStr

DIGITS = 16
"""The number of hexadecimal digits of the lease ID in the lock keys that uring creates."""
SUFFIX_LENGTH = len("/") + DIGITS
GROUPS_PREFIX = "groups/"
"""The key prefix of groups.

A group's members are stored in the same format as the waiters of a lock named ``groups/NAME``.
Export, copy and restore therefore treat them like lock keys: as running processes, not as data.
"""
NAME_RULE = "a name has printable characters, and does not end with /"

_ID_END = 1 << 64
_LEASE = re.compile(rb"-?[0-9a-f]{1,16}")
_LEASE_IN_BASE = {16: _LEASE, 10: re.compile(rb"-?[1-9][0-9]{0,18}")}
_LIMIT = re.compile(rb"uring:(?:shared|limit=([1-9][0-9]{0,18})) ")


# -- keys ------------------------------------------------------------------------------------------


def is_valid_name(name: str) -> bool:
    """Return whether ``name`` follows :data:`NAME_RULE`.

    Locks that are taken through the etcd API do not have to follow the rule.
    """
    return bool(name) and name.isprintable() and not name.endswith("/")


def new_lease_id(random_bytes: Callable[[int], bytes]) -> int:
    """Return a random lease ID for a client to request.

    The ID is far above the IDs that nodes assign, but below 2**53, so that JavaScript can represent
    it exactly.
    """
    return 1 << 52 | int.from_bytes(random_bytes(7)) >> 4


def lock_key[AnyStr: (bytes, str)](name: AnyStr, lease: int) -> AnyStr:
    """Return the key with which the owner of ``lease`` holds or waits for the lock ``name``."""
    suffix = f"/{lease % _ID_END:016x}"
    return name + (suffix if isinstance(name, str) else suffix.encode())


def etcd_lock_key(name: bytes, lease: int) -> bytes:
    """Like :func:`lock_key`, but in etcd's format.  ``lease`` is signed, as in etcd's API."""
    return b"%b/%x" % (name, lease)


def key_range(name: bytes) -> tuple[bytes, bytes]:
    """Return the start and end of a key range that contains all keys of the lock ``name``."""
    return name + b"/-", name + b"/g"


def split_key(key: bytes) -> tuple[bytes, int] | None:
    """Split ``NAME/LEASE`` into the name and the unsigned lease ID; None for other keys."""
    name, _, digits = key.rpartition(b"/")
    return (name, int(digits, 16) % _ID_END) if name and _LEASE.fullmatch(digits) else None


def is_lock_key(key: bytes, lease: int) -> bool:
    """Return whether ``key`` ends in the ID of its own lease.  ``lease`` is 0 if it has none."""
    return lease != 0 and lease % _ID_END in lease_ids_in(key)


def lease_ids_in(key: bytes) -> list[int]:
    """Return each unsigned lease ID that the end of ``key`` may be, in hexadecimal or decimal."""
    name, _, digits = key.rpartition(b"/")
    bases = (base for base, pattern in _LEASE_IN_BASE.items() if pattern.fullmatch(digits))
    return [int(digits, base) % _ID_END for base in bases] if name else []


def is_in_queue(name: bytes, key: bytes, lease: int) -> bool:
    """Return whether ``key``, attached to ``lease``, holds or waits for the lock ``name``.

    A key without a lease is ordinary data.  A key that ends in 16 hexadecimal digits is part of the
    queue even if the digits are not its lease ID.  Such keys exist after a restore, which attaches
    a previous holder's key to a new lease so that others wait until that holder has stopped.
    """
    if not lease or key.rpartition(b"/")[0] != name:
        return False
    return is_lock_key(key, lease) or _has_all_digits(key)


def resembles_lock_key(key: bytes, has_value: bool) -> bool:
    """Guess whether a key belonged to a lock, for callers that do not know the key's lease.

    uring's lock keys end in 16 hexadecimal digits.  etcd's lock keys can have fewer digits, like
    the ordinary key ``session/12``, so such a key counts as a lock only if its value is empty.
    """
    return _has_all_digits(key) or (not has_value and split_key(key) is not None)


def _has_all_digits(key: bytes) -> bool:
    found = split_key(key)
    return found is not None and key == lock_key(*found)


# -- holders ---------------------------------------------------------------------------------------


def with_limit[AnyStr: (bytes, str)](value: AnyStr, limit: float) -> AnyStr:
    """Prefix a lock key's ``value`` with ``limit``, the number of holders that it accepts.

    For a shared (read) lock, ``limit`` is infinite.
    """
    mark = "uring:shared " if limit == math.inf else f"uring:limit={limit} "
    return (mark if isinstance(value, str) else mark.encode()) + value


def split_limit(value: bytes) -> tuple[float, bytes]:
    """Split a lock key's value into its limit and the rest; the inverse of :func:`with_limit`."""
    mark = _LIMIT.match(value)
    if mark is None:
        return 1, value
    return int(mark[1]) if mark[1] else math.inf, value[mark.end() :]


def count_holders(limits: Iterable[float]) -> int:
    """Return how many keys at the front of a lock's queue hold the lock.

    ``limits`` has the maximum number of holders that each key accepts, in queue order.
    """
    holders = 0
    strictest = math.inf
    for limit in limits:
        strictest = min(strictest, limit)
        if holders >= strictest:
            break
        holders += 1
    return holders
