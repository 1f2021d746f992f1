"""Conditions that outlast the faults, and that a ring must get through without an operator."""

STEADY_GAP_SECONDS = 0.3
STEADY_BLOCK_SECONDS = 0.5


class Strain:
    kind: str

    def __init__(self, world):
        self.world = world
        self.random = world.random(self.kind)

    def begin(self):
        """Called while the faults last."""

    def finish(self):
        """Called once the faults have ended, and all workers have joined."""

    def _count(self, machine):
        self.world.faults.counts[self.kind] += 1
        self.world.note(None, f"fault: {self.kind}: {machine.name}")

    def _busiest(self):
        return max(self.world.machines, key=lambda machine: len(machine.vnodes))

    def _take_vnodes_from(self, machine):
        other = next(each for each in self.world.machines if each is not machine)
        other.weight = 16
        if other.is_running:
            other.ask_to("stop")
        other.turn_on()
        self.world.run_until(self.world.now + 1.5)


class FullDisk(Strain):
    """A worker whose disk stays full must still restart, hand its vnodes over, and drop them."""

    kind = "full worker disk"

    def begin(self):
        self._machine = self.random.choice([it for it in self.world.machines if it.has_started])
        self._machine.disk.volume.is_full = True
        self._count(self._machine)

    def finish(self):
        world = self.world
        machine = self._machine
        for each in world.machines:
            each.turn_on()
        world.wait_until_nothing(world.absent)
        machine.process.crash(loses_power=self.random.random() < 0.5)

        def unfinished():
            if machine.worker is not None:
                machine.ask_to("leave")
            kept = sorted(vnode for vnode, data in machine.disk.data.items() if data)
            return kept and f"the full worker {machine.name} keeps the vnodes {kept}"

        world.wait_until_nothing(world.absent)
        world.wait_until_nothing(unfinished)
        machine.disk.volume.is_full = False


class EndlessBlock(Strain):
    """A block that stays open may delay only its own vnode's move."""

    kind = "endless block"

    def finish(self):
        world = self.world
        world.wait_until_nothing(world.unfinished)
        machine = self._busiest()
        vnode = self.random.choice(sorted(machine.vnodes))
        process = machine.process
        is_over = False

        async def wait():
            while not is_over:
                await process.sleep(0.2)

        def unfinished():
            others = sorted(set(world.ownership.pending()) - {vnode})
            return world.absent() or (others and f"a block in {vnode} holds up {others}")

        self._count(machine)
        process.spawn(machine.request(process, vnode, wait))
        self._take_vnodes_from(machine)
        world.wait_until_nothing(unfinished)
        is_over = True


class SteadyBlocks(Strain):
    """Blocks that always overlap must not keep their vnodes from moving."""

    kind = "steady blocks"

    def finish(self):
        machine = self._busiest()
        self._count(machine)
        for vnode in sorted(machine.vnodes)[:3]:
            machine.process.spawn(self._send(machine, machine.process, vnode))
        self._take_vnodes_from(machine)

    async def _send(self, machine, process, vnode):
        def work():
            return process.sleep(STEADY_BLOCK_SECONDS)

        while process.worker and not self.world.is_over:
            process.spawn(machine.request(process, vnode, work))
            await process.sleep(STEADY_GAP_SECONDS)
