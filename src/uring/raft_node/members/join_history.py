"""Records every node ID that has ever been a member, with the revision at which it last joined.

The record shows which IDs have never been used.  It also shows whether a key was written before a
member joined, and so belongs to an earlier member with the same ID.
"""

from collections.abc import Set

import msgspec

from uring.core.keyspace import history
from uring.core.keyspace.state import Readable, Transaction

SINCE_VERSION = 3
"""The first cluster version that records joins.

Members that joined under an earlier version are recorded with revision 0.
"""

_KEY = b"m"
_DECODER = msgspec.msgpack.Decoder(dict[int, int])


def load(state: Readable) -> dict[int, int]:
    record = state.get(_KEY)
    return {} if record is None else _DECODER.decode(record)


def record(transaction: Transaction, before: Set[int], after: Set[int]) -> None:
    """Record a configuration change, given the IDs of the members before and after it."""
    joins = dict.fromkeys(before, 0) | load(transaction)
    joins |= dict.fromkeys(after - before, history.present(transaction)[0])
    transaction.put(_KEY, msgspec.msgpack.encode(dict(sorted(joins.items()))))
