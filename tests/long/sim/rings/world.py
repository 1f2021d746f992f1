"""A run that examines the workers of a ring."""

import random
from collections import Counter
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace
from unittest.mock import patch

from attrs import evolve

from tests.long.sim.faults import RATES as NODE_RATES
from tests.long.sim.jobs.world import NODE_FAULTS, NOT_FOR_JOBS
from tests.long.sim.migrations import UncheckedProperties
from tests.long.sim.properties import Violation
from tests.long.sim.rings.faults import RingFaults
from tests.long.sim.rings.files import FileSystem
from tests.long.sim.rings.guarantees import Guarantees
from tests.long.sim.rings.machine import Machine
from tests.long.sim.rings.operator import RingOperator
from tests.long.sim.rings.ownership import Ownership
from tests.long.sim.rings.plots import OLD_FORMAT, choose_plot
from tests.long.sim.rings.routers import ENDING_TIMES, ROUTERS, choose_key_options
from tests.long.sim.rings.storage import Storage
from tests.long.sim.syncs import patch_file_system
from tests.long.sim.world import World
from uring.client import context
from uring.client.named_rings import handoff_sender, state_file
from uring.client.named_rings.membership import Joining
from uring.client.routers import endings

FAULT_SECONDS = 4.0
CALM_SECONDS = 90.0
BUSY_MOVE_SHARE = 0.4


