"""A machine that runs one worker process after the other, and the requests that they serve."""

from __future__ import annotations

import json
from contextlib import suppress

from twisted.internet.defer import Deferred

from tests.long.sim.rings.process import WorkerProcess
from tests.long.sim.rings.storage import Disk
from uring.client import LockLost, NotOwner
from uring.client.named_rings import state_file
from uring.errors import Conflict, Unavailable, UringError

TTL = 2.0
PORT = 9001
REQUESTS_A_SECOND = 5.0
STRAY_SHARE = 0.15
"""The share of requests for any vnode.  They are costly, because a refusal needs a read."""


class Machine:
    def __init__(self, world, name):
        self.world = world
        self.name = name
        self.random = world.random(f"machine {name}")
        self.directory = f"/{name}/ring"
        self.weight = 1
        self.process = None
        self.is_on = False
        self.has_started = False
        self.down_until = 0.0
        self._lives = 0
        self._command = None
        self._install_disk()

    @property
    def is_running(self):
        return self.process is not None and not self.process.has_ended

    @property
    def worker(self):
        return self.process.worker if self.is_running else None

    @property
    def vnodes(self):
        return self.worker.vnodes if self.worker else frozenset()

    @property
    def instance(self):
        """The ID in its directory, or None if that is new."""
        file = self.disk.volume.names.get(f"{self.directory}/{state_file.NAME}")
        return file and file.data and json.loads(file.data)["instance"]

    def lose_disk(self):
        self.process.crash(loses_power=True)
        self.world.guarantees.disk_lost(self.disk)
        self._install_disk()

    def _install_disk(self):
        self.disk = Disk(f"/{self.name}", self.random)
        self.world.files.volumes[self.disk.volume.root] = self.disk.volume

    def turn_on(self):
        self.is_on = True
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
        self.process = WorkerProcess(self, f"{self.name}.{self._lives}")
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
        joining = process.ring.join(
            process.storage,
            worker=self.name,
            directory=self.directory,
            listen=f"{self.name}:{PORT}",
            ttl=TTL,
            weight=self.weight,
            parallel=self.random.choice((1, 2, 4)),
            value=f"http://{self.name}",
        )
        try:
            async with joining as worker:
                process.note("has joined")
                process.worker = worker
                process.spawn(self._take_requests(process))
                if await command == "leave":
                    await self._leave(process)
                process.worker = None
        except UringError as error:
            process.worker = None
            process.note(f"exits: {error!r}")
            self.world.last_error = f"{process.name} exits: {error!r}"
        await process.client.close()
        process.crash(loses_power=False)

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
            is_stray = process.random.random() < STRAY_SHARE
            if vnodes := range(self.world.ring_size) if is_stray else sorted(self.vnodes):
                process.spawn(self.request(process, process.random.choice(vnodes)))

    async def request(self, process, vnode):
        """Serve one request, and return whether it was acknowledged."""
        guarantees = self.world.guarantees
        timeout = process.random.choice((0.1, 2.0))
        try:
            async with process.worker.serving(vnode=vnode, timeout=timeout):
                with guarantees.block(process, vnode) as block:
                    await self._write(process, block)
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
