"""Limits of commands.  The API checks them, and every replica checks them again.

Those that replicas check are rules of the state machine: other values need a new cluster version.
"""

KEY_BYTES_MAX = 4096
"""Keys are parts of URLs and of every index block of the store."""
VALUE_BYTES_MAX = 3 << 19
"""As in etcd.  Kubernetes stores objects of 1 MiB, and adds its own fields to them."""
EARLIER_VALUE_BYTES_MAX = 1 << 20
LARGER_VALUES_VERSION = 3
"""The limit of earlier cluster versions, and the first one with the present limit."""
COMMAND_BYTES_MAX = 2 * VALUE_BYTES_MAX + KEY_BYTES_MAX + 128
"""One encoded command.  A comparison and a put of the largest value fit."""

TXN_OPERATIONS_MAX = 128
"""Comparisons, and operations of each branch, as in etcd."""
TXN_DEPTH_MAX = 8
"""Levels of nested transactions."""
TXN_PARTS_MAX = 8192
"""Comparisons and operations at all levels.  An assignment of partitions has up to 6022."""

# The budget of a transaction that changes keys, for all its parts together.  Using it up takes
# about 0.1 s, and nothing else is applied meanwhile.  The sizes are round numbers for the values,
# and one MiB more for the names and revisions.
TXN_CHANGES_MAX = 4096
"""Its puts and deletes.  etcd allows as many in two levels."""
TXN_KEYS_MAX = 20_000
"""Keys that the ranges of its comparisons and operations visit, deleted ones included."""
DELETED_KEYS_MAX = 10_000
DELETED_BYTES_MAX = 33 << 20
"""The size of the keys that it deletes or replaces.  The old values are in one record of the
history, which nodes must be able to send to each other."""
RANGE_BYTES_MAX = 65 << 20
"""The size of the other keys that it reads.  Also the size of the results of a query."""

ENTRY_KEYS = 4096
ENTRY_BYTES = 8 << 20
"""When the commands of a log entry have visited so many keys in ranges, or have read or replaced so
many bytes, the remaining ones are postponed."""

QUERY_KEYS_MAX = 2_000_000
QUERY_BYTES_MAX = 4 << 30
"""The limit for all ranges of a request that changes nothing, which a thread reads."""

LEASES_MAX = 100_000
"""A new leader reads all leases."""
LEASE_KEYS_MAX = 10_000
"""All keys of a lease are deleted at one revision when it ends, unless they have more than
DELETED_BYTES_MAX."""
LEASE_PART_BYTES = 4 << 20
"""The keys of a larger lease are deleted in parts of this size, one for each command."""
LEASE_TTL_MS_MIN = 1000
"""A shorter lease could end during an election."""
LEASE_TTL_MS_MAX = 30 * 24 * 3600 * 1000
LEASES_SHOWN = 1000
LEASE_KEYS_SHOWN = 8
LEASE_BYTES_SHOWN = 8 << 20
"""Leases in one list, keys of each of them, and the size after which the list ends."""

ONCE_KEY_BYTES_MAX = 255
ONCE_KEPT_MAX = 262_144
"""Requests that are recognised when they are repeated.  A client repeats a request for up to 10
seconds, and a cluster can apply 20,000 of these requests per second."""
ONCE_SMALL_BYTES = 512
"""A result up to this size is kept as long as its request."""
ONCE_RESULT_BYTES_MAX = 4 << 20
ONCE_KEPT_BYTES_MAX = 64 << 20
"""The size of one larger result that is kept, and that of all of them."""
