"""Checks what orders do, and tells the other checks which writes an operator has given up."""

from collections import defaultdict

from msgspec.structs import replace

from tests.long.sim.rings.guarantees import Guarantees
from tests.long.sim.rings.orders.backup import select


class OrderGuarantees(Guarantees):
    def __init__(self, world):
        super().__init__(world)
        self.discarded = set()
        self.may_start_empty = set()
        self.lost_site = set()
        """The instances of the ring that was lost as a whole."""
        self.named_lost = set()
        """The instances that were in a machine when the operator named it as lost."""
        self._promised = defaultdict(set)
        """The writes from the backup.  Unlike others, a forced recovery must not give them up."""
        self._last_write = {}
        self._swapped_after = {}
        """For each pinned manifest, its vnode's last write before the first swap."""
        self._earlier_tenures = {}
        self._kept_by_order = set()
        self._revived = set()
        self._taken_over = set()
        self._cancelled = set()
        """The manifests of cancelled orders.  An owner may obey what the cluster then forgets."""

    def _check(self, holds, what):
        self._require(holds, f"orders: {what}")

    # -- blocks ----------------------------------------------------------------------------------

    def _is_same_tenure(self, vnode, one, other):
        """A rollback changes the token, but its owner serves on until it has closed the vnode."""
        earlier = self._earlier_tenures
        return earlier.get((vnode, one), one) == earlier.get((vnode, other), other)

    def _check_owner(self, block):
        super()._check_owner(block)
        number = block.vnode
        where = f"{block.process.name} serves vnode {number}"
        if block.tenure is not None:
            is_ordered = self.world.ownership.vnodes[number].is_only_in_backup
            self._check(not is_ordered, f"{where} before its load is committed")
        if not self.freshness.has_forgotten(number):
            missing = self._promised[number].difference(block.process.disk.data[number])
            self._check(not missing, f"{where} without the backup's writes {sorted(missing)}")

    def _check_rise(self, tokens, vnode, tenure):
        if tokens is self._tokens.served:
            tenure = self._earlier_tenures.get((vnode, tenure), tenure)
        super()._check_rise(tokens, vnode, tenure)

    def acknowledged(self, block):
        super().acknowledged(block)
        self._last_write[block.vnode] = block.write

    # -- the ring's record -----------------------------------------------------------------------

    def vnode_changed(self, number, before, vnode):
        members = self.world.ownership.record.members
        is_back = any(each.instance in self.lost_site for each in members)
        self._check(not is_back, "a directory of the lost ring is admitted")
        if self.world.ownership.record.superseded and number not in self._taken_over:
            self._taken_over.add(number)
            self._check(vnode.order, f"the recovery of everything leaves vnode {number} out")
        if vnode.order is not None and vnode.order.is_cancelled:
            self._cancelled.add(vnode.order.manifest)
        if vnode == before or vnode.phase == "suspended":
            return
        if vnode.order is not None and before.order is None and not self.admissions.times_gone_back:
            self._check_closed_for_old_workers(number, vnode)
        if vnode.is_only_in_backup:
            self._load_ordered(number, before, vnode)
        elif before.phase == "suspended":
            if self.world.operations["prefer"] or number in self.may_start_empty:
                self._give_up_backup(number)
            else:
                is_empty = vnode.phase == "new" or vnode.chosen
                self._check(not is_empty, f"a recovery starts vnode {number} empty")
        elif vnode.order is not None and before.order is None:
            self._keep_tenure(number, before)
            self.freshness.decided(number)
        elif vnode.order is None and before.order is not None:
            self._order_ended(number, before, vnode)

    def is_kept_by_order(self, before, vnode, copy):
        """A load also keeps a listed copy whose worker has yet to report that it is dropped."""
        if vnode.is_only_in_backup:
            self._kept_by_order.update(each.id for each in before.copies)
        return copy.id in self._kept_by_order

    def _check_closed_for_old_workers(self, number, vnode):
        """A worker of 0.13.0 does not see the order."""
        seen = replace(vnode, order=None)
        is_usable = any(
            seen.is_usable(seen.owner, it.copy_states[number]) for it in self.world.disks
        )
        self._check(not is_usable, f"an earlier copy of vnode {number} could be served")

    def _keep_tenure(self, number, before):
        tenure = self.world.ownership.tenure(number)
        previous = tenure._replace(token=before.token)
        earlier = self._earlier_tenures
        earlier[number, tenure] = earlier.get((number, previous), previous)

    def _load_ordered(self, number, before, vnode):
        self._check(vnode.order.complete_at is not None, f"the load of vnode {number} has no time")
        if vnode.token == before.token:
            return
        self.freshness.decided(number)
        if before.is_only_in_backup and number in self._revived:
            # Only the first loader's copy states show that the order was carried out.
            self.freshness.forget_decision(number)
        if not (before.is_only_in_backup or self.freshness.is_forked(number)):
            self._check_no_survivor(number, before)
        state = self.world.backup.state(number, vnode.order)
        self._promised[number] = set(state)
        self.freshness.start_from(number, state)

    def _check_no_survivor(self, number, before):
        order = before.order
        is_replace = order is not None and order.kind == "replace"
        if is_replace and order.manifest not in self._swapped_after:
            return
        last = self._last_write.get(number)
        is_unwritten = is_replace and self._swapped_after[order.manifest] == last
        for disk in self.world.usable_disks():
            copy_state = disk.copy_states[number]
            if is_unwritten and copy_state.is_covered_by(before.generation - 1):
                continue  # it died before it recorded its swap, so it has only the backup's files
            is_newest = last in disk.data[number]
            is_held = copy_state.kind == "held"
            if is_held and self._has_escaped_bar(disk):
                self.freshness.forget_decision(number)
            else:
                self._check(not (is_newest and is_held), f"{disk.volume.root} still holds {number}")
        self._last_write.pop(number, None)

    def _has_escaped_bar(self, disk):
        """A cluster that has gone back may know only an earlier directory of a lost worker."""
        is_unknown = self.world.ownership.last_join(disk.instance) is None
        return self.admissions.times_gone_back and is_unknown and disk.instance in self.named_lost

    def _order_ended(self, number, before, vnode):
        order = before.order
        self.world.operations[f"{order.kind} {'cancelled' if order.is_cancelled else 'ended'}"] += 1
        self._revived.discard(number)
        if vnode.phase == "new" or (order.kind == "replace" and order.is_cancelled):
            self._check(number in self.may_start_empty, f"vnode {number} starts empty")
            self._give_up_backup(number)
        if order.is_cancelled:
            self._keep_tenure(number, before)
        elif order.kind != "load" and order.manifest not in self._cancelled:
            self._check(order.manifest in self._swapped_after, f"vnode {number} skips its swap")

    def _give_up_backup(self, number):
        self._promised[number].clear()
        self.freshness.decided(number)
        self.freshness.give_up(number)

    def rolled_back(self, snapshot_time):
        super().rolled_back(snapshot_time)
        self._revived = set(self.world.ordered())

    # -- sources ---------------------------------------------------------------------------------

    def backup_is_hidden(self):
        """A new ring starts empty if it cannot look into its backup."""
        if self.lost_site and not self.world.ownership.record.superseded:
            self.freshness.ring_created_again()
            self._promised.clear()

    def swap_begins(self, process, number, order, swap):
        self.storage_called(process, "begin_swap", number)
        self.last_copies.set_aside(number, swap.outgoing)
        if order.kind == "load" or process.disk not in self.world.usable_disks():
            return
        last = self._last_write.get(number)
        is_first = self._swapped_after.setdefault(order.manifest, last) == last
        self._check(is_first, f"the {order.kind} of vnode {number} is repeated over write {last}")
        required = self.freshness.required(number)
        of_others = required.difference(select(required, order.files))
        self.freshness.start_from(number, of_others.union(swap.incoming))
        if order.kind == "replace":
            self._promised[number] = set(swap.incoming)
        else:
            self._promised[number] &= self.freshness.required(number)

    def deleting_replaced(self, name):
        self.world.operations["replaced files deleted"] += 1
        self._check(name in self.discarded, "replaced files are deleted without a discard")
