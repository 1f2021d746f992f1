"""An operator who has a backup, and sends the same requests as the commands."""

from contextlib import suppress

from tests.long.sim.rings.operator import RingOperator
from tests.long.sim.rings.orders.backup import ID, TENANTS
from uring.errors import UringError

REPEAT_SHARE = 0.5
LATE_SHARE = 0.6
"""The share of repetitions that wait until the orders have ended, and so meet newer writes."""


class OrderOperator(RingOperator):
    def __init__(self, world):
        super().__init__(world)
        self._calls = self.ring._calls
        self._preferences_left *= self.random.random() < 0.3
        self._repeat(self._end_waits)
        if self.discards:
            self._repeat(self._discard_replaced)

    def start(self, command):
        self.tasks.append(self.process.spawn(command))

    async def _order(self, operation, **fields):
        world = self.world
        fields |= {"backup": ID, "size": world.ring_size, "lineages": sorted(world.backup.lineages)}
        if operation == "LoadVnodes":  # each command's time differs, which renews the open orders
            fields["complete_at"] = world.now
        await self._calls.change(operation, **fields)
        self._did(operation, fields)
        if self.random.random() < REPEAT_SHARE:
            self.start(self._send_again(operation, fields))

    async def _send_again(self, operation, fields):
        if self.random.random() < LATE_SHARE:
            while self.world.ordered():
                await self._pause()
        await self._pause()
        with suppress(UringError):
            await self._calls.change(operation, **fields)
            self._did("repeated command")

    def _seems_dead(self, machine):
        return not machine.is_running or machine.process.paused_until > self.world.now

    async def _abandon(self, machine):
        await self._order("LoadVnodes", lost=self._name_lost(machine))

    def _name_lost(self, *machines):
        """Return the names of ``machines``, and of those that have lost their disks."""
        world = self.world
        lost = [*machines, *filter(world.ownership.has_lost_instance, world.machines)]
        world.guarantees.named_lost.update(each.instance for each in lost)
        return [each.name for each in lost]

    async def _force(self, prefer):
        if prefer is not None:  # it suspends the vnodes of that worker's kept copies
            self.world.must_stay_tidy = False
        return await super()._force(prefer)

    async def load_everything(self):
        backup = self.world.backup
        pins = [(vnode, numbers[-1]) for vnode, numbers in backup.history.items()]
        fields = {"everything": True, "manifests": pins, "force": False}
        while True:
            try:
                await self._order("LoadVnodes", **fields)
                backup.lineages = (await self._calls.read()).lineages
                return
            except UringError as error:
                self.process.note(f"the recovery fails: {error!r}")
                fields["force"] |= "--force" in str(error)
                fields["lost"] = self._name_lost() if "with --lost" in str(error) else []
                for machine in self.world.machines:
                    if f"{machine.name!r}, which is not running" in str(error):
                        machine.turn_on()
            await self._pause()

    async def roll_back(self, vnode):
        backup = self.world.backup
        # A number of its own lets the checks recognize this command's swap.
        manifest = backup.add(backup.manifests[self.random.choice(backup.history[vnode])])
        files = self.random.choice(((), TENANTS[:1], TENANTS[1:]))
        with suppress(UringError):
            token = (await self._calls.read()).vnodes[vnode].token
            fields = {"vnode": vnode, "token": token, "manifest": manifest, "files": files}
            await self._order("RollBackVnode", **fields)
            if self.random.random() < 0.3:
                await self.process.sleep(self.random.uniform(0.0, 0.08))
                await self._calls.change("RecoverRing", force=True)

    async def _end_waits(self):
        world = self.world
        if not (damaged := world.backup.damaged.intersection(world.ordered())):
            return
        way = self.random.choice(("force", "skip", "skip", "empty"))
        if way == "force":
            await self._calls.change("RecoverRing", force=True)
        elif way == "skip":
            await self._order("LoadVnodes", skip_damaged=True)
        else:
            world.must_stay_tidy = False
            world.guarantees.may_start_empty |= damaged
            self._did("start empty", await self._calls.change("StartEmpty", vnodes=sorted(damaged)))

    async def _discard_replaced(self):
        for machine in [each for each in self.world.machines if each.disk.replaced]:
            folders = list(machine.disk.replaced)[:1]
            self.world.guarantees.discarded.update(folders)
            await self._calls.change("DiscardCopies", worker=machine.name, replaced=folders)
