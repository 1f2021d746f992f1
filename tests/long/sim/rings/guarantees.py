"""Checks that each vnode has one owner, and that no acknowledged write is lost in silence."""

from __future__ import annotations

from collections import defaultdict
from contextlib import contextmanager
from itertools import count

from attrs import Factory, define

from tests.long.sim.actors import violated
from tests.long.sim.rings.machine import TTL
from tests.long.sim.rings.ownership import Tenure


@define(eq=False)
class Tokens:
    """The newest tokens of each vnode.  They rise until an empty cluster takes over."""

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
        self._acknowledged = defaultdict(set)
        self._orphans = set()
        """The vnodes whose latest data was on a disk that is lost."""
        self._has_lost_a_disk = False
        self._server = {}
        """The process that has entered each vnode last."""
        self._turns = defaultdict(int)
        self._tokens = Tokens()
        self._recorded_from = 0.0
        """Until this time, a vnode may be served under a lease that the cluster does not know."""
        self._replaced = defaultdict(set)
        """The processes that another has followed in each vnode during that time."""

    def _require(self, holds, what):
        if not holds:
            violated(self.world, what)

    # -- blocks ----------------------------------------------------------------------------------

    @contextmanager
    def block(self, process, vnode):
        tenure = self.world.ownership.tenure(vnode)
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
        if self._is_recorded():
            self._check_owner(block)
            self._check_data(block)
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
            block.turn == self._turns[vnode],
            f"one owner: a block of {name} succeeds, though another process served vnode {vnode}",
        )
        if not self._is_recorded():
            return
        tenure = self.world.ownership.tenure(vnode)
        self._require(
            None in (tenure, block.tenure) or tenure == block.tenure,
            f"one owner: a block of {name} succeeds, though vnode {vnode} passed to {tenure}",
        )
        self._check_token(block)
        self._acknowledged[vnode].add(block.write)
        self._orphans.discard(vnode)
        self._check_data(block)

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

    def _check_data(self, block):
        data = block.process.disk.data[block.vnode]
        where = f"in vnode {block.vnode} on {block.process.name}"
        missing = self._acknowledged[block.vnode].difference(data)
        self._require(not missing, f"lost data: the writes {sorted(missing)} are missing {where}")
        self._require(len(set(data)) == len(data), f"lost data: a write is there twice {where}")

    # -- tokens ----------------------------------------------------------------------------------

    def _check_rise(self, tokens, vnode, tenure):
        before = tokens.get(vnode)
        self._require(
            before is None or tenure.token > before.token or tenure == before,
            f"tokens: vnode {vnode} passes from {before} to {tenure}",
        )
        tokens[vnode] = tenure

    def owner_recorded(self, vnode, tenure):
        self._check_rise(self._tokens.recorded, vnode, tenure)

    def _check_token(self, block):
        if block.tenure is None:  # it runs under the lease of a previous cluster
            return
        seen = block.owner and Tenure(block.owner.name, block.owner.token)
        self._require(
            seen == block.tenure,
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

    def _is_complete(self, disk, vnode):
        return self._acknowledged[vnode].issubset(disk.data[vnode])

    def check_copies(self, vnode, why):
        disks = [machine.disk for machine in self.world.machines]
        self._require(
            vnode in self._orphans or any(self._is_complete(disk, vnode) for disk in disks),
            f"lost data: no disk has all of vnode {vnode}: {why}",
        )

    def check_all_copies(self, why):
        for vnode in range(self.world.ring_size):
            self.check_copies(vnode, why)

    # -- the documented ways to lose data --------------------------------------------------------

    def _give_up(self, vnode):
        self.world.note(None, f"the data of vnode {vnode} is given up")
        self._acknowledged[vnode].clear()

    def disk_lost(self, disk):
        self._has_lost_a_disk = True
        vnodes = range(self.world.ring_size)
        self._orphans.update(vnode for vnode in vnodes if self._is_complete(disk, vnode))

    def abandoned(self, vnodes):
        for vnode in self._orphans.intersection(vnodes):
            self._give_up(vnode)

    def owner_died(self, vnodes):
        for vnode in () if self.world.hold else vnodes:
            self._give_up(vnode)

    def cluster_replaced(self, keeps_tokens):
        if not keeps_tokens:
            self._tokens = Tokens()
        self.world.ownership.forget()
        if not self.world.hold:
            # Such a ring is not suspended, and gives up what is written under the old leases.
            self._recorded_from = self.world.now + TTL
            self._replaced.clear()
            self._acknowledged.clear()

    def allow_force(self, vnodes):
        """Return whether a recovery may need force for ``vnodes``, and give up their lost data."""
        if not self._has_lost_a_disk and any(self._acknowledged[vnode] for vnode in vnodes):
            return False
        self.abandoned(vnodes)
        return True
