"""The errors raised when a lock cannot be acquired."""

from __future__ import annotations

from uring.client.calls.values import Value
from uring.errors import Conflict, OutcomeUnknown, Unavailable


class LockTimeout(Conflict):
    """The lock could not be acquired within its ``wait`` time.

    The ``holders`` attribute lists the values that identify the current holders, if they are known.
    """

    holders: tuple[Value, ...] = ()
    """The holders' values (by default, host name and process ID), or empty if unknown."""


class LockUnavailable(Unavailable, LockTimeout):
    """The wait for a lock timed out because no node responded.  The lock may in fact be free."""


class Unanswered(Unavailable, OutcomeUnknown):
    """No node responded to a lock request.  The client deletes any key that the request created.

    For backward compatibility, this error is also a subclass of OutcomeUnknown.
    """

    definite = True


class SelfDeadlock(LockTimeout):
    """A lock was requested inside a block that already holds it, which would deadlock."""
