"""Runs a worker as ``RingRouter`` does, with an application that does not cooperate.

Each lifespan and each use of a key is a block to the checks, and ends with a write.  So no vnode
may be dumped while a use is running, even if it is abandoned or only its thread goes on.

The uses, and the checks of how keys end, are those of ``tests.long.sim.routers``.  Its
``ring_ending_checks.py`` lists what differs in a ring.
"""

import math
from contextlib import ExitStack
from itertools import count, islice
from types import SimpleNamespace

from attrs import evolve

from tests.long.sim.rings.ownership import Tenure
from tests.long.sim.rings.storage import StorageFailed
from tests.long.sim.routers import habits
from tests.long.sim.routers.ring_ending_checks import RingEndingChecks
from tests.long.sim.routers.work import Work
from uring.client.named_rings.options import check_worker_options
from uring.client.routers.options import KeyOptions
from uring.client.routers.refusal import STOPPING, Refusal
from uring.client.routers.ring_owners import RingOwners
from uring.client.workers.port_options import PortOptions
from uring.core.recipes.partitions import partition_number

ROUTERS = "ring routers"
SHARE = 0.15
"""The share of runs whose workers are routers."""
ENDING_TIMES = {
    "BACKOFF_SECONDS": 0.3,
    "BACKOFF_SECONDS_MAX": 8.0,
    "LOST_SECONDS": RingEndingChecks.lost_seconds,
}
"""The real times would outlast a run."""
SERVER_SECONDS = (0.0, 0.0, 0.2, 1.0)
"""How long a stopping server takes to reach its lifespan shutdown."""
LONG_SECONDS = 4.0
USES_A_SECOND = 4.0
LISTENER_SHARE = 0.4
LASTING_SHARE = 0.25
TASK_SHARE = 0.1
STUBBORN_SHARE = 0.4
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
        timeout=2.5,
        shutdown_timeout=random.choice((0.1, 0.5, 2.0)),
        max_keys=random.choice((3, 100, 100)),
    )


