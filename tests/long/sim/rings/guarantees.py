"""Checks that each vnode has one owner, and passes what happens on to the checks of the data."""

from collections import defaultdict
from contextlib import contextmanager
from itertools import count

from attrs import Factory, define

from tests.long.sim.actors import violated
from tests.long.sim.rings.admissions import Admissions
from tests.long.sim.rings.freshness import Freshness
from tests.long.sim.rings.last_copies import LastCopies
from tests.long.sim.rings.machine import TTL
from tests.long.sim.rings.ownership import Tenure
from tests.long.sim.rings.unmarked_data import UnmarkedData


@define(eq=False)
class Tokens:
    """The newest tokens of each vnode.  They rise unless the cluster is emptied or rolled back."""

    recorded: dict = Factory(dict)
    served: dict = Factory(dict)
    served_by: dict = Factory(dict)
    """The same as ``served``, for each pair of a process and a vnode."""


@define(eq=False)
class Block:
    """One execution of the body of ``serving``."""

    process: object
    vnode: int
    write: int
    turn: int
    """How often the vnode had passed to another process when the block began."""
    tenure: object
    """The cluster's record of the ownership when the block began, if it had one."""
    tokens: Tokens
    owner: object = None
    """The result of ``ring.owner`` within the block."""


class Guarantees:
    def __init__(self, world):
        self.world = world
        self._writes = count(1)
        self.freshness = Freshness(world)
        self.last_copies = LastCopies(world)
        self.admissions = Admissions(world)
        self.unmarked_data = UnmarkedData(world)
        self._server = {}
        """The process that has entered each vnode last."""
        self._turns = defaultdict(int)
        self._tokens = Tokens()
        self._recorded_from = 0.0
        """Until this time, a vnode may be served under a lease that the cluster does not know."""
        self._replaced = defaultdict(set)
        """The processes that another has followed in each vnode during that time."""
        self._stale_until = 0.0
        """Until this time, a worker may not have noticed that the cluster has gone back."""
        self._lost_handoffs = set()
        """The vnodes whose last change of owner a rollback has undone."""

    def _require(self, holds, what):
        if not holds:
            violated(self.world, what)

    # -- blocks ----------------------------------------------------------------------------------

    @contextmanager
    def block(self, process, vnode):
        tenure = self._tenure(vnode)
        if self._server.get(vnode) is not process:
            if not self._is_recorded():
                self._check_no_return(process, vnode)
            self._server[vnode] = process
            self._turns[vnode] += 1
        block = Block(process, vnode, next(self._writes), self._turns[vnode], tenure, self._tokens)
        process.note(f"enters vnode {vnode} for write {block.write}")
        self._require(
            not process.storage.calls[vnode],
            f"one owner: {process.name} enters vnode {vnode} during a storage call",
        )
        self.unmarked_data.check_serving(process, vnode)
        if self._is_recorded():
            self._check_owner(block)
            self.freshness.check(process, vnode)
        process.blocks_entered[vnode] += 1
        process.open_blocks[vnode] += 1
        try:
            yield block
        finally:
            process.open_blocks[vnode] -= 1

    def acknowledged(self, block):
        """Check a block that has ended without an error."""
        vnode = block.vnode
        name = block.process.name
        block.process.note(f"acknowledges write {block.write}")
        self.world.operations["writes"] += 1
        self._require(
            block.turn == self._turns[vnode] or self._may_have_two_owners(block),
            f"one owner: a block of {name} succeeds, though another process served vnode {vnode}",
        )
        if not self._is_recorded():
            return
        tenure = self._tenure(vnode)
        self._require(
            None in (tenure, block.tenure) or self._is_same_tenure(vnode, tenure, block.tenure),
            f"one owner: a block of {name} succeeds, though vnode {vnode} passed to {tenure}",
        )
        self._check_token(block)
        self.last_copies.acknowledged(vnode, block.write)
        self.freshness.acknowledged(vnode, block.write)
        self.freshness.check(block.process, vnode)

    def _is_same_tenure(self, vnode, one, other):
        return one == other

    def _tenure(self, vnode):
        return None if self._may_be_stale(vnode) else self.world.ownership.tenure(vnode)

    def _may_be_stale(self, vnode):
        # A lease that has survived the rollback is renewed even while late messages hold up the
        # worker's watch, so the TTL does not limit how long a vnode of a lost handoff stays open.
        is_lost = vnode in self._lost_handoffs or self.freshness.is_forked(vnode)
        grace = 2 * TTL if is_lost and self._stale_until else 0
        return self.world.now < self._stale_until + grace

    def _may_have_two_owners(self, block):
        return self._may_be_stale(block.vnode) and self.freshness.is_forked(block.vnode)

    def _is_recorded(self):
        return self.world.now >= self._recorded_from

    def _check_no_return(self, process, vnode):
        self._require(
            process not in self._replaced[vnode],
            f"one owner: {process.name} takes turns with another process in vnode {vnode}",
        )
        self._replaced[vnode].add(self._server.get(vnode))

    def _check_owner(self, block):
        tenure = block.tenure
        if tenure is None:
            return
        self._require(
            tenure.name == block.process.machine.name,
            f"one owner: {block.process.name} enters vnode {block.vnode} of {tenure}",
        )

    # -- tokens ----------------------------------------------------------------------------------

    def _check_rise(self, tokens, vnode, tenure):
        before = tokens.get(vnode)
        self._require(
            before is None or tenure.token > before.token or tenure == before,
            f"tokens: vnode {vnode} passes from {before} to {tenure}",
        )
        tokens[vnode] = tenure

    def vnode_changed(self, number, before, vnode):
        """Called for each vnode whenever the ring's record is written."""

    def is_kept_by_order(self, before, vnode, copy):
        return False

    def owner_recorded(self, vnode, tenure):
        self._check_rise(self._tokens.recorded, vnode, tenure)

    def _check_token(self, block):
        if (
            block.tenure is None or block.tokens is not self._tokens
        ):  # it runs under the lease of a previous cluster
            return
        seen = block.owner and Tenure(block.owner.name, block.owner.token)
        self._require(
            self._is_same_tenure(block.vnode, seen, block.tenure),
            f"tokens: a block of {block.tenure} sees the owner {seen} of vnode {block.vnode}",
        )
        self._check_rise(block.tokens.served, block.vnode, block.tenure)
        block.tokens.served_by[block.process, block.vnode] = block.tenure.token

    def redirected(self, process, vnode, owner):
        self._require(
            owner is not None and owner.token > self._tokens.served_by.get((process, vnode), 0),
            f"tokens: {process.name} redirects to {owner}, which is older than its own turn",
        )

    # -- storage ---------------------------------------------------------------------------------

    def directory_changed(self, disk):
        self.last_copies.directory_changed(disk)
        self.unmarked_data.directory_changed(disk)

    def storage_called(self, process, method, vnode):
        self._require(
            not process.open_blocks[vnode],
            f"one owner: {process.name} calls {method}({vnode}) during a block",
        )

    def dump_continues(self, process, vnode, blocks_entered):
        self._require(
            process.blocks_entered[vnode] == blocks_entered,
            f"one owner: {process.name} continues dump({vnode}) after a block",
        )

    # -- the documented ways to lose data --------------------------------------------------------

    def _give_up(self, vnodes):
        for vnode in vnodes:
            self.freshness.give_up(vnode)
            self.last_copies.give_up(vnode)

    def owner_died(self, vnodes):
        if not self.world.hold:
            self._give_up(vnodes)

    def cluster_replaced(self, backup_time):
        """``backup_time`` is None if the new cluster is empty."""
        if backup_time is None:
            self._tokens = Tokens()
        self.world.ownership.forget()
        self.admissions.times_gone_back += 1
        self.freshness.cluster_replaced(backup_time or 0.0)
        if not self.world.hold:
            # Such a ring is not suspended, and gives up what is written under the old leases.
            self._recorded_from = self.world.now + TTL
            self._replaced.clear()
            self._give_up(range(self.world.ring_size))

    def rolled_back(self, snapshot_time):
        tenure = self.world.ownership.tenure
        recorded = self._tokens.recorded
        self._lost_handoffs = {vnode for vnode in recorded if recorded[vnode] != tenure(vnode)}
        self._tokens = Tokens()
        self.admissions.times_gone_back += 1
        self.freshness.rolled_back(snapshot_time)
        self.expect_stale_owners()

    def expect_stale_owners(self):
        self._stale_until = self.world.now + TTL
