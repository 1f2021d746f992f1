"""The values that the cluster stores for a ring: its record, and a key for each running worker."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from uring.core.recipes.rings.copies import Copy, CopyState, CopyStatus
from uring.core.recipes.rings.fields import ENDPOINT_MAX, Instance, Seconds, ShortId, WorkerName
from uring.core.recipes.rings.orders import Order

FORMAT = 2
"""The format of a ring that lists copies and joins.  Only a ring with ``hold`` can have it."""
NOBODY = 0xFFFF
"""The slot of a vnode's owner or target, if it has none.  ``core.placement`` uses the same one."""


class Vnode(Struct, frozen=True, array_like=True, omit_defaults=True, gc=False):
    """The cluster's record of one vnode.  Workers are identified by their slots."""

    generation: int
    phase: Literal["new", "begun", "suspended"] = "new"
    """A "new" vnode has no data that its owner must keep.  A "suspended" one has no known owner."""
    owner: int = NOBODY
    target: int = NOBODY
    token: int = 0
    copies: tuple[Copy, ...] = ()
    is_disputed: bool = False
    """Whether the vnode is suspended until an operator forces its recovery."""
    last_owner: int = NOBODY
    """The worker from which the vnode was taken when it was suspended."""
    chosen: str = ""
    """The ID of the found copy that a forced recovery has told the owner to serve."""
    order: Order | None = None
    """In a suspended vnode, it only keeps a forced recovery from starting empty."""

    @property
    def is_only_in_backup(self) -> bool:
        return self.phase == "begun" and self.order is not None and self.order.kind == "load"

    def has_order_of(self, other: Vnode) -> bool:
        return (self.order, self.owner, self.token) == (other.order, other.owner, other.token)

    @property
    def is_pending(self) -> bool:
        """Whether the vnode still has to move to its target."""
        return self.phase != "suspended" and self.owner != self.target

    def copy_of(self, slot: int) -> Copy | None:
        return next((each for each in self.copies if each.slot == slot), None)

    def status_of(self, slot: int, copy_state: CopyState) -> CopyStatus | None:
        """Return how a worker's copy is listed, or None if it is not."""
        listed = self.copy_of(slot)
        return listed.status if listed is not None and listed.id == copy_state.copy_id else None

    def is_usable(self, slot: int, copy_state: CopyState) -> bool:
        """Return whether a worker owns the vnode, and has the copy that it must serve."""
        if self.owner != slot or self.order is not None:
            return False
        if copy_state.found:
            return copy_state.found == self.chosen
        is_current = copy_state.generation == self.generation
        if self.phase == "new":
            return copy_state.kind == "held" and is_current
        # A sent copy's commit can no longer take effect, or the vnode would still be claimed.  A
        # copy from the previous generation was chosen by a handoff or a recovery.
        return (copy_state.was_served and is_current) or (
            copy_state.is_copy and copy_state.generation == self.generation - 1
        )


class LastJoin(Struct, frozen=True, array_like=True):
    """The last join that the ring has admitted for a worker."""

    count: int = 0
    id: str = ""
    accepted: str = ""
    """The ID of an outdated copy of the directory that an operator allows to join next."""


class JoinAttempt(Struct, frozen=True):
    """What a directory knows of its joins."""

    count: Annotated[int, Meta(ge=0, lt=1 << 62)]
    """The count of its last answered join, or 0 if it has never joined a ring of this format."""
    ids: Annotated[tuple[ShortId, ...], Meta(min_length=2, max_length=10_000)]
    """The ID of that join, followed by those of the attempts since, up to this one."""
    last_endpoint: Annotated[str, Meta(max_length=ENDPOINT_MAX)] = ""
    """An endpoint of its last join, if the worker has none of those endpoints any more."""

    @property
    def id(self) -> str:
        return self.ids[-1]

    @property
    def directory_id(self) -> str:
        """A name for this copy of the directory, which stays the same while it is refused."""
        return self.ids[1]

    def is_superseded_by(self, last: LastJoin) -> bool:
        """Return whether another copy of the directory has joined since this one."""
        return last.id not in self.ids and self.count <= last.count


