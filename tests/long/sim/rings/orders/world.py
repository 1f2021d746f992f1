"""A run in which a ring's workers have a backup, and are ordered to load from it."""

import math

from attrs import evolve

from tests.long.sim.rings.faults import RingFaults
from tests.long.sim.rings.files import Killed
from tests.long.sim.rings.orders import incidents
from tests.long.sim.rings.orders.backup import Backup, Source
from tests.long.sim.rings.orders.guarantees import OrderGuarantees
from tests.long.sim.rings.orders.operator import OrderOperator
from tests.long.sim.rings.plots import Plot
from tests.long.sim.rings.storage import Storage
from tests.long.sim.rings.world import RingWorld

OF_SOURCES = {
    "slow backup": 0.3,
    "hanging backup": 0.05,
    "failing backup": 0.25,
    "failing swap": 0.05,
    "power cut in swap": 0.04,
    "fault at swap": 0.03,
    "fault at loaded": 0.2,
}
KINDS = (*OF_SOURCES, *incidents.KINDS)
DAMAGE_SHARE = 0.25


class OrderFaults(RingFaults):
    rates = RingFaults.rates | OF_SOURCES
    of_operations = (*RingFaults.of_operations, *OF_SOURCES)


class OrderPlot(Plot):
    @property
    def replaces_cluster(self):
        return any(each in incidents.OF_CLUSTER for each in self.faults)


class StorageWithBackup(Storage):
    source = None

    def _bind_to_ring_worker(self, binding):
        source = Source(self.process)
        binding.link.unfinished_swaps = source.finish_swaps()
        if self.process.machine.name not in self.process.world.without_source:
            self.source = source
            binding.link.source = source
        elif binding.link.unfinished_swaps:
            raise Killed  # without a backup, only another start tries again


class OrderWorld(RingWorld):
    faults_class = OrderFaults
    guarantees_class = OrderGuarantees
    operator_class = OrderOperator
    storage_class = StorageWithBackup

    def __init__(self, seed, options):
        super().__init__(seed, options)
        self.backup = Backup(self)
        self.without_source = {name for name in "bcd" if self.backup.random.random() < 0.2}

    def _choose_plot(self, random, options):
        drawn = random.choice(incidents.INCIDENTS), random.choice(incidents.SEQUELS)
        faults = tuple(
            each
            for each in filter(None, drawn)
            if each.kind not in options.without
            and (options.nodes <= 1 or each not in incidents.OF_CLUSTER)
        )
        return OrderPlot(hold=True, has_old_format=False, faults=faults, strain=None)

    def usable_disks(self):
        return [it for it in super().usable_disks() if it.instance not in self.guarantees.lost_site]

    def ordered(self):
        vnodes = enumerate(self.ownership.vnodes)
        return [number for number, it in vnodes if it.order and it.phase == "begun"]

    def wait_for_order(self, seconds):
        deadline = self.now + seconds
        while not self.ordered() and self.now < deadline:
            self.step()

    def unfinished(self):
        if left := super().unfinished():
            return left
        if self.operator.discards and any(each.disk.replaced for each in self.machines):
            return "discarded files remain"
        for machine in filter(lambda each: each.has_session, self.machines):
            for name, number in self.ownership.copies():
                if name == machine.name and not machine.disk.copy_states[number].has_data:
                    return f"the ring lists a copy of vnode {number} that {name} has dropped"
        return self.ordered() and f"the orders of {self.ordered()} are open"

    def _visit_every_vnode(self):
        super()._visit_every_vnode()
        if not self.backup.history:
            self.backup.run_rounds()

    def _strike_rare_faults(self):
        random = self.random("rare faults")
        self.options = evolve(self.options, seconds=math.inf)
        self.must_stay_tidy = True
        if random.random() < DAMAGE_SHARE:
            self.backup.damaged.add(random.randrange(self.ring_size))
        self.run_until(self.now + random.uniform(0.0, 1.5))
        for kind in self.plot.faults:
            kind(self).strike()
        self.options = evolve(self.options, seconds=self.now + 1.5)

    def _may_keep_copies(self):
        return not self.operator.discards
