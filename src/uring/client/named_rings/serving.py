"""The ``serving`` block, and the wait of a block whose vnode is not open.

While a handoff waits for open blocks, it still admits *urgent* ones.  These are nested in a block
for which a handoff is waiting, so they would otherwise deadlock.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from typing import Any

from uring.client.leases.fencing import LockLost
from uring.client.named_rings.errors import NotOwner
from uring.client.named_rings.gates import Gates, Ownership
from uring.client.named_rings.membership import Membership, recovery_advice
from uring.client.named_rings.resources import Resources
from uring.core.recipes.rings.advice import load_command, ring_command
from uring.errors import Unavailable, UringError

CONFIRMED_SECONDS = 0.5
"""How long a read of the ring is fresh enough to refuse a block without reading it again."""

_latest: ContextVar[Block | None] = ContextVar("uring_serving", default=None)
"""The block that the current code has entered last.  It is never reset, because frameworks enter
and exit a block in different contexts."""


class Admission:
    """Makes a block wait until its vnode's gate opens, or raises why it cannot be served here."""

    def __init__(self, resources: Resources, membership: Membership) -> None:
        self.gates = resources.gates
        self.runtime = resources.runtime
        self.loop: Any = resources.runtime.current_loop()
        self.size = len(resources.stored_state.copy_states)
        self.is_closed = False
        self._resources = resources
        self._membership = membership
        self._confirmed_until = 0.0
        self._reason = ""

    @property
    def has_lease(self) -> bool:
        session = self._membership.session
        return session is not None and session.lease.seconds_left > 0

    def default_timeout(self) -> float:
        return self._resources.context.timeout

    async def wait(self, vnode: int, is_urgent: Callable[[], bool], deadline: float) -> None:
        """Return when the gate admits the block.  Raises NotOwner or Unavailable."""
        resources = self._resources
        is_confirmed = False
        while not self.gates.admitting(vnode, is_urgent()):
            left = deadline - self.runtime.seconds()
            refusal = self._refusal(vnode)
            if refusal is not None and (is_confirmed or not self._may_be_outdated(vnode, refusal)):
                raise refusal
            if left <= 0:
                raise refusal or Unavailable(f"vnode {vnode} is not ready: {self._delay(vnode)}")
            if refusal is None:
                is_confirmed = False
                await resources.changes.wait(left)
            else:
                with suppress(UringError, TimeoutError):
                    await self.runtime.timeout(left, resources.follower.read())
                self._confirmed_until = self.runtime.seconds() + CONFIRMED_SECONDS
                is_confirmed = True

    def close(self, error: BaseException | None) -> None:
        self.is_closed = True
        self._reason = "" if error is None else f": {error}"

    def _exited(self) -> Unavailable:
        return Unavailable(f"{self._resources.subject} has exited{self._reason}")

    def _refusal(self, vnode: int) -> UringError | None:
        """Return why a block cannot enter, or None if waiting may help."""
        resources = self._resources
        state = resources.follower.state
        owners = resources.follower.owners
        if state is None or owners is None or owners.size != self.size:
            return self._exited() if self.is_closed else None
        if resources.vnode_tasks.is_arriving(vnode):
            return None
        if state.vnodes[vnode].phase == "suspended":
            return Unavailable(f"vnode {vnode} is not served: {recovery_advice(state)}")
        name = state.names.get(state.vnodes[vnode].owner)
        if (
            name == resources.name
            and state.members[name].instance == resources.stored_state.instance
        ):
            if self.is_closed:
                return self._exited()
            if (
                self._membership.reconciler.unusable.missing.get(vnode)
                == state.vnodes[vnode].generation
            ):
                return Unavailable(f"the data of vnode {vnode} is missing; see uring doctor")
            if reason := self._membership.reconciler.loads.why_closed(state, vnode):
                return Unavailable(f"vnode {vnode} is not served: {reason}")
            return None
        if (owner := owners[vnode]) is not None:
            return NotOwner(owner)
        if name is None:
            return Unavailable(f"vnode {vnode} has no owner")
        if resources.storage.link.source is None:
            command = ring_command("abandon", resources.ring, name)
            advice = f"from a backup if its disk is lost, or give up its data with: {command}"
        else:
            advice = f"or if its disk is lost, run: {load_command(resources.ring, name)}"
        return Unavailable(
            f"vnode {vnode} belongs to {name!r}, which is not running; start it again, {advice}"
        )

    def _may_be_outdated(self, vnode: int, refusal: UringError) -> bool:
        """Return whether to read the ring again before refusing a block with ``refusal``."""
        # Naming a previous owner is normally harmless, because it redirects the request.  But if
        # that worker has just sent the vnode here, the request would come straight back.
        if isinstance(refusal, NotOwner):
            return self._resources.stored_state.copy_states[vnode].kind == "received"
        return not self.is_closed and self.runtime.seconds() >= self._confirmed_until

    def _delay(self, vnode: int) -> str:
        if not self.has_lease:
            return f"{self._resources.subject} has lost its lease, and has not joined again yet"
        if self.gates.is_draining(vnode):
            return "it is about to move, and its open blocks have not ended"
        state = self._resources.follower.state
        if state is not None and vnode in state.orders:
            return "it is being loaded from the backup"
        return "it is still moving; uring doctor shows whether its handoff is stuck"