type ForeignStatus = Literal["refused", "accepted", "dismissed"]


class ForeignDirectory(Struct, frozen=True):
    """A directory that was refused because it may come from another cluster."""

    worker: str
    id: str
    endpoint: str
    """Where it had last joined."""
    status: ForeignStatus = "refused"
    """A "dismissed" one is still refused, but no longer reported."""


class Override(Struct, frozen=True):
    """An operator's ``weight``, which applies while the worker joins with the weight ``own``."""

    own: int
    weight: int


class Member(Struct, frozen=True, omit_defaults=True):
    """A worker, whether or not its process is running."""

    name: WorkerName
    instance: Instance
    """The ID of the worker's directory."""
    slot: int
    weight: int
    """0 if the worker is leaving, or has not returned since the cluster was replaced."""
    ttl: Seconds
    override: Override | None = None
    last_join: LastJoin | None = None
    """None unless the worker has joined the upgraded ring, or was running during the upgrade."""
    replaced: tuple[int, ...] = ()
    """The vnodes of its last ``Process.replaced``, whose files outlive the process."""

    def replaced_vnodes(self, process: Process | None) -> tuple[int, ...]:
        """Return the vnodes with files that loads have set aside on this worker."""
        if process is None or not process.has_listed_replaced:
            return self.replaced
        return tuple(sorted(dict(process.replaced)))

    def is_other_directory(self, instance: str, attempt: JoinAttempt) -> bool:
        """Return whether a directory is not the one with which this worker has joined last."""
        return instance != self.instance or attempt.is_superseded_by(self.last_join or LastJoin())


class Process(Struct, frozen=True):
    """A running worker.  Its key is attached to its lease."""

    cluster: str
    lease: int
    address: str
    value: str
    missing: tuple[tuple[int, int], ...] = ()
    """The number and generation of each vnode that the worker owns, but has no data for."""
    settled: int = 0
    """The worker has opened or dropped its vnodes after all changes of owner up to this token."""
    rivals: tuple[tuple[int, str], ...] | None = None
    """Before the ring's upgrade, the number and ID of each copy that the worker keeps.  It is None
    until the worker has announced them."""
    can_load: bool = False
    """Whether the worker has a backup."""
    replaced: tuple[tuple[int, str], ...] = ()
    """The vnode and the name of each folder with files that a load has set aside."""
    discarded: tuple[str, ...] = ()
    """The replaced folders that an operator has told the worker to delete."""
    is_empty: bool = False
    """Whether it had no files when it last reported its copy states."""

    @property
    def has_listed_replaced(self) -> bool:
        """Whether ``replaced`` is known.  A worker announces an empty list before it has looked."""
        return bool(self.replaced or self.discarded or (self.can_load and self.settled))


class Record(Struct, frozen=True):
    """The part of a ring's state that is stored in one key."""

    id: int
    cluster: str
    """The ID of the cluster that has written this record."""
    hold: bool
    runs: tuple[tuple[int, Vnode], ...]
    members: tuple[Member, ...] = ()
    epoch: int = 0
    """Rises with each suspension, which invalidates all earlier reports."""
    predecessors: tuple[str, ...] = ()
    """The origins of earlier histories, whose end this ring has already taken into account."""
    abandoned: tuple[str, ...] = ()
    """The instances that must not join again."""
    format: int = 1
    cause: str = ""
    """Why the ring has suspended vnodes."""
    is_surveyed: bool = False
    """Whether the workers must report their copy states although nothing is suspended."""
    keeps_found: bool = False
    """Whether the reports are for a forced recovery, so workers must keep the data they find."""
    lost: tuple[str, ...] = ()
    """The workers that orders have removed, so that the command can be repeated."""
    superseded: tuple[int, ...] = ()
    """The lost rings whose backup this one has taken over.  Their directories must not join."""
    rolled_back: tuple[tuple[int, int], ...] | None = None
    """The vnode and generation of the last rollbacks that have ended without being cancelled.

    It is None until the first one has been recorded.
    """
    foreign: tuple[ForeignDirectory, ...] = ()
