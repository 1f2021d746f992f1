"""Chooses the starting revision for a cluster that replaces another, as after a restore.

Fencing tokens are revisions, so the new cluster must start above every revision that was ever used.
The backup cannot provide that number: the original cluster kept running after the backup was taken,
and so did any cluster that was restored from it earlier.  The starting revision is therefore
derived from the wall clock, scaled to count faster than any cluster does.
"""

EPOCH = 1_735_689_600
"""The start of 2025, as a Unix timestamp."""
PER_SECOND = 100_000
"""An upper bound on the average number of revisions or lease IDs that a cluster assigns per second.

It must not be much higher.  Ring members shift a revision left by 16 bits to form a transfer ID,
which programs store as a 64-bit integer.  At this rate, the revision stays below 2**47 until 2069,
so those IDs fit.
"""
REVISION_MAX = 1 << 52
"""The highest revision that a cluster may skip to.  It keeps fencing tokens below 2**53, the limit
for exact integers in JavaScript."""


def clock_revision(now: float) -> int:
    """Return a revision (or lease ID) that no cluster can have reached by the Unix time ``now``."""
    return max(0, int((now - EPOCH) * PER_SECOND))
