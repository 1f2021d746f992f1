"""The operator, who creates and upgrades the ring, and repairs what the rare faults have done."""

import re
from contextlib import suppress

from tests.long.sim.actors import violated
from tests.long.sim.jobs.process import JobProcess, UnreliableSocket
from tests.long.sim.rings.machine import TTL
from uring.core.recipes.rings.fields import lineage
from uring.errors import NotFound, UringError

RETRY_SECONDS = 0.5
PATIENCE = 3
"""How many recoveries must fail, with all workers running, before a careful operator forces one."""
FORCES_MAX = 6
"""With more forced recoveries among all workers, the workers undo the operator's decisions."""
ACCEPT_COMMAND = re.compile(r"uring ring accept --ring \w+ \w+ (\w+)")
UNKNOWN_DATA = re.compile(r"has data in vnode (\d+)")


class OperatorSocket(UnreliableSocket):
    """Tells the checks about forced recoveries, which the ring's record does not show."""

    def write(self, data):
        if b'"force":true' in data:
            guarantees = self.program.world.guarantees
            preferred = re.findall(r'"prefer":"(\w+)"', data.decode())
            guarantees.freshness.force_sent(bool(preferred))
            guarantees.unmarked_data.force_sent(preferred)
        super().write(data)


class OperatorProcess(JobProcess):
    socket_class = OperatorSocket


