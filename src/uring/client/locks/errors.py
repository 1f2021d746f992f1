"""The errors raised when a lock cannot be acquired."""

from __future__ import annotations

from uring.client.values import Value
from uring.errors import Conflict, OutcomeUnknown, Unavailable


class LockTimeout(Conflict):
    """The lock could not be acquired within its ``wait`` time.

    The ``holders`` attribute lists the values that identify the current holders, if they are known.
    """

    holders: tuple[Value, ...] = ()
    """The holders' values (by default, host name and process ID), or empty if unknown."""


class LockUnavailable(Unavailable, LockTimeout):
    """The cluster did not respond before the wait timed out, so the lock may be free."""


class Unanswered(Unavailable, OutcomeUnknown):
    """No node responded to a lock request.  The client cleans up any key that the request created.

    This is also a subclass of OutcomeUnknown, which programs written for earlier releases catch.
    """

    definite = True


class SelfDeadlock(LockTimeout):
    """A lock was requested inside a block that already holds it, which would deadlock."""
