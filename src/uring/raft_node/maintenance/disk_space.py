"""Enforces the disk reserve and the quota, by refusing commands that may grow the state.

After a write has failed on a full disk, LevelDB may lose later writes, so the first failed write
makes the process exit (docs/internals/disk.md).  To avoid that, the node keeps some disk space
free, called the reserve.  When less than the reserve is free, the node still writes its log, and
still accepts commands that free space.  Above the quota, it also accepts the writes that
``headroom.py`` admits.

Every node checks its own disk and publishes the result in its health report, because a follower
must not accept data that the leader's disk cannot store.
"""

from attrs import define, field

from uring.core.keyspace.commands import ASSIGNMENT, IMPORT, Command, Grant, Once, Op, Put, Txn
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT, SYSTEM
from uring.core.keyspace.state import Readable
from uring.core.recipes.partitions import kind_of
from uring.errors import DiskFull
from uring.raft_node.context import Context
from uring.raft_node.maintenance import headroom
from uring.raft_node.maintenance.reclamation import Reclamation
from uring.raft_node.store.records import DATA

CHECK_SECONDS = 1.0
CLEAR_FACTOR = 1.1
"""The safety margin that a node needs before it accepts new data again after running out of space.

The reserve and the data size are multiplied by this factor before they are checked, so that the
node does not flap between accepting and refusing data.
"""


OWNERSHIP_BYTES_MAX = 1024


def grows(command: Command | Op, state: Readable) -> bool:
    """Return whether ``command`` may grow the state, and so must be refused when space is low.

    Some small writes are exempt.  Access tokens and hash rings may be written, because even
    removing a token or a ring node writes a new list.  Partition owners may be written, because
    workers would stall otherwise.
    """
    if isinstance(command, Once):
        command = command.command
    if isinstance(command, Txn) and command.label in (ASSIGNMENT, IMPORT):
        return command.label == IMPORT
    if isinstance(command, Txn):
        return any(grows(op, state) for op in (*command.then, *command.otherwise))
    if isinstance(command, Put):
        return command.key[:1] == CLIENT and not _updates_ownership(command, state)
    return isinstance(command, Grant)


def _updates_ownership(put: Put, state: Readable) -> bool:
    """Return whether ``put`` is a small update of an existing partition owner key.

    Workers make such updates to release a partition.
    """
    is_small = len(put.value or b"") <= OWNERSHIP_BYTES_MAX
    return bool(is_small and kind_of(put.key[1:]) == "owner" and state.get(put.key))


@define(eq=False)
class DiskSpace:
    context: Context
    _reclamation: Reclamation
    low: dict[int, float] = field(factory=dict, init=False)
    """The nodes that are low on disk space or over their quota, with their ``headroom_used``."""
    data_bytes: int = field(default=0, init=False)
    """The size of the keys and values, as it is compared with the quota."""
    _next: float = field(default=0.0, init=False)

    def tick(self, now: float) -> None:
        if now < self._next:
            return
        self._next = now + CHECK_SECONDS
        faults = self.context.faults
        before = faults.get("space", "")
        factor = CLEAR_FACTOR if before else 1
        database = self.context.directory.state.database
        sizes = (database.size(DATA + each, DATA + after(each)) for each in (CLIENT, SYSTEM))
        self.data_bytes = sum(sizes)
        below_reserve = self._check_reserve(factor)
        problem = below_reserve or self._check_quota(factor)
        if problem or before:
            used = headroom.ALL if below_reserve else self._headroom_used()
            self.reported(self.context.id, bool(problem), used)
        if problem == before:
            return
        if problem:
            self.context.log.error("{problem}", problem=problem)
            faults["space"] = problem
        else:
            self.context.log.warn("enough space is available again: new data is accepted")
            del faults["space"]

    def _headroom_used(self) -> float:
        quota = self.context.settings.quota
        size = headroom.headroom_bytes(quota, self.context.directory.log.journal.file.size)
        return min(max(0, self.data_bytes - quota) / size, headroom.USED_UP)

    def _check_reserve(self, factor: float) -> str:
        """If the disk is nearly full, reclaim space and return a message.  Otherwise return ""."""
        if not self.context.is_below_reserve(factor):
            return ""
        self._reclamation.for_reserve()
        return "the disk has less than its reserve left: new data is rejected"

    def _check_quota(self, factor: float) -> str:
        """Reclaim space if necessary.  Return a message if the quota is exceeded, or else ""."""
        quota = self.context.settings.quota
        if not quota:
            return ""
        is_exceeded = self.data_bytes * factor > quota
        self._reclamation.for_quota(self.data_bytes, is_exceeded)
        if not is_exceeded:
            return ""
        return f"the keys exceed --quota-mb ({quota >> 20}): new data is rejected"

    def reported(self, node_id: int, is_low: bool, headroom_used: float = headroom.ALL) -> None:
        """Record a node's state.  Below its reserve, a node has no headroom left."""
        if is_low:
            self.low[node_id] = headroom_used
        else:
            self.low.pop(node_id, None)

    def refusal(self, command: Command, leader: int) -> DiskFull | None:
        """Return an error if this node or ``leader`` lacks the space for ``command``, or None."""
        own = self.context.id
        low = [each for each in (own, leader) if each in self.low]
        state = self.context.directory.state
        if not low or not grows(command, state):
            return None
        if max(self.low[each] for each in low) < headroom.admitted_until(command, state):
            return None
        whose = "this node" if own in low else f"the leader, node {leader}"
        return DiskFull(
            f"the disk of {whose} is nearly full, or its --quota-mb is used up, so nothing was "
            "written; run uring doctor, and add space or delete keys: reads and deletes still work"
        )
