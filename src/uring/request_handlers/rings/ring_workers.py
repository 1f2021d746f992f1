"""The requests that a named ring's workers send.  They are a protocol between releases.

Most name the ``worker`` and its ``lease``, and have no effect unless that lease is still the
worker's.  So a late request from an earlier process changes nothing.  A generation or a token
beside a vnode's number does the same for a vnode that has changed meanwhile.
"""

from typing import Annotated, Any

from msgspec import Meta

from uring.core.engine.interface import Engine
from uring.core.mring.plans import WEIGHT_MAX
from uring.core.named_rings import changes, copies, joins, orders, recovery
from uring.core.named_rings.draft import Draft
from uring.core.recipes.rings.copies import CopyState
from uring.core.recipes.rings.fields import (
    SIZE_MAX,
    VALUE_BYTES_MAX,
    Generation,
    Instance,
    RunLength,
    ShortId,
    WorkerName,
    expand,
)
from uring.core.recipes.rings.orders import REPLACED_MAX
from uring.core.recipes.rings.record import JoinAttempt, Process
from uring.core.recipes.rings.state import Memory, Parties
from uring.errors import BadRequest, Unavailable
from uring.request_handlers.arguments import (
    ChangingTask,
    Id,
    LeaseId,
    Outcome,
    Revision,
    Ttl,
)
from uring.request_handlers.rings.named_rings import (
    CHANGE,
    Copies,
    FolderName,
    NamedRingChange,
    Number,
    OfRing,
)

type Vnodes = Annotated[list[tuple[Number, Generation]], Meta(max_length=SIZE_MAX)]
"""The number and the generation of each vnode."""
type CopyStates = Annotated[list[tuple[RunLength, CopyState]], Meta(max_length=SIZE_MAX)]


class JoinRing(OfRing, ChangingTask, frozen=True):
    """Admit a worker's process, and reply with the ring's secret or with a refusal."""

    worker: WorkerName
    instance: Instance
    """The ID of the worker's directory."""
    lease: Id
    ttl: Ttl
    """The TTL of that lease.  A recovery waits for the longest one."""
    weight: Annotated[int, Meta(ge=0, le=WEIGHT_MAX)]
    """The worker's share of the vnodes, relative to the others'."""
    address: Annotated[str, Meta(min_length=1, max_length=300)]
    """Where other workers reach its port."""
    value: Annotated[str, Meta(max_length=VALUE_BYTES_MAX)] = ""
    """The program's own text, which ``ring.owner`` returns with the worker."""
    memory: Memory | None = None
    """The ring as its directory last saw it, which reveals a lost or rewound cluster."""
    held: Annotated[list[Number], Meta(max_length=SIZE_MAX)] = []
    """The vnodes whose copies its directory records as held."""
    attempt: JoinAttempt | None = None
    """The directory's count of joins, which tells it from its copies."""
    marks: CopyStates = []
    """The copy state of every vnode, in runs.  It is sent only with ``attempt``."""

    def apply(self, draft: Draft) -> str:
        if sum(length for length, _ in self.marks) > SIZE_MAX:
            raise BadRequest(f"a ring has at most {SIZE_MAX} vnodes")
        request = joins.JoinRequest(
            name=self.worker,
            instance=self.instance,
            weight=self.weight,
            ttl=self.ttl,
            process=Process(draft.state.record.cluster, self.lease, self.address, self.value),
            memory=self.memory,
            held=self.held,
            attempt=self.attempt,
            copy_states=expand(self.marks),
        )
        return joins.join(draft, request)

    async def run(self, engine: Engine) -> Outcome:
        engine.require(CHANGE)
        ring = self.open(engine)
        # A worker that remembers the ring creates it again in an empty cluster.
        create = None if self.memory is None else (self.memory.size, self.memory.hold)
        try:
            refusal = await ring.change(self.apply, create)
        except joins.Refused as error:
            if self.attempt is None:  # such a worker has no directory that could note a refusal
                raise
            refusal = str(error)
        if refusal:
            return 200, {"refusal": refusal}, None
        return 200, {"secret": await ring.secret()}, None

    async def retried(self, engine: Engine) -> Outcome:
        ring = self.open(engine)
        if (await ring.read()).has_lease(self.worker, self.lease):
            return 200, {"secret": await ring.secret()}, None
        try:
            refusal = await ring.preview(self.apply)
        except joins.Refused as error:
            refusal = str(error)
        if not refusal:
            raise Unavailable("the ring has changed since an earlier attempt to join; try again")
        return 200, {"refusal": refusal}, None


class LeaveRing(NamedRingChange, frozen=True):
    """Start or continue a departure, and reply whether the worker has left."""

    worker: WorkerName
    instance: Instance
    """Keeps a late duplicate from removing a later worker of the same name."""
    lease: LeaseId = 0
    """Only a request with the worker's lease completes the departure."""

    def apply(self, draft: Draft) -> dict[str, Any]:
        return {"left": changes.leave(draft, self.worker, self.instance, self.lease)}

    async def retried(self, engine: Engine) -> Outcome:
        """Have the worker ask again.  If it has left meanwhile, it first joins again."""
        return 200, {"left": False}, None


