"""Takes the cluster back in time under its own ID, as a snapshot of its machine does."""

import math
from contextlib import suppress
from copy import deepcopy
from mmap import MAP_PRIVATE, mmap

from tests.long.sim.jobs.rewinds import SingleReplica
from tests.long.sim.journal import JournalFiles
from tests.long.sim.rings.machine import TTL
from tests.long.sim.rings.replacement import PAUSE_SECONDS, STEPS, Replacement
from tests.support.commands import single
from uring.core.keyspace.commands import RaiseCounters
from uring.core.named_rings.store import NamedRing
from uring.errors import UringError

REVISIONS_AHEAD = 10_000


class Rollback(Replacement):
    kind = "rollback"
    _killed = None
    """The machine that stays down until the cluster has gone back."""

    def prepare(self):
        world = self.world
        # A later join would reveal the rollback, so the best snapshot is one during the handoffs.
        self._is_aimed = self.random.random() < 0.65
        process = None
        if self._is_aimed:
            world.worker_faults.set_quiet(True)
            self._wait_while(lambda: world.absent() or world.ownership.pending())
            process = self._cause_handoff(("dump", "commit", "commit"))
        self._take_snapshot()
        self._interrupt_handoff(process)

    def _take_snapshot(self):
        world = self.world
        self._until(lambda: world.leader() and not world.hosts[1].files.renames, "no leader")
        self._files = _copy(world.hosts[1].files)
        self._taken_at = world.now
        self._known = world.ownership.record, world.ownership.revision
        world.note(None, "the node's files are copied")

    def strike(self):
        world = self.world
        if not self._is_aimed:
            process = self._cause_handoff(STEPS)
            self._interrupt_handoff(process)
            self._strike_a_worker(spared=process)
        is_hidden = self.random.random() < 0.8
        self._count("with a higher revision" if is_hidden else "with a lower revision")
        self._until(world.leader, "the cluster has no leader")
        self._stop_cluster()
        world.replicas = SingleReplica(world)
        world.ownership.go_back(*self._known)
        world.guarantees.rolled_back(self._taken_at)
        host = self._start_node(1, self._files)
        if is_hidden:
            with suppress(UringError):  # the node's disk can be slow
                self._hide_the_gap(host.life)
        world.entrance = host
        world.guarantees.expect_stale_owners()
        world.worker_faults.set_quiet(False)
        if self._killed is not None:
            self._killed.down_until = 0.0
        world.operator.recover()

    def _cause_handoff(self, steps):
        self.world.worker_faults.cause_handoffs()
        self._wait_while(lambda: not self.world.ownership.pending())
        return self._wait_for(self.random.choice(steps))

    def _wait_while(self, condition):
        deadline = self.world.now + 3 * TTL
        while condition() and self.world.now < deadline:
            self.world.step()

    def _interrupt_handoff(self, process):
        """Stop one end of the handoff, while the other one continues."""
        world = self.world
        if process is None:
            return
        receivers = [
            each.process
            for each in world.machines
            if each.is_running
            and any(it.kind == "received" for it in each.disk.copy_states.values())
        ]
        other = self.random.choice((process, *receivers * 4))
        fate = self.random.choice(("other killed", "other killed", "other paused", "killed"))
        if fate == "other paused":
            other.pause(PAUSE_SECONDS + self.random.choice((0.0, TTL)))
        else:
            victim = process if fate == "killed" else other
            self._killed = victim.machine
            victim.machine.down_until = math.inf
            victim.crash(loses_power=False)
        world.run_until(world.now + self.random.uniform(0.1, PAUSE_SECONDS))

    def _hide_the_gap(self, life):
        """Change the ring at a higher revision than any worker knows, before they return."""
        engine = life.node.engine
        self._until(lambda: life.node.availability.refusal() is None, "the node does not serve")
        raising = RaiseCounters(self.world.ownership.revision + REVISIONS_AHEAD, 0)
        self._call(life, lambda done: engine.submit([raising], single(done)))

        def change_weight(draft):
            if placed := [each for each in draft.members.values() if each.weight]:
                member = self.random.choice(placed)
                draft.set_weight(member.name, member.weight % 4 + 1)
                draft.place()

        async def change(done):
            with suppress(UringError):
                await NamedRing(engine, self.world.ring_name).change(change_weight)
            done(None)

        if self.world.ownership.record is not None:
            self._call(life, lambda done: self._start(change(done)))


def _copy(files):
    replacements = {id(files.random): files.random}
    for each in files.names.values():
        if isinstance(each, JournalFiles):  # a memory map cannot copy itself
            cache = replacements[id(each.cache)] = mmap(-1, each.size, flags=MAP_PRIVATE)
            cache[:] = each.cache[:]
    return deepcopy(files, replacements)
