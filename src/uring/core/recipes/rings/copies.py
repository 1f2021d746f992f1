"""The states of a vnode's copies, on their workers' disks and in the ring's record."""

import hashlib
from typing import Literal, TypedDict

from msgspec import Struct

from uring.core.recipes.rings.fields import ID_BYTES, Generation, Instance, ShortId, lineage

PROVISIONAL = "?"
"""In a report, the ID of found data that its worker has not yet promised to keep."""


class CopyState(Struct, frozen=True, array_like=True, omit_defaults=True, gc=False):
    """The state of a worker's copy of one vnode.  Files and requests call these "marks".

    The worker stores a state durably before it acts on it, so that after a crash, or after the loss
    of the cluster, the disks alone show who has the newest data.  These are the kinds:

    - "none": the worker has never had the vnode, or has never served it.
    - "arriving": an incomplete copy, which can always be dropped.
    - "received": a complete copy, whose handoff the sender may or may not have committed.
    - "held": the copy that the worker serves.
    - "sent": a copy that it has transferred, and whose handoff it may or may not have committed.
    - "dropping": a copy that it has given up, and is deleting.
    - "dropped": a deleted copy.  Its generation stays as evidence for a recovery.

    A handoff takes the receiver through "arriving", "received" and "held", and the sender from
    "held" through "sent" and "dropping" to "dropped".  If it fails, the sender returns to "held",
    and the receiver drops its copy.  ``client/named_rings/rules.py`` decides each step.
    """

    kind: Literal["none", "arriving", "received", "held", "sent", "dropping", "dropped"] = "none"
    generation: Generation = 0
    counterpart: Instance = ""
    """The instance at the other end of the transfer."""
    transfer: ShortId = ""
    """The ID of the transfer that has sent or brought the copy."""
    is_kept_by_sender: bool = False
    """Whether a received copy has arrived in an upgraded ring, whose senders keep their own."""
    found: ShortId = ""
    """The ID of data that the storage has, although ``kind`` says that it has none.

    It is a copy of unknown age, such as a restored backup, or only another program's leftovers.
    """
    is_unserved: bool = False
    """Whether the worker holds a new vnode that it has yet to open."""

    @property
    def is_blank(self) -> bool:
        """Whether uring has left nothing in the storage, so that any data there counts as found."""
        return self.kind in ("none", "dropped")

    @property
    def has_data(self) -> bool:
        """Whether the worker has something that a forced recovery could choose."""
        return self.is_copy or bool(self.found)

    @property
    def is_copy(self) -> bool:
        """Whether the worker has the vnode's complete data, as of ``generation``."""
        return self.kind in ("received", "held", "sent")

    @property
    def was_served(self) -> bool:
        return self.kind in ("held", "sent")

    @property
    def may_be_last(self) -> bool:
        """Whether the copy may have writes that are nowhere else."""
        return self.has_data and not self.is_kept_by_sender

    def is_covered_by(self, generation: int) -> bool:
        """Return whether ``generation`` is the copy's own, or a later one of the same lineage."""
        return lineage(self.generation) == lineage(generation) and self.generation <= generation

    @property
    def copy_id(self) -> str:
        """A name that differs whenever this state does.  A sent copy has that of its transfer."""
        if self.found:
            return self.found
        if self.kind == "sent" and self.transfer:
            return self.transfer
        text = f"{self.kind}/{self.generation}/{self.counterpart}/{self.transfer}"
        return hashlib.blake2b(text.encode(), digest_size=ID_BYTES).hexdigest()


type CopyStatus = Literal["pending", "spare", "kept", "discarded", "unconfirmed"]


class Copy(Struct, frozen=True, array_like=True, gc=False):
    """A copy that a worker has served or found, and that is not the owner's current one.

    A "pending" copy was sent, a "discarded" one was given up by an operator, and an "unconfirmed"
    one was spare before its worker joined again.  Each becomes "spare", and may be deleted, when
    the owner confirms that it holds the data.  A "kept" copy may have writes that the owner lacks.
    """

    slot: int
    status: CopyStatus
    id: str
    has_lost: bool = False
    """Whether a forced recovery has chosen another copy instead."""

    @property
    def awaits_confirmation(self) -> bool:
        return self.status in ("pending", "discarded", "unconfirmed")


class ReportedCopy(TypedDict):
    """A copy of a doubtful vnode.  If its worker has not reported, only the status is known."""

    worker: str
    kind: str | None
    generation: int | None
    """A number that rises with each of the vnode's moves and recoveries."""
    is_from_original_ring: bool | None
    """Whether the copy comes from another ring of this name, and this one has a copy of its own."""
    status: CopyStatus | None


class DoubtfulVnode(TypedDict):
    """What a forced recovery would do with a vnode."""

    vnode: int
    copies: list[ReportedCopy]
    outcome: Literal["copy", "empty", "backup", "unknown", "contested"]
    """It is "unknown" until enough workers have reported, and "contested" if an operator must
    choose between two rings of this name."""
    choice: str | None
