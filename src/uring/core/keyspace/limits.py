"""Size limits for commands.  The API checks them first, and every replica checks them again.

A limit that replicas check affects the outcome of log entries, so changing it requires a new
cluster version.
"""

KEY_BYTES_MAX = 4096
"""The maximum key length.  Keys must fit in URLs and in the store's index blocks."""
VALUE_BYTES_MAX = 3 << 19
"""The maximum value size, as in etcd.  Kubernetes stores 1 MiB objects plus its own metadata."""
EARLIER_VALUE_BYTES_MAX = 1 << 20
LARGER_VALUES_VERSION = 3
"""The first cluster version that allows values up to VALUE_BYTES_MAX.  Earlier versions limit
values to EARLIER_VALUE_BYTES_MAX."""
COMMAND_BYTES_MAX = 2 * VALUE_BYTES_MAX + KEY_BYTES_MAX + 128
"""The maximum size of an encoded command: enough to compare and put a value of the maximum size."""

TXN_OPERATIONS_MAX = 128
"""The maximum number of comparisons in a transaction, and of operations in each of its branches.
etcd has the same limit."""
TXN_DEPTH_MAX = 8
"""The maximum nesting depth of transactions."""
TXN_PARTS_MAX = 8192
"""The maximum number of comparisons and operations in a transaction, including nested transactions.
The limit leaves room for a partition assignment, which needs up to 6022."""

# The following limits are the work budget of a write transaction, including its nested
# transactions.  A transaction that uses the whole budget blocks other commands for about 0.1 s.
# Each size limit is a round number for the values, plus 1 MiB for key names and revisions.
TXN_CHANGES_MAX = 4096
"""The maximum number of puts and deletes in a transaction.  etcd allows the same number with two
levels of nesting."""
TXN_KEYS_MAX = 20_000
"""The maximum number of keys that a transaction may visit in ranges, including keys it deletes."""
DELETED_KEYS_MAX = 10_000
DELETED_BYTES_MAX = 33 << 20
"""The maximum total size of the keys that a transaction deletes or replaces.  Their old values go
into a single history record, which must be small enough to send between nodes."""
RANGE_BYTES_MAX = 65 << 20
"""The maximum number of bytes that a transaction may read, not counting the keys that it deletes or
replaces.  The same limit applies to the results of a read-only request."""

ENTRY_KEYS = 4096
ENTRY_BYTES = 8 << 20
"""The work budget of a log entry.  Once its commands have visited ENTRY_KEYS keys in ranges, or
have read or replaced ENTRY_BYTES bytes, its remaining commands are postponed to a later entry."""

QUERY_KEYS_MAX = 2_000_000
QUERY_BYTES_MAX = 4 << 30
"""The maximum number of keys, and of bytes, that a read-only request may scan.  The limits can be
this high because large scans run in a thread."""

LEASES_MAX = 100_000
"""The maximum number of leases.  It is limited because a new leader has to load all of them."""
LEASE_KEYS_MAX = 10_000
"""The maximum number of keys attached to one lease.  When the lease is removed, all its keys are
deleted at a single revision, unless their total size exceeds DELETED_BYTES_MAX."""
LEASE_PART_BYTES = 4 << 20
"""The number of bytes that each command deletes from a lease whose keys are too large to delete at
once (more than DELETED_BYTES_MAX)."""
LEASE_TTL_MS_MIN = 1000
"""The minimum TTL of a lease.  A shorter lease could expire during a leader election."""
LEASE_TTL_MS_MAX = 30 * 24 * 3600 * 1000
LEASES_SHOWN = 1000
LEASE_KEYS_SHOWN = 8
LEASE_BYTES_SHOWN = 8 << 20
"""The limits for one page of a lease listing: leases, keys per lease, and total bytes."""

ONCE_KEY_BYTES_MAX = 255
ONCE_KEPT_MAX = 262_144
"""The number of recent idempotency keys that are remembered to detect duplicate requests.  It
covers the 10 seconds for which a client retries, even if the cluster applies 20,000 requests per
second."""
ONCE_SMALL_BYTES = 512
"""A request's result is stored in the same record as its idempotency key if it is no larger than
this.  Such a result can be replayed for as long as the key is remembered."""
ONCE_RESULT_BYTES_MAX = 4 << 20
ONCE_KEPT_BYTES_MAX = 64 << 20
"""Limits for the results above ONCE_SMALL_BYTES that are stored for replay to duplicate requests:
the maximum size of one result, and the maximum total size of all results."""
