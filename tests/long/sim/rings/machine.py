"""A machine that runs one worker process after the other, and the requests that they serve."""

from contextlib import suppress
from functools import partial

from twisted.internet.defer import Deferred

from tests.long.sim.rings.disk import DIRECTORY, Disk
from tests.long.sim.rings.process import WorkerProcess
from tests.long.sim.rings.routers import RouterWorker
from uring.client import LockLost, NotOwner
from uring.client.named_rings.errors import JoinRefused
from uring.errors import Conflict, Unavailable, UringError

TTL = 2.0
PORT = 9001
REQUESTS_A_SECOND = 5.0
STRAY_SHARE = 0.15
"""The share of requests for any vnode.  They are costly, because a refusal needs a read."""


class Machine:
    def __init__(self, world, name, host=None):
        self.world = world
        self.name = name
        self.host = host or name
        """It differs from the worker's name only in a clone."""
        self.random = world.random(f"machine {self.host}")
        self.directory = f"/{self.host}/{DIRECTORY}"
        self.weight = 1
        self.process = None
        self.is_on = False
        self.has_started = False
        self.down_until = 0.0
        self._lives = 0
        self._command = None
        self.refusal = ""
        """Why the ring has refused its worker for good, until it is turned on again."""
        self.last_error = ""
        """Why its last process has exited, or why the running one cannot join again."""
        self.install(Disk(f"/{self.host}", self.random))

    @property
    def is_running(self):
        return self.process is not None and not self.process.has_ended

    @property
    def worker(self):
        return self.process.worker if self.is_running else None

    @property
    def session(self):
        """None while its worker tries to join again."""
        return None if self.worker is None else self.worker._membership.session

    @property
    def has_session(self):
        return self.session is not None

    @property
    def vnodes(self):
        return self.worker.vnodes if self.worker else frozenset()

    @property
    def instance(self):
        """The ID in its directory, or None if that is new."""
        return self.disk.instance

    def lose_disk(self):
        lost = self.disk
        self.install(Disk(f"/{self.host}", self.random))
        self.world.guarantees.freshness.disk_lost(lost)

    def install(self, disk):
        """Cut the power, and change the disk."""
        if self.is_running:
            self.process.crash(loses_power=True)
        self.disk = disk
        self.last_error = ""
        self.world.files.volumes[disk.volume.root] = disk.volume
        if disk not in self.world.disks:
            self.world.disks.append(disk)

    def retire(self):
        """Take the machine and its disk out of service for good."""
        self.world.note(None, f"{self.host} is retired")
        self.is_on = False
        self.world.machines.remove(self)
        if self.is_running:
            self.process.crash(loses_power=False)

    def turn_on(self):
        self.is_on = self in self.world.machines
        self.refusal = ""
        self._start()

    def _start(self):
        world = self.world
        if not self.is_on or self.is_running:
            return
        if world.now < self.down_until:
            self._start_later()
            return
        self._lives += 1
        self.has_started = True
        self.process = WorkerProcess(self, f"{self.host}.{self._lives}")
        self.process.on_death.append(self._start_later)
        self._command = Deferred()
        world.remotes.append(self.process)
        self.process.spawn(self._run(self.process, self._command))

    def _start_later(self):
        self.world.schedule(self.random.uniform(0.05, 1.0), "", self._start)

    def ask_to(self, command):
        """Let the process "stop" or "leave" once it has joined."""
        waiting = self._command
        self.process.schedule(0.0, lambda: waiting.called or waiting.callback(command))

    async def _run(self, process, command):
        join = partial(process.ring.join, process.storage)
        if self.world.key_options is not None:
            join = partial(RouterWorker, process)
        joining = join(
            worker=self.name,
            directory=self.directory,
            listen=f"{self.host}:{PORT}",
            plaintext=True,
            ttl=TTL,
            weight=self.weight,
            parallel=self.random.choice((1, 2, 4)),
            value=f"http://{self.name}",
        )
        try:
            async with joining as worker:
                process.note("has joined")
                process.worker = worker
                self.last_error = ""
                process.spawn(self._take_requests(process))
                if await command == "leave":
                    await self._leave(process)
                process.worker = None
        except UringError as error:
            process.worker = None
            process.note(f"exits: {error!r}")
            self.last_error = f"{process.name} exits: {error!r}"
            if isinstance(error, JoinRefused):
                self._note_refusal(str(error))
        await process.client.close()
        process.crash(loses_power=False)

    def _note_refusal(self, refusal):
        self.is_on = False
        self.refusal = refusal
        self.world.operations["refusals"] += 1
        if "is outdated" in refusal:
            self.world.guarantees.admissions.refused_as_outdated(self)

    async def _leave(self, process):
        with suppress(Conflict):  # no other worker is alive
            if await process.worker.leave(timeout=self.random.choice((0.2, 5.0))):
                process.note("has left")
                self.world.operations["departures"] += 1
                self.is_on = self.world.is_calm

    async def _take_requests(self, process):
        while True:
            await process.sleep(process.random.expovariate(REQUESTS_A_SECOND))
            if process.worker is None or self.world.is_over:
                return
            if process.worker._error is not None:  # as a failed health check would
                self.ask_to("stop")
                return
            is_stray = process.random.random() < STRAY_SHARE
            if vnodes := range(self.world.ring_size) if is_stray else sorted(self.vnodes):
                process.spawn(self.request(process, process.random.choice(vnodes)))

    async def request(self, process, vnode, work=None):
        """Serve one request, which also awaits ``work()``.  Return whether it was acknowledged."""
        if process.worker is None:
            return False
        guarantees = self.world.guarantees
        timeout = process.random.choice((0.1, 2.0))
        try:
            async with process.worker.serving(vnode=vnode, timeout=timeout):
                with guarantees.block(process, vnode) as block:
                    await self._write(process, block)
                    if work is not None:
                        await work()
        except (NotOwner, Unavailable, LockLost) as error:
            self.world.operations[type(error).__name__] += 1
            if isinstance(error, NotOwner):
                guarantees.redirected(process, vnode, error.owner)
            return False
        guarantees.acknowledged(block)
        return True

    async def _write(self, process, block):
        random = process.random
        faults = self.world.worker_faults
        process.reached("block")
        with suppress(UringError):  # the cluster was replaced, so the block will fail
            block.owner = await process.ring.owner(vnode=block.vnode)
        await process.sleep(random.uniform(0.0, 3.0 if faults.strikes("long block") else 0.02))
        process.disk.data[block.vnode] += (block.write,)
        process.disk.sync(block.vnode)
        if process.worker is not None and faults.strikes("nested block"):
            other = random.randrange(self.world.ring_size)
            await self.request(process, random.choice((block.vnode, other)))
