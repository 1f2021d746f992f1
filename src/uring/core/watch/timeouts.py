"""Timeouts for watches that wait too long, or whose clients read too slowly."""

from uring.core.watch.subscription import Mode, Subscription
from uring.errors import Overloaded, Unavailable, UringError

WAIT_SECONDS = 10.0
"""How long a watch waits for this node to reach the requested start revision."""
STALL_SECONDS = 60.0
"""How long a lagging client may go without reading anything before its watch is ended."""
SNAPSHOT_SECONDS = 600.0
"""The time limit for sending a snapshot to a watch.  It is needed because the database has to
retain old values until the snapshot is complete."""


def expired_timeout(
    subscription: Subscription, now: float, resume: int | None
) -> tuple[UringError, int | None] | None:
    """Return (error, revision to resume from) if ``subscription`` has timed out, or else None.

    ``resume`` is the first revision that has not been sent.
    """
    snapshot = subscription.snapshot
    mode = subscription.mode
    idle = now - subscription.last_event_at
    if mode is Mode.WAITING and idle > WAIT_SECONDS:
        reason = f"this node has not reached revision {subscription.next} yet; try another one"
        return Unavailable(reason), subscription.next
    if subscription.sink.full and idle > STALL_SECONDS:
        return Overloaded(f"the client has read nothing for {STALL_SECONDS:g} seconds"), resume
    if snapshot is not None and now - snapshot.began > SNAPSHOT_SECONDS:
        return Overloaded("the client reads the snapshot too slowly"), subscription.watch.start
    if mode is Mode.BEHIND and subscription.is_fresh and idle > STALL_SECONDS:
        reason = "too many snapshots are being sent; try again later, or on another node"
        return Overloaded(reason), subscription.watch.start
    return None
