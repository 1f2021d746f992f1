"""Counts the open ``serving`` blocks of each vnode, and keeps new ones out while it moves.

Each vnode has a *gate*.  Before a handoff, the gate *drains*: new blocks wait, until the open ones
have exited and the gate can close.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import Protocol

from attrs import define

from uring.client.context_managers import InLoop
from uring.client.leases.renewal import HeldLease
from uring.client.problems import ProblemGroup
from uring.utils.backoff import backoff_delay

# -- gates -----------------------------------------------------------------------------------------
#
# Blocks enter and exit in any thread, without a lock.  A block registers itself before it checks
# the gate, and the event loop closes the gate before it checks for blocks, so at least one of them
# sees the other.


class Ownership:
    """A period in which this worker may serve one vnode."""

    __slots__ = ("is_revoked", "lease", "token")

    def __init__(self, lease: HeldLease, token: int) -> None:
        self.lease = lease
        self.token = token
        self.is_revoked = False


class Gates:
    """Each vnode's gate is open, draining or closed.

    A draining gate waits for its blocks to exit.  It admits only *urgent* blocks: those nested in a
    block that a drain is waiting for, which would otherwise deadlock.
    """

    def __init__(self, in_loop: InLoop, on_idle: Callable[[int], None]) -> None:
        self.on_open: Callable[[int, int], None] = lambda vnode, token: None
        self.on_revoke: Callable[[int], None] = lambda vnode: None
        self._in_loop = in_loop
        self._on_idle = on_idle
        self._open: dict[int, Ownership] = {}
        self._draining: dict[int, Ownership] = {}
        self._blocks: dict[int, set[object]] = {}

    # -- in any thread -----------------------------------------------------------------------------

    def admitting(self, vnode: int, is_urgent: bool) -> Ownership | None:
        """Return the vnode's :class:`Ownership` if a block could enter now, or else None."""
        ownership = self._open.get(vnode)
        if ownership is None and is_urgent:
            ownership = self._draining.get(vnode)
        return ownership if ownership is not None and ownership.lease.seconds_left else None

    def enter(self, vnode: int, block: object, is_urgent: bool) -> Ownership | None:
        ownership = self.admitting(vnode, is_urgent)
        if ownership is None:
            return None
        self._blocks[vnode].add(block)
        if self._open.get(vnode) is ownership or self._draining.get(vnode) is ownership:
            return ownership
        self.exit(vnode, block)
        return None

    def exit(self, vnode: int, block: object) -> None:
        blocks = self._blocks[vnode]
        blocks.discard(block)
        if vnode not in self._open and not blocks:
            self._in_loop(partial(self._on_idle, vnode))

    def is_draining(self, vnode: int) -> bool:
        return vnode in self._draining

    def served(self) -> frozenset[int]:
        ownerships = self._draining | self._open
        return frozenset(
            vnode for vnode, ownership in ownerships.items() if ownership.lease.seconds_left
        )

    # -- in the event loop -------------------------------------------------------------------------

    def is_open(self, vnode: int) -> bool:
        return vnode in self._open

    def is_idle(self, vnode: int) -> bool:
        """Return whether no block is open on the vnode, even from before its gate was closed."""
        return not self._blocks.get(vnode)

    def blocks(self, vnode: int) -> frozenset[object]:
        return frozenset(self._blocks.get(vnode, ()))

    @property
    def are_idle(self) -> bool:
        return not any(self._blocks.values())

    def open(self, vnode: int, lease: HeldLease, token: int = 0) -> None:
        self._blocks.setdefault(vnode, set())
        self._open.setdefault(vnode, Ownership(lease, token))
        self.on_open(vnode, token)

    def drain(self, vnode: int) -> None:
        if vnode in self._open:
            self._draining[vnode] = self._open[vnode]
            del self._open[vnode]

    def reopen(self, vnode: int) -> None:
        """Make a draining gate admit blocks again.  A closed gate stays closed."""
        if vnode in self._draining:
            self._open[vnode] = self._draining[vnode]
            del self._draining[vnode]

    def close_if_drained(self, vnode: int) -> bool:
        if vnode not in self._draining or not self.is_idle(vnode):
            return False
        ownership = self._draining.pop(vnode)
        if self.is_idle(vnode):
            return True
        self._draining[vnode] = ownership  # another thread has just entered
        return False

    def revoke(self, vnode: int) -> None:
        """Close a gate without draining it.  Its open blocks raise LockLost when they exit."""
        ownership = self._open.pop(vnode, None) or self._draining.pop(vnode, None)
        if ownership is not None:
            ownership.is_revoked = True
            self.on_revoke(vnode)

    def revoke_all(self) -> None:
        for vnode in [*self._open, *self._draining]:
            self.revoke(vnode)