class Block:
    """One ``serving`` block.  Subclasses implement ``with`` and ``async with``."""

    __slots__ = ("_admission", "_gates", "_outer", "_ownership", "_timeout", "_vnode")

    def __init__(self, admission: Admission, vnode: int, timeout: float | None) -> None:
        self._admission = admission
        self._gates: Gates = admission.gates
        self._vnode = vnode
        self._timeout = timeout
        self._ownership: Ownership | None = None
        self._outer: tuple[Block, ...] = ()

    def _enter(self) -> bool:
        if self._ownership is not None:
            raise RuntimeError("this block is open; call serving() again")
        latest = _latest.get()
        may_be_nested = latest is not None and (latest._ownership is not None or latest._outer)
        outer = _enclosing_blocks() if may_be_nested else ()
        self._ownership = self._gates.enter(
            self._vnode, self, bool(outer) and _delay_handoff(outer)
        )
        if self._ownership is None:
            return False
        self._outer = outer
        _latest.set(self)
        return True

    def _waiting(self) -> Callable[[], Awaitable[None]]:
        """Return a function that waits for the vnode's gate to open.  The timeout starts now."""
        admission = self._admission
        timeout = admission.default_timeout() if self._timeout is None else self._timeout
        is_urgent = partial(_delay_handoff, _enclosing_blocks())
        return partial(
            admission.wait, self._vnode, is_urgent, admission.runtime.seconds() + timeout
        )

    def _exit(self, has_failed: bool) -> None:
        ownership = self._ownership
        if ownership is None:
            return
        is_valid = ownership.lease.seconds_left and not ownership.is_revoked
        self._ownership = None
        self._gates.exit(self._vnode, self)
        if not (is_valid or has_failed):
            raise LockLost(
                f"this worker has lost vnode {self._vnode} during the block, so its writes may or "
                "may not persist; retry the request"
            )


def _enclosing_blocks() -> tuple[Block, ...]:
    latest = _latest.get()
    blocks = () if latest is None else (*latest._outer, latest)
    return tuple(each for each in blocks if each._ownership is not None)


def _delay_handoff(blocks: tuple[Block, ...]) -> bool:
    return any(it._ownership is not None and it._gates.is_draining(it._vnode) for it in blocks)


class AsyncBlock(Block):
    __slots__ = ()

    async def __aenter__(self) -> int:
        if not self._enter():
            wait = self._waiting()
            while not self._enter():
                await wait()
        return self._vnode

    async def __aexit__(self, kind: Any, error: object, traceback: object) -> None:
        self._exit(kind is not None)


class BlockingBlock(Block):
    """The blocking client's ``serving`` block, which needs the event loop only if it must wait."""

    __slots__ = ()

    def __enter__(self) -> int:
        if self._admission.loop.is_abandoned:
            raise RuntimeError("this worker belongs to the parent process; join after the fork")
        if not self._enter():
            from uring.utils.runtime.threaded import run

            wait = self._waiting()
            while not self._enter():
                run(wait())
        return self._vnode

    def __exit__(self, kind: Any, error: object, traceback: object) -> None:
        self._exit(kind is not None)
