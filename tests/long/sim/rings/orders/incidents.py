"""The incidents that lead to an order, and the faults that strike while it is open."""

import math
from functools import partial

from tests.long.sim.rings.machine import TTL
from tests.long.sim.rings.replacement import STEPS, Replacement
from tests.long.sim.rings.rollback import Rollback


class LostWorker(Replacement):
    kind = "lost worker"

    def strike(self):
        world = self.world
        if not (candidates := self._candidates()):
            return
        machine = self.random.choice(candidates)
        way = self.random.choice(("disk", "disk", "down", "paused"))
        self._count(way)
        if way == "disk":
            machine.lose_disk()
        elif way == "down":
            machine.down_until = math.inf
            machine.process.crash(loses_power=True)
        else:
            machine.process.pause(self.random.uniform(TTL, 3 * TTL))
        world.operator.abandon(machine)
        world.operator.recover()
        world.wait_for_order(2 * TTL)

    def _candidates(self):
        if self.random.random() < 0.5:
            self.world.worker_faults.cause_handoffs()
            self._wait_for(self.random.choice((*STEPS, "copies", "copies")))
        return [each for each in self.world.machines if each.worker]


class LostLoader(LostWorker):
    kind = "lost loader"

    def _candidates(self):
        process = self._wait_for(self.random.choice(("swap", "loaded")))
        self.world.run_until(self.world.now + self.random.uniform(0.0, 0.02))
        return [] if process is None else [process.machine]


class TenantRollback(Replacement):
    kind = "tenant rollback"

    def strike(self):
        world = self.world
        if self.random.random() < 0.4:
            world.worker_faults.cause_handoffs()
            self._wait_for(self.random.choice(STEPS))
        for _ in range(self.random.randint(1, 3)):
            vnode = self.random.choice(world.ownership.pending() or range(world.ring_size))
            if self.random.random() < 0.5:
                self._open_block(vnode)
            world.operator.start(world.operator.roll_back(vnode))
            world.wait_for_order(0.5)
        world.operator.recover()

    def _open_block(self, vnode):
        for machine in self.world.machines:
            if vnode in machine.vnodes:
                work = partial(machine.process.sleep, self.random.uniform(0.1, 1.0))
                machine.process.spawn(machine.request(machine.process, vnode, work))


class LostSite(Replacement):
    kind = "lost site"

    def strike(self):
        world = self.world
        survivor = self.random.choice(world.machines[:2])
        old_disk = survivor.disk
        instances = {each.instance for each in world.machines} - {None}
        for machine in world.machines:
            machine.down_until = math.inf
            machine.lose_disk()
        self._replace("empty")
        world.guarantees.lost_site = instances
        self._before_command()
        world.operator.start(world.operator.load_everything())
        world.wait_until_nothing(self._unordered, step=0.005)
        self._start_workers()
        if self.random.random() < 0.5:
            self._count("old directory")
            survivor.install(old_disk)
            survivor.turn_on()

    def _before_command(self):
        if self.random.random() < 0.6:
            self._count("workers first")
            self._start_application()

    def _start_application(self):
        world = self.world
        world.without_source.clear()
        world.operator.create()
        self._start_workers()
        world.run_until(world.now + self.random.uniform(0.0, 1.5))

    def _unordered(self):
        record = self.world.ownership.record
        return not (record and record.superseded) and "the recovery is refused"

    def _start_workers(self):
        for machine in self.world.machines:
            machine.down_until = 0.0
            if machine.has_started:
                machine.turn_on()


class EmptySuccessor(LostSite):
    """The new ring cannot reach its backup and starts empty, so its files must be replaced."""

    kind = "empty successor"

    def _before_command(self):
        world = self.world
        world.backup.is_reachable = False
        self._start_application()
        self._wait_for("block")
        world.backup.is_reachable = True


class RestoreToOrder(Replacement):
    kind = "restore to an order"

    def strike(self):
        world = self.world
        self._back_up()
        world.run_until(world.now + self.random.choice((0.03, 1.0, 2.5)) * self.random.random())
        world.must_stay_tidy = False
        self._strike_a_worker(spared=None)
        if self.random.random() < 0.3:
            self._count("with a lost disk")
            self.random.choice(world.machines).lose_disk()
        self._replace("restored")


class RollbackToOrder(Rollback):
    kind = "rollback to an order"
    _is_aimed = True

    def strike(self):
        world = self.world
        self._take_snapshot()
        world.run_until(world.now + self.random.choice((0.03, 1.0, 2.5)) * self.random.random())
        world.must_stay_tidy = False
        super().strike()


INCIDENTS = (LostWorker, LostWorker, TenantRollback, TenantRollback, LostSite, EmptySuccessor)
SEQUELS = (None, LostLoader, TenantRollback, RestoreToOrder, RollbackToOrder)
OF_CLUSTER = (LostSite, EmptySuccessor, RestoreToOrder, RollbackToOrder)
KINDS = tuple(dict.fromkeys(each.kind for each in (*INCIDENTS, *SEQUELS) if each))
