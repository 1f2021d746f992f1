"""Restores the cluster or replaces it with an empty one, while the workers keep running."""

from contextlib import suppress
from types import SimpleNamespace
from unittest.mock import patch

from tests.long.sim.jobs.replacement import KIND
from tests.long.sim.jobs.rewinds import SingleReplica
from tests.long.sim.migrations import Operator, UncheckedReplicas
from tests.long.sim.rings.machine import TTL
from uring.errors import NoLeader
from uring.server.recovery import new_cluster

STEPS = ("dump", "load", "drop", "commit", "commit", "commit", "commit")
AIMING_SECONDS = 2.5
PAUSE_SECONDS = 0.8


class Replacement(Operator):
    kind = KIND

    def __init__(self, world):
        super().__init__(world, world.random(self.kind))
        self._backup_times = []

    def prepare(self):
        self._back_up()

    def strike(self):
        world = self.world
        self._replace_during_a_handoff()
        if self.random.random() < 0.2:
            world.run_until(world.now + self.random.uniform(0.0, 2 * TTL))
            self._back_up()
            self._replace_during_a_handoff()

    def _back_up(self):
        """Retry if the node pauses, and so loses its leadership, during the backup."""
        self._backup_times.append(self.world.now)
        while True:
            with suppress(NoLeader):
                return super()._back_up()

    def _replace_during_a_handoff(self):
        world = self.world
        world.run_until(world.now + self.random.uniform(0.0, 1.0))
        process = self._wait_for(self.random.choice(STEPS))
        if process is not None and self.random.random() < 0.5:
            # It misses the end of its handoff, while the other worker continues.
            process.pause(PAUSE_SECONDS)
            world.run_until(world.now + PAUSE_SECONDS - 0.05)
        self._strike_a_worker(spared=process)
        self._replace(self.random.choice(("restored", "empty")))

    def _wait_for(self, wanted):
        """Return the next process that reaches a step of a handoff, or None if that takes long."""
        world = self.world
        reached = {}
        world.worker_faults.on_step = lambda process, step: reached.setdefault(step, process)
        deadline = world.now + AIMING_SECONDS
        while wanted not in reached and world.now < deadline:
            world.step()
        return reached.get(wanted)

    def _replace(self, way):
        world = self.world
        self._until(world.leader, "the cluster has no leader")
        self._count(f"{way} cluster")
        self._stop_cluster()
        world.replicas = UncheckedReplicas(world)
        backup = self.random.randrange(len(self.backups)) if way == "restored" else None
        world.guarantees.cluster_replaced(None if backup is None else self._backup_times[backup])
        with (
            patch.object(new_cluster, "time", SimpleNamespace(time=world.wall_time)),
            patch.object(new_cluster, "os", SimpleNamespace(urandom=self.random.randbytes)),
        ):
            if way == "restored":
                self._start_restored(self.backups[backup])
            else:
                self._start_empty()
        world.replicas = SingleReplica(world)
        world.operator.recover()

    def _count(self, way):
        self.world.note(None, f"{self.kind}: {way}")
        self.world.faults.counts[f"{self.kind}: {way}"] += 1

    def _stop_cluster(self):
        """Stop the node, and rarely wait until the workers' leases have expired."""
        world = self.world
        world.entrance = world.leader().host
        world.turn_off(world.entrance.id)
        world.run_until(world.now + self.random.choice((0.01, 0.01, 0.3, TTL)))

    def _start_empty(self):
        world = self.world
        world.cluster = self.random.randbytes(16)
        files = world.hosts[1].files.empty()
        world.bootstrap({1: files}, world.upgrade.newest)
        world.entrance = self._start_node(1, files)

    def _strike_a_worker(self, spared):
        """Often keep a worker down during the recovery, or keep the news from it."""
        running = [each for each in self.world.machines if each.is_running]
        if self.random.random() < 0.7:
            running = [each for each in running if each.process is not spared]
        if not running or self.random.random() < 0.4:
            return
        machine = self.random.choice(running)
        if self.random.random() < 0.8:
            machine.down_until = self.world.now + self.random.uniform(TTL, 4 * TTL)
            machine.process.crash(loses_power=self.random.random() < 0.5)
        else:
            machine.process.cut_off(self.random.uniform(TTL, 2 * TTL))
