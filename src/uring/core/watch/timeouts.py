"""When a node gives up on a watch whose client is too slow, or that has to wait too long."""

from __future__ import annotations

from uring.core.watch.subscription import Mode, Subscription
from uring.errors import Overloaded, Unavailable, UringError

WAIT_SECONDS = 10.0
"""Time for this node to reach the revision that a client asks for."""
STALL_SECONDS = 60.0
"""Time in which a client that is behind must read something."""
SNAPSHOT_SECONDS = 600.0
"""Time for a snapshot.  The database keeps old values meanwhile."""


def expired_timeout(
    subscription: Subscription, now: float, resume: int | None
) -> tuple[UringError, int | None] | None:
    """Return the error and the revision to resume from, if ``subscription`` has timed out.

    ``resume`` is the first revision that was not sent.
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