class BeginVnodes(NamedRingChange, frozen=True):
    """Record that an owner holds its new vnodes, whose data must be kept from now on."""

    worker: WorkerName
    lease: Id
    vnodes: Vnodes

    def apply(self, draft: Draft) -> None:
        changes.begin(draft, self.worker, self.lease, self.vnodes)


class CommitLoads(NamedRingChange, frozen=True):
    """End the orders whose files the worker has loaded from the backup."""

    worker: WorkerName
    lease: Id
    vnodes: Annotated[list[tuple[Number, Revision]], Meta(max_length=SIZE_MAX)]
    """Each vnode with its token, which tells this order from a later one."""

    def apply(self, draft: Draft) -> None:
        orders.commit(draft, self.worker, self.lease, self.vnodes)


class CommitHandoffs(NamedRingChange, frozen=True):
    """Make the receiver the owner of the vnodes.  The sender sends this."""

    parties: Parties
    """Both workers must still have the leases under which the transfer began."""
    vnodes: Vnodes
    """The generations that were transferred.  A vnode that has changed since is skipped."""
    transfer: ShortId = ""
    """The transfer's ID, under which the sender's copies are listed."""

    def apply(self, draft: Draft) -> None:
        changes.commit(draft, self.parties, self.vnodes, self.transfer)


class AnnounceProgress(NamedRingChange, frozen=True):
    """Update the worker's ``Process``, by which callers know whether the ring has settled."""

    worker: WorkerName
    lease: Id
    missing: Vnodes
    """The vnodes that the worker owns, but has no data for."""
    settled: Revision
    """It has opened or dropped its vnodes after all changes of owner up to this token."""
    rivals: Copies | None = None
    """The copies that it keeps although others own their vnodes.  Only before a ring's upgrade."""
    can_load: bool = False
    """Whether it has a backup, and so can carry out orders."""
    replaced: Annotated[list[tuple[Number, FolderName]], Meta(max_length=REPLACED_MAX)] = []
    """The vnode and the name of each folder with files that a load has set aside."""

    def apply(self, draft: Draft) -> None:
        draft.check_numbers(number for number, _ in self.replaced)
        changes.announce(draft, self.worker, self.lease, self.missing, self.settled, self.rivals)
        if self.can_load:
            changes.announce_loader(draft, self.worker, self.lease, self.replaced)

    async def run(self, engine: Engine) -> Outcome:
        engine.require(CHANGE)
        await self.open(engine).change_batched(self.apply)
        return 200, {}, None


class UpdateCopies(NamedRingChange, frozen=True):
    """Bring the list of copies in line with a worker's copy states."""

    worker: WorkerName
    lease: Id
    held: Annotated[list[tuple[Number, Revision, ShortId]], Meta(max_length=SIZE_MAX)] = []
    """The vnodes that it durably holds, each with its token and the transfer that brought it.

    This confirmation allows their previous owners to delete their copies.
    """
    gone: Copies = []
    """The listed copies that it no longer has."""
    found: Copies = []
    """The data that its storage has although its copy states say otherwise, such as a restore."""
    disputed: Annotated[list[tuple[Number, Revision]], Meta(max_length=SIZE_MAX)] = []
    """The vnodes to suspend, with their tokens, because its copy states contradict the record."""

    def apply(self, draft: Draft) -> None:
        for listed in (self.held, self.gone, self.found, self.disputed):
            draft.check_numbers(each[0] for each in listed)
        if draft.is_running(self.worker, self.lease):
            slot = draft.members[self.worker].slot
            copies.confirm(draft, slot, self.held)
            copies.forget(draft, slot, self.gone)
            copies.keep_found(draft, slot, self.found)
            copies.dispute(draft, self.worker, self.disputed)


class ReportMarks(NamedRingChange, frozen=True):
    """Store a worker's copy states, from which a recovery chooses each vnode's owner."""

    worker: WorkerName
    lease: Id
    epoch: Revision
    """The suspension to which the report responds.  A report for an earlier one is ignored."""
    marks: CopyStates
    """The copy state of every vnode, in runs."""
    is_empty: bool = False
    """Whether its storage has no files at all."""

    def apply(self, draft: Draft) -> None:
        recovery.report(draft, self.worker, self.lease, self.epoch, self.marks, self.is_empty)


WORKER_REQUESTS: dict[str, type[ChangingTask]] = {
    "join": JoinRing,
    "leave": LeaveRing,
    "begin": BeginVnodes,
    "commit": CommitHandoffs,
    "loaded": CommitLoads,
    "copies": UpdateCopies,
    "announce": AnnounceProgress,
    "report": ReportMarks,
}
"""The requests that only workers send, by the last segment of their route."""
