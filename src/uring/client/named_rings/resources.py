"""The state that a worker's tasks share.

:class:`Resources` lasts as long as the worker, and each of its parts looks after its own state.  A
:class:`Session` lasts as long as one lease.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Protocol

from attrs import define, field

from uring.client.context import Context
from uring.client.leases.renewal import HeldLease
from uring.client.named_rings import rules
from uring.client.named_rings.calls import RingCalls
from uring.client.named_rings.follower import RingFollower
from uring.client.named_rings.gates import DrainPolicy, Gates
from uring.client.named_rings.options import JoinOptions
from uring.client.named_rings.rules import Situation
from uring.client.named_rings.storage import Storage, VnodeStorage
from uring.client.named_rings.stored_state import StoredState
from uring.client.named_rings.tasks import Changes, VnodeTasks
from uring.client.problems import Problem, ProblemGroup
from uring.client.workers.errors import SessionEnded, StepFailed
from uring.client.workers.reports import Reports
from uring.core.recipes.problems import Topic, ring_worker_subject
from uring.core.recipes.rings.copies import CopyState
from uring.core.recipes.rings.state import Parties, RingState
from uring.core.recipes.routers import ring_reports_prefix
from uring.utils.runtime.base import Runtime


@define(eq=False)
class Session:
    lease: HeldLease
    secret: bytes
    slot: int
    state: RingState
    """The newest state of the ring in which this worker still had this session's lease."""
    _follower: RingFollower
    is_active: bool = field(default=True, init=False)
    _observers: list[Callable[[], None]] = field(factory=list, init=False)
    _received: dict[int, Parties] = field(factory=dict, init=False)
    """The sender and receiver, with their leases, of each vnode received in this session."""

    def check(self) -> None:
        if not self.is_active:
            raise SessionEnded

    async def read(self) -> RingState:
        """Return a state that was read after this call began, or raise SessionEnded."""
        self.check()
        await self._follower.read()
        self.check()
        return self.state

    def update(self, state: RingState) -> None:
        self.state = state
        self._notify()

    def end(self) -> None:
        self.is_active = False
        self._notify()

    def _notify(self) -> None:
        for observer in list(self._observers):
            observer()

    @contextmanager
    def observed_by(self, observer: Callable[[], None]) -> Iterator[None]:
        """Call ``observer`` after each new state, and when the session ends."""
        self._observers.append(observer)
        try:
            yield
        finally:
            self._observers.remove(observer)

    def note_received(self, vnodes: Iterable[int], parties: Parties) -> None:
        self._received.update(dict.fromkeys(vnodes, parties))

    def situation(self, vnode: int, copy_state: CopyState) -> Situation:
        state = self.state
        parties = self._received.get(vnode)
        return Situation(
            state.vnodes[vnode],
            self.slot,
            copy_state,
            state.record.hold,
            state.lists_copies,
            state.is_waiting,
            parties is not None and parties.are_alive(state),
        )


class LocalVnodes:
    """A worker's copies of its vnodes: their data, their stored states, and who is using each."""

    def __init__(self, runtime: Runtime, stored_state: StoredState, storage: VnodeStorage) -> None:
        in_loop = runtime.threadsafe() if runtime.has_blocking_work else runtime.call_soon
        self.stored_state = stored_state
        self.changes = Changes(runtime)
        self.vnode_tasks = VnodeTasks(runtime, self.changes)
        self.gates = Gates(in_loop, lambda vnode: self.changes.touch([vnode]))
        self.storage = Storage(runtime, storage, self._storage_returned)

    def _storage_returned(self, vnode: int) -> None:
        if vnode not in self.vnode_tasks:
            self.changes.touch([vnode])

    def is_free(self, vnode: int) -> bool:
        return vnode not in self.vnode_tasks and vnode not in self.storage.busy

    def situation(self, session: Session, vnode: int) -> rules.Situation:
        return session.situation(vnode, self.stored_state.copy_states[vnode])

    async def give_up(self, session: Session, copy_states: Mapping[int, CopyState]) -> None:
        """Prepare to drop some vnodes: check that this is allowed, and store their new copy states.

        Every deletion passes through here.  Raises StepFailed if a copy must be kept.
        """
        for vnode in copy_states:
            if not rules.may_delete(self.situation(session, vnode)):
                raise StepFailed(f"the copy of vnode {vnode} must be kept")
        # Without a new copy state, a worker can drop an incomplete copy even if its disk is full.
        if any(
            copy_state != self.stored_state.copy_states[vnode]
            for vnode, copy_state in copy_states.items()
        ):
            await self.stored_state.save(copy_states)


class VnodeHooks(Protocol):
    """The callbacks through which a worker has its ``RingRouter`` stop using a vnode."""

    reports: Reports
    """Publishes the worker's status report, to which the router and the backup both contribute."""

    def create_drain_policy(self, resources: Resources) -> DrainPolicy:
        """Return a policy that drains a vnode by having the router shut down its work on it."""

    def lose(self, vnode: int) -> None:
        """Interrupt the router's requests for a vnode that this worker has lost."""


class Resources(LocalVnodes):
    """Everything that a worker's tasks share: its copies, its identity and its connections."""

    def __init__(
        self,
        context: Context,
        ring: str,
        options: JoinOptions,
        storage: VnodeStorage,
        hooks: VnodeHooks | None = None,
    ) -> None:
        runtime = context.runtime
        configuration = context.configuration
        stored_state = StoredState(runtime, options.directory, ring, options.name)
        super().__init__(runtime, stored_state, storage)
        self.context = context
        self.runtime = runtime
        self.ring = ring
        self.options = options
        self.name = options.name
        self.subject = ring_worker_subject(ring, options.name)
        self.calls = RingCalls(context, ring, options.ttl)
        self.follower = RingFollower.of(context, ring)
        self.network = runtime.network(configuration.ca, configuration.certificate)
        self.hooks = hooks
        if hooks is None:
            self.reports = Reports(context, ring_reports_prefix(ring), options.ttl)
        else:
            self.reports = hooks.reports
            self.gates.on_revoke = hooks.lose
        self.may_send = True
        """Whether handoffs may start.  False while this disk may be an outdated snapshot, because a
        receiver could not detect that its data is old."""
        self.may_send_to: Callable[[int], bool] = lambda lease: True
        """Returns whether vnodes may be sent to the worker with this lease.  A worker with a backup
        sends only to workers that use the same one."""

    async def change_ring(self, session: Session, operation: str, **fields: object) -> None:
        """Send an idempotent request under the session's lease, and read the resulting state."""
        await self.calls.step(operation, worker=self.name, lease=session.lease.id, **fields)
        await session.read()

    def problems(self, text: str, topic: Topic = "") -> ProblemGroup:
        """Return a group for problems that show in ``uring doctor``, but fail no health check."""
        problem = Problem(self.context, self.subject, fails_health=False, topic=topic)
        return ProblemGroup(problem, text)