class RingWorld(World):
    spares = 0
    journal_sizes = (1 << 20,)
    has_key_users = False
    ring_name = "counters"
    faults_class = RingFaults
    guarantees_class = Guarantees
    operator_class = RingOperator
    storage_class = Storage

    def __init__(self, seed, options):
        choices = random.Random(f"{seed}/rings")
        self.plot = self._choose_plot(random.Random(f"{seed}/plot"), options)
        nodes = choices.choice((1, 1, 1, 1, 1, 3))
        nodes = 1 if self.plot.replaces_cluster else options.nodes or nodes
        without = options.without | NOT_FOR_JOBS | ({"transfer"} if nodes == 1 else set())
        if self.plot.replaces_cluster:  # the nodes' faults assume that there is only one cluster
            without |= set(NODE_RATES)
        amount = options.amount * NODE_FAULTS
        super().__init__(
            seed,
            evolve(options, nodes=nodes, without=without, amount=amount, seconds=FAULT_SECONDS),
        )
        self.hold = self.plot.hold
        self.stores_format_1 = self.plot.has_old_format
        self.ring_size = choices.choice((2, 4, 4, 8))
        self.cuts_batches = seed % 8 == 7
        """Whether batches end early, as they do if their vnodes are unexpectedly large."""
        if self.cuts_batches:
            self.ring_size = 12
        self.key_options = choose_key_options(self.random("routers"), options)
        """The options of the workers if they are routers, and otherwise None."""
        self.routers = {}
        """The newest router on each machine."""
        self.operations = Counter()
        self.remains = []
        self.listeners = {}
        self.is_calm = False
        self.is_over = False
        self.must_stay_tidy = False
        self.disks = []
        """All disks, including the backups and the lost ones."""
        self.strain = None
        self.operator = None
        self.files = FileSystem()
        self.ownership = Ownership(self)
        self.guarantees = self.guarantees_class(self)
        self.worker_faults = self.faults_class(self, options.amount)
        self.machines = [Machine(self, name) for name in "abcd"[: choices.choice((2, 3, 3, 4))]]
        # The runs of the nodes' layer check consensus.
        self.properties = UncheckedProperties(self)
        self.replicas.compare = lambda life: None

    def _choose_plot(self, random, options):
        return choose_plot(random, options)

    def applied(self, changes):
        self.ownership.apply(changes)

    def step(self):
        super().step()
        for router in self.routers.values():
            router.checks.look()

    def usable_disks(self):
        return [it.disk for it in self.machines if it.instance not in self.ownership.abandoned]

    def copy_disk(self, disk, host):
        self.guarantees.freshness.disk_copied()
        self.disks.append(disk.copy(f"/{host}"))
        return self.disks[-1]

    def twin_of(self, machine):
        """Return the other machine that runs a worker of the same name, if there is one."""
        twins = (it for it in self.machines if it is not machine and it.name == machine.name)
        return next(twins, None)

    def run(self):
        return evolve(super().run(), operations=self.operations)

    @contextmanager
    def _environment(self):
        def sends_ids(joining, state, original=Joining._sends_ids):
            """A ring stays in format 1 until a worker joins with IDs."""
            return not self.stores_format_1 and original(joining, state)

        with ExitStack() as stack:
            stack.callback(random.setstate, random.getstate())
            random.seed(self.seed)
            stack.enter_context(patch("random.seed"))  # autobahn calls it for each node
            stack.enter_context(patch("time.time", self.wall_time))
            host = SimpleNamespace(gethostname=lambda: "machine", getpid=lambda: 1)
            stack.enter_context(patch.multiple(context, socket=host, os=host))
            stack.enter_context(patch_file_system(state_file, self.files, fcntl=self.files))
            stack.enter_context(patch.object(Joining, "_sends_ids", sends_ids))
            if self.key_options is not None:
                stack.enter_context(patch.multiple(endings, **ENDING_TIMES))
            if self.cuts_batches:
                stack.enter_context(patch.object(handoff_sender, "OVERRUN_MAX", 0.01))
            yield

    def _form(self):
        super()._form()
        self.network.begin()
        self.operator = self.operator_class(self)
        self.operator.create()
        self.wait_until_nothing(lambda: not self.operator.is_idle and "the ring is not created")

    def _live(self):
        self.must_stay_tidy = not self.plot.faults
        if self.key_options is not None:
            self.faults.counts[ROUTERS] += 1
        for machine in self.machines[:2]:
            machine.turn_on()
            self.wait_until_nothing(self.absent)
            if machine is self.machines[0]:  # the loss of an empty vnode would go unnoticed
                self._visit_every_vnode()
        self.options = evolve(self.options, seconds=self.now + FAULT_SECONDS)
        self.faults.begin()
        self.worker_faults.begin()
        if self.plot.has_old_format:
            self.schedule(self.random(OLD_FORMAT).uniform(0.0, FAULT_SECONDS), "", self._upgrade)
        if self.plot.strain is not None:
            self.strain = self.plot.strain(self)
            self.strain.begin()
        if self.plot.faults:
            self._strike_rare_faults()
        self.run_until(self.options.seconds)

    def _upgrade(self):
        if not self.ownership.lists_copies:
            self.faults.counts[OLD_FORMAT] += 1
        self.stores_format_1 = False
        self.operator.upgrade()

    def _strike_rare_faults(self):
        # Late copies are due by this time, and the rare faults may take longer than usual.
        self.options = evolve(self.options, seconds=float("inf"))
        pauses = self.random("rare faults")
        faults = [kind(self) for kind in self.plot.faults]
        for step in [each.prepare for each in faults] + [each.strike for each in faults]:
            self.run_until(self.now + pauses.uniform(0.0, 1.0))
            step()
        self.options = evolve(self.options, seconds=self.now + 1.0)

    def _finish(self):
        self.faults.end()
        self.worker_faults.end()
        self.is_calm = True
        for machine in self.machines:
            # A recovery may need the directory of a worker that has left.
            if machine.has_started and self.plot.faults and not machine.refusal:
                machine.turn_on()
        if self.strain is not None:
            self.wait_until_nothing(self.absent)
            self.strain.finish()
        self.wait_until_nothing(self.unfinished)
        if self.key_options is not None and self.random("busy move").random() < BUSY_MOVE_SHARE:
            self._move_busy_vnodes()
        self._visit_every_vnode()
        self.is_over = True
        self.wait_until_nothing(self.unfinished)
        if self.key_options is not None:
            self._stop_a_router()
        self.run_until(self.now + 0.01)  # a violation is raised in a step of its own

    def _busiest(self):
        return max(self.machines, key=lambda each: len(each.vnodes))

    def _move_busy_vnodes(self):
        """While the faults last, few uses live long enough to meet a move."""
        self.routers[self._busiest()].occupy()
        self.worker_faults.cause_handoffs()
        self.run_until(self.now + 0.1)
        self.wait_until_nothing(self.unfinished)

    def _stop_a_router(self):
        """Only a stop without faults shows whether the lease is revoked."""
        machine = self._busiest()
        self.routers[machine].occupy()
        machine.is_on = False
        machine.ask_to("stop")
        self.wait_until_nothing(lambda: machine.is_running and f"{machine.host} does not stop")

    def wait_until_nothing(self, unfinished, step=0.1):
        deadline = self.now + CALM_SECONDS
        while left := unfinished():
            if self.now > deadline:
                raise Violation(f"liveness: after {CALM_SECONDS:.0f} s, {left}")
            self.run_until(self.now + step)

    def absent(self):
        """Say which workers should run, but have not joined."""
        absent = [it for it in self.machines if it.refusal or (it.is_on and it.worker is None)]
        return "; ".join(f"{each.host} has not joined ({each.last_error})" for each in absent)

    def unserved(self):
        served = {vnode for each in self.machines for vnode in each.vnodes}
        return [vnode for vnode in range(self.ring_size) if vnode not in served]

    def unfinished(self):
        if absent := self.absent():
            return absent
        if unserved := self.unserved():
            return f"nobody serves the vnodes {unserved}"
        if pending := [it for it in self.ownership.pending() if not self._is_in_the_way(it)]:
            return f"the handoffs of {pending} are pending"
        if not self.ownership.pending() and (lagging := self.ownership.lagging()):
            return f"the ring does not know that the workers {lagging} have caught up"
        if idle := [it.host for it in self.machines if self._has_lost_weight(it)]:
            return f"the workers {idle} have the weight 0, but are not leaving"
        if not self.operator.is_idle:
            return "the operator's calls do not succeed"
        if self.plot.has_old_format and not self.ownership.lists_copies:
            return "the ring is not upgraded"
        return self._leftovers()

    def _has_lost_weight(self, machine):
        if not machine.has_session or machine.worker._membership.is_leaving:
            return False
        return machine.name in self.ownership.weightless()

    def _is_in_the_way(self, number):
        """Return whether a vnode's target keeps a copy, which only an operator can remove."""
        vnode = self.ownership.vnodes[number]
        copy = vnode.copy_of(vnode.target)
        return copy is not None and copy.status == "kept"

    def _may_be_committed(self, machine, number):
        """Return whether the machine must keep a received copy, although its move was cancelled."""
        copy_state = machine.disk.copy_states[number]
        parties = machine.session and machine.session._received.get(number)
        if copy_state.kind != "received" or parties is None:
            return False
        return parties.may_commit(machine.session.state, number, copy_state.generation)

    def _may_keep_copies(self):
        return not (self.must_stay_tidy or self.operator.discards)

    def _leftovers(self):
        """Say which copies are left, apart from kept ones that the operator does not discard."""
        may_keep = self._may_keep_copies()
        listed = self.ownership.copies()
        if any(status != "kept" or not may_keep for status in listed.values()):
            return f"the ring lists the copies {listed}"
        for machine in self.machines:
            disk = machine.disk
            found = {
                it for it in range(self.ring_size) if disk.data[it] or disk.copy_states[it].is_copy
            }
            found -= {it for it, files in disk.restored.items() if not files.is_protected}
            found -= {it for it in found if self._may_be_committed(machine, it)}
            unlisted = [it for it in found - machine.vnodes if (machine.name, it) not in listed]
            if unlisted:
                return f"{machine.host} keeps the data of the vnodes {sorted(unlisted)}"
        return None

    def _visit_every_vnode(self):
        """Let a block check and extend the data of each vnode."""
        left = set(range(self.ring_size))

        async def visit(machine, vnode):
            if await machine.request(machine.process, vnode):
                left.discard(vnode)

        def unvisited():
            for machine in self.machines:
                for vnode in sorted(left & machine.vnodes):
                    machine.process.spawn(visit(machine, vnode))
            return left and f"the requests for the vnodes {sorted(left)} fail"

        self.wait_until_nothing(unvisited)