class RingOperator:
    def __init__(self, world):
        self.world = world
        self.process = OperatorProcess(world, "operator")
        self.ring = self.process.client.ring(world.ring_name)
        self.tasks = []
        self._checks = world.guarantees.unmarked_data
        self.random = world.random("operator's habits")
        self.is_hasty = self.random.random() < 0.4
        """Whether it forces without waiting for all workers, and sometimes prefers one."""
        self.discards = self.random.random() < 0.6
        self._is_on_call = False
        self._preferences_left = 2 * self.is_hasty
        self._forces = 0
        world.remotes.append(self.process)

    @property
    def is_idle(self):
        return all(each.called for each in self.tasks)

    def create(self):
        self.tasks.append(self.process.spawn(self._create()))

    def abandon(self, machine):
        """Give up a dead worker, although its disk still exists."""
        self.tasks.append(self.process.spawn(self._abandon_when_dead(machine)))

    def recover(self):
        """From now on, repair whatever needs an operator.  Without ``hold``, little does."""
        if not self.world.hold:
            self.create()
        elif not self._is_on_call:
            self._is_on_call = True
            self._repeat(self._look_after_workers)
            self._repeat(self._discard)
            self.process.spawn(self._recover())

    def upgrade(self):
        """Keep trying, because a restore can bring the previous format back."""
        self._repeat(self._upgrade)

    def _repeat(self, step):
        async def run():
            while True:
                await self._pause()
                with suppress(UringError):
                    await step()

        self.process.spawn(run())

    def _pause(self):
        return self.process.sleep(self.random.uniform(0.1, 2 * RETRY_SECONDS))

    def _did(self, operation, details=""):
        self.process.note(f"{operation} {details}")
        self.world.operations[operation] += 1

    async def _create(self):
        while True:
            with suppress(UringError):
                await self.ring.create(self.world.ring_size, hold=self.world.hold)
                return
            await self.process.sleep(RETRY_SECONDS)

    async def _upgrade(self):
        if not self.world.ownership.lists_copies:
            await self.ring.upgrade()
            self._did("upgrade")

    # -- workers ---------------------------------------------------------------------------------

    async def _abandon_when_dead(self, machine):
        deadline = self.world.now + 4 * TTL
        while self.world.now < deadline and self._seems_dead(machine):
            with suppress(UringError):
                await self._abandon(machine)
                break
            await self.process.sleep(RETRY_SECONDS)
        machine.down_until = 0.0

    def _seems_dead(self, machine):
        return not machine.is_running

    async def _abandon(self, machine):
        self._checks.operator_is_needed()
        count = await self.ring.abandon(machine.name)
        self._did("abandon", f"{machine.name} with {count} vnodes")

    async def _look_after_workers(self):
        world = self.world
        for machine in list(world.machines):
            twin = world.twin_of(machine)
            if machine not in world.machines:
                continue
            if "is outdated" in machine.refusal:
                await self._settle_refusal(machine, twin)
            elif "is never served again" in machine.refusal:
                if world.is_calm:  # until then, a fault may let the disk return
                    self._start_afresh(machine, twin)
            elif twin is not None:
                # Only a process that gets as far as a join is refused.
                is_shut_out = "another process" in machine.last_error and not machine.has_session
                if world.is_calm and is_shut_out and twin.has_session:
                    machine.retire()
            elif unknown := UNKNOWN_DATA.search(machine.last_error):
                self._move_away(machine, int(unknown[1]))
            elif world.ownership.has_lost_instance(machine):
                await self._settle_loss(machine)

    def _move_away(self, machine, vnode):
        """Remove files that keep a new worker from joining."""
        if not machine.is_running:
            machine.last_error = ""
            machine.disk.erase(vnode)
            self._did("move away", f"vnode {vnode} of {machine.name}")

    async def _settle_loss(self, machine):
        if command := ACCEPT_COMMAND.search(machine.last_error):
            await self._accept(machine, command[1])
        elif machine.disk.restored and "ring abandon" not in machine.last_error:
            machine.turn_on()  # its refusal will say what to do
        elif machine.last_error or self.world.is_calm:
            await self._abandon(machine)

    async def _accept(self, machine, directory_id):
        self._checks.operator_is_needed()
        await self.ring.accept(machine.name, directory_id)
        self._did("accept", machine.name)

    async def _settle_refusal(self, machine, twin):
        if twin is not None and self.random.random() < 0.7:
            machine.retire()
            return
        if twin is not None:
            twin.retire()
        with suppress(NotFound):  # the other copy has left the ring, so this one can simply join
            await self._accept(machine, machine.refusal.split()[-1])
        machine.turn_on()

    def _start_afresh(self, machine, twin):
        if twin is not None:
            twin.retire()
        machine.lose_disk()
        machine.turn_on()

    # -- vnodes ----------------------------------------------------------------------------------

    async def _recover(self):
        world = self.world
        failures = 0
        while True:
            await self._pause()
            is_complete = world.is_calm and not world.absent()
            is_suspended = world.ownership.record is None or world.ownership.suspended()
            if not (is_suspended or (is_complete and world.unserved())):
                failures = 0
                continue
            force = failures >= (1 if self.is_hasty else PATIENCE)
            prefer = self._preference() if force else None
            if force and not self.is_hasty:
                self._checks.plain_recovery_failed()
            try:
                if world.ownership.lists_copies and self.random.random() < 0.2:
                    self._did("dry run", await self.ring.plan_recovery(prefer))
                if force and prefer is None:
                    prefer = await self._choose_between_rings()
                is_done = await (self._force(prefer) if force else self.ring.recover())
            except UringError as error:
                self.process.note(f"recover fails: {error!r}")
                continue
            self._did("recover with force" if force else "recover", f"{prefer} returns {is_done}")
            self._forces += force and is_complete
            if self._forces > FORCES_MAX:
                violated(world, f"liveness: {self._forces} forced recoveries have not been enough")
            failures = 0 if is_done else failures + (is_complete or self.is_hasty)

    async def _force(self, prefer):
        sessions = {each: each.session for each in self.world.machines if each.has_session}
        is_done = await self.ring.recover(force=True, prefer=prefer)
        for machine, session in sessions.items():
            if machine.session is session and session.is_active:
                self._checks.protect(machine.disk)
        return is_done

    async def _choose_between_rings(self):
        """Return a worker to prefer, if ``force`` alone would leave a vnode contested."""
        world = self.world
        copies = [
            it for disk in world.usable_disks() for it in disk.copy_states.values() if it.is_copy
        ]
        vnodes = world.ownership.vnodes if world.ownership.record else ()
        if len({lineage(each.generation) for each in (*copies, *vnodes)}) < 2:
            return None
        contested = [it for it in await self.ring.plan_recovery() if it["outcome"] == "contested"]
        names = {copy["worker"] for each in contested for copy in each["copies"]}
        running = [each.name for each in world.machines if each.worker and each.name in names]
        if not running:
            return None
        self._did("choose between rings", f"of {running}")
        return self.random.choice(running)

    def _preference(self):
        running = [each.name for each in self.world.machines if each.worker]
        if not (running and self._preferences_left) or self.random.random() < 0.5:
            return None
        self._preferences_left -= 1
        self.world.operations["prefer"] += 1
        return self.random.choice(running)

    async def _discard(self):
        copies = self.world.ownership.copies()
        keepers = sorted({name for (name, _), status in copies.items() if status == "kept"})
        if not keepers:
            return
        name = self.random.choice(keepers)
        if self._preferences_left and self.random.random() < 0.3:
            self._preferences_left -= 1
            self._did("prefer", name)
            await self._force(name)
        elif self.discards:
            kept = await self.ring.kept_copies(name)
            await self._pause()  # the copies can change while the operator reads the list
            self._checks.discarding(name, kept)
            refused = await self.ring.discard(name, kept)
            self._did("discard", f"{sorted(kept)} of {name}, except {refused}")
