"""Runs a worker as ``RingRouter`` does, with keys whose blocks end only when they are evicted.

Each lifespan and each use of a key is a block to the checks, and ends with a write.
"""

from __future__ import annotations

from contextlib import ExitStack
from itertools import count, islice
from types import SimpleNamespace

from attrs import evolve

from tests.long.sim.rings.ownership import Tenure
from tests.long.sim.rings.storage import StorageFailed
from uring.client.named_rings.options import check_worker_options
from uring.client.named_rings.port_options import PortOptions
from uring.client.routers.options import KeyOptions
from uring.client.routers.refusal import Refusal
from uring.client.routers.ring_owners import RingOwners
from uring.client.routers.uses import Use
from uring.core.recipes.partitions import partition_number
from uring.utils.runtime.base import Condition

ROUTERS = "ring routers"
SHARE = 0.15
"""The share of runs whose workers are routers."""
BACKOFF = {"BACKOFF_SECONDS": 0.3, "BACKOFF_SECONDS_MAX": 8.0}
"""The real pauses between evictions would outlast a run."""
USES_A_SECOND = 4.0
USE_KINDS = ("request", "request", "socket", "events", "task")
KEYS_OF_VNODE = 2
LIFESPAN_SHARE = 0.8
SLOW_SHARE = 0.08
FAILING_SHARE = 0.08


def choose_key_options(random, options):
    """Return None if the run has plain workers."""
    if random.random() >= SHARE or ROUTERS in options.without:
        return None
    return KeyOptions(
        lifespan=None,
        idle=random.choice((0.3, 300.0)),
        timeout=2.5,  # longer than an evicted stream may go on
        shutdown_timeout=random.choice((0.1, 0.5)),
        max_keys=random.choice((3, 100, 100)),
    )


class RouterWorker:
    """Stands in for the result of ``ring.join``, and has the same options."""

    def __init__(self, process, listen, **options):
        self.process = process
        self.world = process.world
        host, port = listen.split(":")
        address = host, int(port)
        key_options = self.world.key_options
        if process.random.random() < LIFESPAN_SHARE:
            key_options = evolve(key_options, lifespan=lambda live: Lifespan(self, live))
        self._options = key_options
        self._owners = RingOwners(
            process.client._context,
            self.world.ring_name,
            key_options,
            check_worker_options(PortOptions(address, address, None), **options),
            process.storage,
        )

    async def __aenter__(self):
        owners = self._owners
        await owners.start(SimpleNamespace(cut=lambda lease, is_still_entry: None))
        owners._is_starting = True  # the operator learns of a refusal only if the process exits
        await owners._joining.wait()
        if owners._joining.error is not None:
            await owners.close()
            raise owners._joining.error
        # As after ``join``, a block's ``ring.owner`` must need no request, which could time out.
        self.process.ring._joined(owners._worker._resources.follower, self.world.ring_size)
        self.process.spawn(self._take_uses())
        return owners._worker

    async def __aexit__(self, kind, error, traceback):
        if kind is GeneratorExit:  # the run is over
            return
        owners = self._owners
        owners.stop(self.world.now + self._options.shutdown_timeout)
        await owners.stopping.finish()
        await owners.close()
        if kind is None:
            owners._worker._raise_refusal()

    async def _take_uses(self):
        process = self.process
        random = process.random
        while True:
            await process.sleep(random.expovariate(USES_A_SECOND))
            if process.worker is None or self.world.is_over:
                return
            vnodes = sorted(process.worker.vnodes) or range(self.world.ring_size)
            process.spawn(self._use(self._key_in(random.choice(vnodes)), random.choice(USE_KINDS)))

    def _key_in(self, vnode):
        keys = (key for key in map(str, count()) if self._vnode_of(key) == vnode)
        return self.process.random.choice(list(islice(keys, KEYS_OF_VNODE)))

    def _vnode_of(self, key):
        return partition_number(key, self.world.ring_size)

    async def _use(self, key, kind):
        use = Work(self.process, kind)
        live = await self._owners.acquire(key, use, True, self.world.now + self._options.timeout)
        if isinstance(live, Refusal):
            self.world.operations[f"refused: {live.code}"] += 1
            return
        live.is_wanted = True
        with self.block(live) as block:
            if kind != "request":
                await use.wait_for_interruption()
                self.world.operations[f"evicted {kind}"] += "move" in live.closed_for
            await self.work()
            self.save(live, block)
        live.leave(use)

    def block(self, live):
        return self.world.guarantees.block(self.process, self._vnode_of(live.key))

    def strikes(self, share):
        """Unlike a new kind of fault, this leaves the other runs as they are."""
        return self.world.faults.active and self.process.random.random() < share

    def work(self):
        longest = 1.5 * self._options.timeout if self.strikes(SLOW_SHARE) else 0.05
        return self.process.sleep(self.process.random.uniform(0.0, longest))

    def save(self, live, block):
        if live.is_held:
            disk = self.process.disk
            disk.data[block.vnode] += (block.write,)
            disk.sync(block.vnode)
            block.owner = Tenure(self.process.machine.name, live.token)
            self.world.guarantees.acknowledged(block)


class Work(Use):
    kind = "request"

    def __init__(self, process, kind):
        self.kind = kind
        self._is_interrupted = False
        self._changed = Condition(process.runtime)

    def is_in_thread(self):
        return False

    def cancel(self):
        pass

    def interrupt(self):
        self._is_interrupted = True
        self._changed.notify()

    async def wait_for_interruption(self):
        await self._changed.until(lambda: self._is_interrupted)


class Lifespan:
    """A generator would complain when its killed process is collected."""

    def __init__(self, worker, live):
        self._worker = worker
        self._live = live

    async def __aenter__(self):
        with ExitStack() as stack:
            self._block = stack.enter_context(self._worker.block(self._live))
            await self._worker.work()
            self._stack = stack.pop_all()

    async def __aexit__(self, kind, error, traceback):
        if kind is GeneratorExit:  # the run is over
            return
        worker = self._worker
        with self._stack:
            await worker.work()
            if worker.strikes(FAILING_SHARE):
                raise StorageFailed
            worker.save(self._live, self._block)
            worker.world.operations["evicted lifespan"] += "move" in self._live.closed_for
