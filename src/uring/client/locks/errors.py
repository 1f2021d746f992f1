"""The reasons for which a process does not get a lock."""

from __future__ import annotations

from uring.client.values import Value
from uring.errors import Conflict, OutcomeUnknown, Unavailable


class LockTimeout(Conflict):
    """The lock was not acquired within the given time."""

    holders: tuple[Value, ...] = ()
    """The values of those who held it, by default their hosts and processes; empty if unknown."""


class LockUnavailable(Unavailable, LockTimeout):
    """The cluster did not respond before the wait timed out, so the lock may be free."""


class Unanswered(Unavailable, OutcomeUnknown):
    """The request for a lock got no answer; the client removes the key that it may have created.

    It is also an OutcomeUnknown, which programs for earlier releases catch.
    """

    definite = True


class SelfDeadlock(LockTimeout):
    """A lock was requested inside a block that already holds it, which would deadlock."""