class RouterWorker:
    """Stands in for the result of ``ring.join``, and has the same options."""

    def __init__(self, process, listen, plaintext, **options):
        self.process = process
        self.world = process.world
        host, port = listen.split(":")
        address = host, int(port)
        key_options = self.world.key_options
        if process.random.random() < LIFESPAN_SHARE:
            key_options = evolve(key_options, lifespan=lambda live: Lifespan(self, live))
        self._options = key_options
        self._is_closed = False
        self.checks = RingEndingChecks(process, key_options, self._moving)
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
        self.world.routers[self.process.machine] = self
        # The operator learns of a refusal only if the process exits.
        owners._join_loop.is_starting = True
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
        process = self.process
        owners = self._owners
        checks = self.checks
        checks.stop_begins()
        owners.stop(checks.stop_at)
        await process.sleep(process.random.choice(SERVER_SECONDS))
        checks.is_server_running = False
        await owners.stopping.finish()
        checks.stop_finishes()
        self._is_closed = True
        lease = owners.identity.lease
        await owners.close()
        if self.world.is_over:  # while the faults last, a revocation can get lost
            is_gone = all(it.lease != lease for it in self.world.ownership._processes.values())
            checks.require(is_gone, "save", f"the lease {lease}", "outlasts the stop")
        if kind is None:
            owners._worker._raise_refusal()

    def _moving(self):
        state = self._owners._follower.state
        vnodes = () if state is None else state.vnodes
        return {number for number, it in enumerate(vnodes) if it.owner != it.target or it.order}

    async def _take_uses(self):
        process = self.process
        random = process.random
        while True:
            await process.sleep(random.expovariate(USES_A_SECOND))
            if self._is_closed or self.world.is_over:
                return
            vnodes = sorted(self._owners._worker.vnodes) or range(self.world.ring_size)
            work = self._create_work(self._choose_habit())
            process.spawn(self._request(self._key_in(random.choice(vnodes)), work))

    def occupy(self):
        """Give each vnode a stubborn use, although the faults have ended."""
        process = self.process
        random = process.random
        for vnode in sorted(self._owners._worker.vnodes):
            habit = habits.stubborn(random, habits.lasting(random, LONG_SECONDS), LONG_SECONDS)
            process.spawn(self._request(self._key_in(vnode), Work(process, self.checks, habit)))

    def _key_in(self, vnode):
        keys = (key for key in map(str, count()) if self._vnode_of(key) == vnode)
        return self.process.random.choice(list(islice(keys, KEYS_OF_VNODE)))

    def _vnode_of(self, key):
        return partition_number(key, self.world.ring_size)

    def _choose_habit(self):
        random = self.process.random
        if self.strikes(LASTING_SHARE):
            return habits.lasting(random, LONG_SECONDS)
        return habits.listener(random) if random.random() < LISTENER_SHARE else habits.brief(random)

    def _create_work(self, habit):
        if self.strikes(STUBBORN_SHARE):
            habit = habits.stubborn(self.process.random, habit, LONG_SECONDS)
        return Work(self.process, self.checks, habit)

    async def _request(self, key, work):
        process = self.process
        known = self._owners.table.keys.get(key)
        if known is not None and "stop" in known.closed_for:
            self.checks.turned_away(key)
        live = await self._owners.acquire(key, work, True, self.world.now + self._options.timeout)
        if isinstance(live, Refusal):
            self.world.operations[f"refused: {live.code}"] += 1
            if live == STOPPING:
                self.checks.turned_away(key)
            return
        live.is_wanted = True
        self.world.operations["served in a stop"] += self.checks.stop_at < math.inf
        if self.strikes(TASK_SHARE):
            task = self._create_work(habits.task(process.random, 2 * LONG_SECONDS))
            if live.add_task(task):
                process.spawn(self._run(task, live))
        await self._run(work, live)

    async def _run(self, work, live):
        with self.block(live) as block:
            await work.run(live)
            self.save(live, block)
        is_evicted = work.is_interrupted and "move" in live.closed_for
        self.world.operations[f"evicted {work.kind}"] += is_evicted
        live.leave(work)

    def block(self, live):
        return self.world.guarantees.block(self.process, self._vnode_of(live.key))

    def strikes(self, share):
        """Unlike a new kind of fault, this leaves the other runs as they are."""
        return self.world.faults.active and self.process.random.random() < share

    def save(self, live, block):
        if live.is_held:
            disk = self.process.disk
            disk.data[block.vnode] += (block.write,)
            disk.sync(block.vnode)
            block.owner = Tenure(self.process.machine.name, live.token)
            self.world.guarantees.acknowledged(block)


class Lifespan:
    """A generator would complain when its killed process is collected."""

    def __init__(self, worker, live):
        self._worker = worker
        self._checks = worker.checks
        self._live = live

    async def __aenter__(self):
        with ExitStack() as stack:
            self._checks.lifespan_begins(self._live)
            stack.callback(self._checks.lifespan_ends, self._live)
            self._block = stack.enter_context(self._worker.block(self._live))
            await self._work()
            self._checks.lifespan_started(self._live)
            self._stack = stack.pop_all()

    async def __aexit__(self, kind, error, traceback):
        if kind is GeneratorExit:  # the run is over
            return
        worker = self._worker
        with self._stack:
            self._checks.exit_begins(self._live)
            await self._work()
            if worker.strikes(FAILING_SHARE):
                self._checks.lifespan_resists(self._live)
                raise StorageFailed
            worker.save(self._live, self._block)
            worker.world.operations["evicted lifespan"] += "move" in self._live.closed_for

    def _work(self):
        process = self._worker.process
        longest = 0.05
        if self._worker.strikes(SLOW_SHARE):
            self._checks.lifespan_resists(self._live)
            longest = 1.5 * self._checks.options.timeout
        return process.sleep(process.random.uniform(0.0, longest))
