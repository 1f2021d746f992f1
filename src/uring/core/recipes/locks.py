"""The keys of a lock, and who holds it.  Semaphores, elections and groups have the same keys.

Each process that wants the lock NAME creates the key ``NAME/LEASE``, and attaches it to that lease.
uring writes the lease as 16 hexadecimal digits.  etcd's clients write it as a signed number without
leading zeros.  These keys form the queue, in the order of their creation.

The value of a key can begin with a limit, the number of holders that its process tolerates.
Without one, the limit is 1.  A key holds the lock if its position in the queue is within its own
limit and those of all older keys.  So the stricter rule always applies, and nobody overtakes.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable
from typing import AnyStr

DIGITS = 16
"""The length of the lease in the keys that uring creates."""
SUFFIX_LENGTH = len("/") + DIGITS
GROUPS_PREFIX = "groups/"
"""The members of the group NAME are the queue of the lock ``groups/NAME``, which nobody waits for.
Export, copy and restore therefore know that each of these keys stands for a process."""
NAME_RULE = "a name has printable characters, and does not end with /"

_ID_END = 1 << 64
_LEASE = re.compile(rb"-?[0-9a-f]{1,16}")
_LIMIT = re.compile(rb"uring:(?:shared|limit=([1-9][0-9]{0,18})) ")


# -- keys ------------------------------------------------------------------------------------------


def is_valid_name(name: str) -> bool:
    """Tell whether ``name`` obeys :data:`NAME_RULE`.  etcd's API accepts other names, too."""
    return bool(name) and name.isprintable() and not name.endswith("/")


def new_lease_id(random_bytes: Callable[[int], bytes]) -> int:
    """Return a random ID, far from those that nodes assign, and exact in JavaScript."""
    return 1 << 52 | int.from_bytes(random_bytes(7)) >> 4


def lock_key(name: AnyStr, lease: int) -> AnyStr:
    """Return the key by which the holder of ``lease`` has the lock ``name``, or waits for it."""
    suffix = f"/{lease % _ID_END:016x}"
    return name + (suffix if isinstance(name, str) else suffix.encode())


def etcd_lock_key(name: bytes, lease: int) -> bytes:
    """Return :func:`lock_key` as etcd writes it.  ``lease`` is signed, as in etcd's API."""
    return b"%b/%x" % (name, lease)


def key_range(name: bytes) -> tuple[bytes, bytes]:
    """Return the start and the end of a range that has all keys of the lock ``name``."""
    return name + b"/-", name + b"/g"


def split_key(key: bytes) -> tuple[bytes, int] | None:
    """Return the lock and the unsigned lease that ``key`` spells; None if it has another form."""
    name, _, digits = key.rpartition(b"/")
    return (name, int(digits, 16) % _ID_END) if name and _LEASE.fullmatch(digits) else None


def is_lock_key(key: bytes, lease: int) -> bool:
    """Tell whether ``key`` spells ``lease``, the lease that it is attached to, or 0 for none."""
    found = split_key(key)
    return found is not None and 0 != found[1] == lease % _ID_END


def is_in_queue(name: bytes, key: bytes, lease: int) -> bool:
    """Tell whether ``key``, which is attached to ``lease``, holds or awaits the lock ``name``.

    A key without a lease is data.  A key with 16 digits counts with any lease, because a restore
    keeps the key of a former holder under a new lease, so that others wait until the holder stops.
    """
    if not lease or key.rpartition(b"/")[0] != name:
        return False
    return is_lock_key(key, lease) or _has_all_digits(key)


def resembles_lock_key(key: bytes, has_value: bool) -> bool:
    """Tell whether a key whose lease is not known any more was probably that of a lock.

    A key such as ``session/12`` is more likely data, unless it is empty, as etcd's locks are.
    """
    return _has_all_digits(key) or (not has_value and split_key(key) is not None)


def _has_all_digits(key: bytes) -> bool:
    found = split_key(key)
    return found is not None and key == lock_key(*found)


# -- holders ---------------------------------------------------------------------------------------


def with_limit(value: AnyStr, limit: float) -> AnyStr:
    """Return ``value`` with the mark of ``limit``, which is infinite for a reader."""
    mark = "uring:shared " if limit == math.inf else f"uring:limit={limit} "
    return (mark if isinstance(value, str) else mark.encode()) + value


def split_limit(value: bytes) -> tuple[float, bytes]:
    """Return the limit of a key with ``value``, and the value without its mark."""
    mark = _LIMIT.match(value)
    if mark is None:
        return 1, value
    return int(mark[1]) if mark[1] else math.inf, value[mark.end() :]


def count_holders(limits: Iterable[float]) -> int:
    """Return how many of the first keys hold the lock, from the limits of a queue in its order."""
    holders = 0
    strictest = math.inf
    for limit in limits:
        strictest = min(strictest, limit)
        if holders >= strictest:
            break
        holders += 1
    return holders
