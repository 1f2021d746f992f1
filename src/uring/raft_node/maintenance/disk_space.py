"""The disk reserve and the quota: commands that may grow the state are refused if space is short.

LevelDB may lose later writes after one has failed for lack of space, so the first failed write ends
the process (docs/internals/disk.md).  Below the reserve the log is still written, and commands
that free space are still accepted.  Every node checks its own disk; the others learn of it from the
health reports, because no node may accept what the leader's disk cannot store.
"""

from __future__ import annotations

from collections.abc import Callable

from attrs import define, field

from uring.core.keyspace.commands import ASSIGNMENT, IMPORT, Command, Grant, Once, Op, Put, Txn
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT, SYSTEM
from uring.core.keyspace.state import Readable
from uring.core.recipes.partitions import kind_of
from uring.errors import DiskFull
from uring.raft_node.context import Context
from uring.raft_node.store.records import DATA

CHECK_SECONDS = 1.0
CLEAR_FACTOR = 1.1
"""Writes resume when the free space and the size of the data are this factor within the limits."""


OWNERSHIP_BYTES_MAX = 1024


def grows(command: Command | Op, state: Readable) -> bool:
    """Tell whether ``command`` may make the state larger.

    Tokens and rings are small, and removing one of their elements stores the others again.  The
    owners of partitions are small, too, and work would stop if they could not change.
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
    """Tell whether ``put`` may be one by which a worker releases a partition."""
    is_small = len(put.value or b"") <= OWNERSHIP_BYTES_MAX
    return bool(is_small and kind_of(put.key[1:]) == "owner" and state.get(put.key))


@define(eq=False)
class DiskSpace:
    context: Context
    _release: Callable[[int], None]
    """Releases the space of deleted keys if the history has grown by the given number of bytes."""
    low: set[int] = field(factory=set, init=False)
    """The nodes whose disks are low."""
    _next: float = field(default=0.0, init=False)

    def tick(self, now: float) -> None:
        if now < self._next:
            return
        self._next = now + CHECK_SECONDS
        faults = self.context.faults
        before = faults.get("space", "")
        factor = CLEAR_FACTOR if before else 1
        problem = self._check_reserve(factor) or self._check_quota(factor)
        if problem == before:
            return
        if problem:
            self.context.log.error("{problem}", problem=problem)
            faults["space"] = problem
        else:
            self.context.log.warn("there is space for new data again")
            del faults["space"]
        self.reported(self.context.id, bool(problem))

    def _check_reserve(self, factor: float) -> str:
        """If the disk is nearly full, release space and return the problem."""
        reserve = self.context.settings.disk_reserve
        if not reserve or self.context.facts()["disk_free"] >= reserve * factor:
            return ""
        self._release(reserve // 10)
        return "the disk has less than its reserve left: new data is rejected"

    def _check_quota(self, factor: float) -> str:
        """If the keys exceed the quota, release space and return the problem."""
        quota = self.context.settings.quota
        database = self.context.directory.state.database
        sizes = (database.size(DATA + each, DATA + after(each)) for each in (CLIENT, SYSTEM))
        if not quota or sum(sizes) * factor <= quota:
            return ""
        self._release(quota // 50)
        return f"the keys exceed --quota-mb ({quota >> 20}): new data is rejected"

    def reported(self, node_id: int, is_low: bool) -> None:
        (self.low.add if is_low else self.low.discard)(node_id)

    def refusal(self, command: Command, leader: int) -> DiskFull | None:
        """Return why ``command`` is not accepted while ``leader`` leads, or None."""
        own = self.context.id
        if self.low.isdisjoint((own, leader)) or not grows(command, self.context.directory.state):
            return None
        whose = "this node" if own in self.low else f"the leader, node {leader}"
        return DiskFull(
            f"the disk of {whose} is nearly full, or its --quota-mb is used up, so nothing was "
            "written; add space, or delete keys: reads and deletes still work"
        )
