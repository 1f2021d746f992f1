"""The ``serving`` block, and the wait of a block whose vnode is not open.

While a handoff waits for open blocks, it still admits *urgent* ones: nested blocks, which would
otherwise deadlock, and blocks that have waited for half of their timeout.  If the blocks stay open
for too long, the sender reopens the vnode and tries again later.
"""

from __future__ import annotations

from contextlib import suppress
from contextvars import ContextVar
from typing import Any

from uring.client.fencing import LockLost
from uring.client.named_rings.errors import NotOwner
from uring.client.named_rings.gates import Gates, Tenure
from uring.client.named_rings.membership import Membership, recovery_advice
from uring.client.named_rings.resources import Resources
from uring.core.recipes.rings import ring_command
from uring.errors import Unavailable, UringError

_outermost: ContextVar[Block | None] = ContextVar("uring_serving", default=None)
"""The block in which the current code runs, unless that block has ended.  It is never reset,
because frameworks enter and exit a block in different contexts."""


class Admission:
    """Lets a block wait for its vnode, or tells it where to go instead."""

    def __init__(self, resources: Resources, membership: Membership) -> None:
        self.gates = resources.gates
        self.runtime = resources.runtime
        self.loop: Any = resources.runtime.current_loop()
        self.size = len(resources.directory.marks)
        self.is_closed = False
        self._resources = resources
        self._membership = membership

    def default_timeout(self) -> float:
        return self._resources.context.timeout

    async def wait(self, vnode: int, urgent_at: float, deadline: float) -> None:
        """Return when the gate admits the block.  Raises NotOwner or Unavailable."""
        resources = self._resources
        is_confirmed = False
        while True:
            now = self.runtime.seconds()
            if self.gates.admitting(vnode, now >= urgent_at):
                return
            refusal = self._refusal(vnode)
            if refusal is not None and (is_confirmed or not self._may_be_outdated(vnode, refusal)):
                raise refusal
            if now >= deadline:
                raise refusal or Unavailable(f"vnode {vnode} is not ready: {self._delay(vnode)}")
            if refusal is None:
                is_confirmed = False
                await resources.changed.wait((urgent_at if now < urgent_at else deadline) - now)
            else:
                with suppress(UringError, TimeoutError):
                    await self.runtime.timeout(deadline - now, resources.follower.read())
                is_confirmed = True

    def _refusal(self, vnode: int) -> UringError | None:
        """Return why a block cannot enter, or None if waiting may help."""
        resources = self._resources
        state = resources.follower.state
        owners = resources.follower.owners
        if state is None or owners is None or owners.size != self.size:
            return Unavailable(f"{resources.subject} has exited") if self.is_closed else None
        if vnode in resources.arriving:
            return None
        if state.vnodes[vnode].phase == "suspended":
            return Unavailable(f"vnode {vnode} is not served: {recovery_advice(state)}")
        name = state.names.get(state.vnodes[vnode].owner)
        if name == resources.name and state.members[name].instance == resources.directory.instance:
            if self.is_closed:
                return Unavailable(f"{resources.subject} has exited")
            if self._membership.custodian.missing.get(vnode) == state.vnodes[vnode].generation:
                return Unavailable(f"the data of vnode {vnode} is missing; see uring doctor")
            return None
        if (owner := owners[vnode]) is not None:
            return NotOwner(owner)
        if name is None:
            return Unavailable(f"vnode {vnode} has no owner")
        command = ring_command("abandon", resources.ring, name)
        return Unavailable(
            f"vnode {vnode} belongs to {name!r}, which is not running; start it again, or give up "
            f"its data with: {command}"
        )

    def _may_be_outdated(self, vnode: int, refusal: UringError) -> bool:
        """Return whether the refusal needs a new read of the ring.

        An outdated owner passes the request on, unless it has just sent the vnode to this worker.
        """
        if isinstance(refusal, NotOwner):
            return self._resources.directory.marks[vnode].kind == "received"
        return not self.is_closed

    def _delay(self, vnode: int) -> str:
        resources = self._resources
        if resources.session is None or not resources.session.lease.seconds_left:
            return f"{resources.subject} has lost its lease, and has not joined again yet"
        return "it is still moving; uring doctor shows whether its handoff is stuck"


class Block:
    """One use of ``serving``.  Subclasses wait in the way that their kind of code does."""

    __slots__ = ("_admission", "_gates", "_tenure", "_timeout", "_vnode")

    def __init__(self, admission: Admission, vnode: int, timeout: float | None) -> None:
        self._admission = admission
        self._gates: Gates = admission.gates
        self._vnode = vnode
        self._timeout = timeout
        self._tenure: Tenure | None = None

    def _enter(self, is_urgent: bool = False) -> bool:
        if self._tenure is not None:
            raise RuntimeError("this block is open; call serving() again")
        outer = _outermost.get()
        # A nested block must not wait for a handoff that waits for the outer block.
        is_nested = outer is not None and outer._tenure is not None
        self._tenure = self._gates.enter(self._vnode, self, is_urgent or is_nested)
        if self._tenure is None:
            return False
        if not is_nested:
            _outermost.set(self)
        return True

    def _deadlines(self) -> tuple[float, float]:
        """Return when this block becomes urgent, and when it gives up."""
        admission = self._admission
        now = admission.runtime.seconds()
        timeout = admission.default_timeout() if self._timeout is None else self._timeout
        outer = _outermost.get()
        is_nested = outer is not None and outer._tenure is not None
        return now + (0 if is_nested else timeout / 2), now + timeout

    def _exit(self, has_failed: bool) -> None:
        tenure = self._tenure
        if tenure is None:
            return
        is_valid = tenure.lease.seconds_left and not tenure.is_revoked
        self._tenure = None
        self._gates.exit(self._vnode, self)
        if not (is_valid or has_failed):
            raise LockLost(
                f"this worker has lost vnode {self._vnode} during the block, so its writes may or "
                "may not persist; retry the request"
            )


class AsyncBlock(Block):
    __slots__ = ()

    async def __aenter__(self) -> int:
        if not self._enter():
            urgent_at, deadline = self._deadlines()
            while not self._enter(self._admission.runtime.seconds() >= urgent_at):
                await self._admission.wait(self._vnode, urgent_at, deadline)
        return self._vnode

    async def __aexit__(self, kind: Any, error: object, traceback: object) -> None:
        self._exit(kind is not None)


class BlockingBlock(Block):
    """Runs in the caller's thread, and uses the client's event loop only to wait."""

    __slots__ = ()

    def __enter__(self) -> int:
        if self._admission.loop.is_abandoned:
            raise RuntimeError("this worker belongs to the parent process; join after the fork")
        if not self._enter():
            from uring.utils.runtime.threaded import run

            urgent_at, deadline = self._deadlines()
            while not self._enter(self._admission.runtime.seconds() >= urgent_at):
                run(self._admission.wait(self._vnode, urgent_at, deadline))
        return self._vnode

    def __exit__(self, kind: Any, error: object, traceback: object) -> None:
        self._exit(kind is not None)
