"""The revision at which a cluster continues when it replaces another one.

Fencing tokens are revisions, so they must not fall.  A backup does not tell how far its cluster got
afterwards, nor how far the clusters got that were restored from it earlier.  Only the wall clock
knows an upper bound for all of them, because it counts faster than a cluster does.
"""

EPOCH = 1_735_689_600
"""The beginning of 2025, in seconds since 1970."""
PER_SECOND = 100_000
"""More revisions, or leases, than a cluster assigns in a second on average.

The count stays below 2**47 until 2069.  Members of a ring shift revisions by 16 bits to number
their transfers, and programs store these numbers in 64 bits.
"""
REVISION_MAX = 1 << 52
"""The highest revision that can be skipped to, so that tokens stay exact in JavaScript (2**53)."""


def clock_revision(now: float) -> int:
    """Return a revision, and lease ID, that no cluster has reached at the time ``now``."""
    return max(0, int((now - EPOCH) * PER_SECOND))