# -- when a handoff drains a vnode, and for how long -----------------------------------------------
#
# New blocks wait during a *drain*.  The first one is therefore brief.  If it fails, the vnode
# reopens until the blocks that were in the way have ended, so a long block delays no request.  Each
# further drain waits twice as long, so that steady traffic cannot keep a vnode from moving.

FIRST_SECONDS = 0.1
SECOND_SECONDS = 2.0
SECONDS_MAX = 64.0
# Polling is used because a notification would slow down every block.
POLL_SECONDS = 0.1
"""How often to check whether the blocks that delay a handoff have exited."""
REPORTED_SECONDS = 6.0


class DrainPolicy(Protocol):
    """Decides when a handoff drains a vnode, and for how long."""

    def goes_alone(self, number: int) -> bool:
        """Return whether to send the vnode alone, because its drain would hold up a batch."""

    def is_postponed(self, number: int) -> bool:
        """Return whether to delay the vnode's drain, because it would fail or disturb clients."""

    def patience(self, number: int) -> float:
        """Return how long the vnode's drain may take."""

    def draining(self, numbers: Sequence[int]) -> AbstractContextManager[None]:
        """Return a context manager to hold while these vnodes drain.  It may abort the drain."""

    def forget(self, number: int) -> None: ...

    def clear(self) -> None: ...

    def review(self, now: float) -> float:
        """Report the vnodes whose drains have long been failing.  Return when to check again."""


@define
class _Failure:
    since: float
    blocks: frozenset[object] = frozenset()
    """The blocks that were open when the last drain failed."""
    count: int = 0


class Drains:
    """The default drain policy: waits for the open blocks, and longer after each failed drain."""

    def __init__(self, gates: Gates, problems: ProblemGroup, seconds: Callable[[], float]) -> None:
        self._seconds = seconds
        self._gates = gates
        self._problems = problems
        self._failures: dict[int, _Failure] = {}

    def goes_alone(self, number: int) -> bool:
        return number in self._failures

    def is_postponed(self, number: int) -> bool:
        failure = self._failures.get(number)
        return failure is not None and not failure.blocks.isdisjoint(self._gates.blocks(number))

    def patience(self, number: int) -> float:
        failure = self._failures.get(number)
        if failure is None:
            return FIRST_SECONDS
        return backoff_delay(failure.count - 1, SECOND_SECONDS, SECONDS_MAX)

    @contextmanager
    def draining(self, numbers: Sequence[int]) -> Iterator[None]:
        yield
        for number in filter(self._gates.is_draining, numbers):
            self._fail(number)

    def _fail(self, number: int) -> None:
        failure = self._failures.setdefault(number, _Failure(self._seconds()))
        failure.count += 1
        failure.blocks = self._gates.blocks(number)

    def forget(self, number: int) -> None:
        if self._failures.pop(number, None) is not None:
            self._problems.resolve(number)

    def clear(self) -> None:
        for number in list(self._failures):
            self.forget(number)

    def review(self, now: float) -> float:
        for number, failure in self._failures.items():
            if now >= failure.since + REPORTED_SECONDS:
                failure.since = math.inf
                text = f"vnode {number} cannot be sent: a request or a serving block is still open"
                self._problems.report(number, text)
        return now + POLL_SECONDS if self._failures else math.inf
