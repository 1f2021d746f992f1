"""The errors raised when a lock cannot be acquired."""

from uring.core.recipes.values import Value
from uring.errors import Conflict, Unavailable


class LockTimeout(Conflict):
    """The lock could not be acquired within its ``wait`` time.

    The ``holders`` attribute lists the values that identify the current holders, if they are known.
    """

    holders: tuple[Value, ...] = ()
    """The holders' values (by default, host name and process ID), or empty if unknown."""


class LockUnavailable(Unavailable, LockTimeout):
    """The wait for a lock timed out because no node responded.  The lock may in fact be free.

    The client raises this two seconds after ``wait`` has run out.  With ``wait=0``, an outage
    raises plain ``Unavailable``.
    """


class SelfDeadlock(LockTimeout):
    """A lock was requested inside a block that already holds it, which would deadlock.

    This is raised only if both requests use the same client.  Other threads and tasks wait as
    usual, even if they were started inside the block, and so does the caller of a suspended
    generator that holds the lock.  You can nest shared locks, and semaphores that have a free slot.
    """
