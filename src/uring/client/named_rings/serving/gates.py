"""Counts the open ``serving`` blocks of each vnode, and keeps new ones out while it moves.

Blocks enter and exit in any thread, without a lock.  A block registers itself before it checks the
gate, and the event loop closes the gate before it checks for blocks, so at least one of them sees
the other.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from uring.client.context_managers import InLoop
from uring.client.lease_renewal import HeldLease


class Ownership:
    """A period in which this worker may serve one vnode."""

    __slots__ = ("is_revoked", "lease", "token")

    def __init__(self, lease: HeldLease, token: int) -> None:
        self.lease = lease
        self.token = token
        self.is_revoked = False


class Gates:
    """Each vnode's gate is open, draining or closed.

    A draining gate waits for its blocks to end.  It admits only urgent blocks, for which waiting
    could mean a deadlock.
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
        """Return the ownership under which a block could enter now."""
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
        """Return whether no block is open, not even one whose ownership has ended."""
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
        """Stop draining, unless the gate has closed."""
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
        """Close a gate immediately.  Its open blocks will fail."""
        ownership = self._open.pop(vnode, None) or self._draining.pop(vnode, None)
        if ownership is not None:
            ownership.is_revoked = True
            self.on_revoke(vnode)

    def revoke_all(self) -> None:
        for vnode in [*self._open, *self._draining]:
            self.revoke(vnode)
