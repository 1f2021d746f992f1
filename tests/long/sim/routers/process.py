"""A server's process.  It uses its router as ``integrations/asgi/worker.py`` does."""

import math
from functools import partial

from attrs import evolve
from twisted.logger import formatEvent

from tests.long.sim.actors import violated
from tests.long.sim.jobs.process import JobProcess
from tests.long.sim.rings.peers import WorkerNetwork
from tests.long.sim.routers.application import Application, LifespanFailed
from tests.long.sim.routers.ending_checks import EndingChecks
from tests.long.sim.routers.forwarding import UNREACHABLE, SimForwarding
from tests.long.sim.routers.transactions import UnreliableTransactions
from uring.client.routers.drain import Action, Drain
from uring.client.routers.recorded_owners import RecordedOwners
from uring.client.routers.refusal import Refusal
from uring.client.workers.port_options import PortOptions

PORT = 9001


class ServerProcess(JobProcess):
    """A process that can listen, and that may log no traceback except a lifespan's."""

    def __init__(self, world, name):
        super().__init__(world, name)
        self.streams = []
        self.may_evict_until = -math.inf
        """The latest deadline of a request or a claim for which it may evict a key."""
        network = WorkerNetwork(self, self.runtime.network(None))
        self.runtime.network = lambda *_: network
        world.remotes.append(self)

    def _logged(self, event):
        text = formatEvent(event)
        self.note(text)
        failure = event.get("log_failure")
        if failure is not None and not failure.check(LifespanFailed):
            violated(self.world, f"{self.name}: {text}\n{failure.getTraceback()}")


class RouterProcess(ServerProcess):
    def __init__(self, world, name):
        super().__init__(world, name)
        self.address = f"{name}:{PORT}"
        self.ttl = world.plot.ttl
        self.stopping_since = math.inf
        self.is_draining = False
        self.is_closed = False
        self.requests = []
        """The unfinished requests whose entry it is."""
        self.application = Application(self)
        self.forwarding = SimForwarding(self)
        lifespan = self.application.lifespan if world.has_lifespans else None
        self.options = evolve(world.key_options, lifespan=lifespan)
        self.checks = EndingChecks(self, self.options)
        port = PortOptions((name, PORT), (name, PORT), None)
        context = self.client._context
        self.owners = RecordedOwners(context, world.router_name, self.options, port, self.ttl, None)
        world.processes[self.address] = self

    @property
    def is_stopping(self):
        return self.stopping_since < math.inf

    @property
    def has_joined(self):
        return self.owners.identity is not None

    def leases(self):
        lease = self.owners._membership.lease
        return [] if lease is None else [lease.id]

    def start(self):
        if not self.spawn(self.owners.start(self.forwarding)).called:
            violated(self.world, f"{self.name} waits for the cluster when it starts")
        calls = self.owners._membership.calls
        calls.txn = UnreliableTransactions(self, calls.txn)

    async def handle(self, request):
        world = self.world
        deadline = world.now + self.options.timeout
        self.requests.append(request)
        work = self.application.create_work(request)
        if (live := self.owners.table.admit(request.key, work)) is not None:
            await self.application.serve(request, work, live)
        else:
            attempt = partial(self.forwarding.attempt, request, deadline)
            request.refusal = await self.owners.route(request.key, attempt, deadline)
        if request.refusal is not None:
            self.note(f"refuses {request}: {request.refusal.text}")
            world.operations[f"refused: {request.refusal.code}"] += 1
            world.guarantees.refused(request)
        request.is_finished = True
        self.requests.remove(request)

    async def offer(self, request, may_claim, deadline, may_evict=False):
        """Execute a request here, or return why not."""
        if self.is_closed:
            return UNREACHABLE
        work = self.application.create_work(request)
        work.may_evict = may_evict
        if may_evict:
            self.may_evict_until = max(self.may_evict_until, deadline)
        is_new = request.key not in self.owners.table.keys
        must_refuse = is_new and self.is_draining and self.owners._membership.successors
        outcome = await self.owners.acquire(request.key, work, may_claim, deadline)
        if isinstance(outcome, Refusal):
            return outcome
        self.checks.require(not must_refuse, "drain", request, "starts a key despite a successor")
        await self.application.serve(request, work, outcome)
        return None

    def stop(self):
        self.schedule(0.0, lambda: self.is_stopping or self.spawn(self._shut_down()))

    def drain(self, seconds):
        self.schedule(0.0, lambda: self.is_draining or self.spawn(self._drain(seconds)))

    async def _drain(self, seconds):
        self.note("is draining")
        self.is_draining = True
        deadline = self.world.now + seconds
        self.owners.drain(seconds)
        drain = Drain(self.world.now)
        while drain.review([self.owners.drain_status()], False, self.world.now) is Action.WAIT:
            self.checks.require(self.world.now < deadline, "drain", "the drain", "ends late")
            await self.sleep(0.1)
        if not (self.is_stopping or self.checks.has_come(deadline)):
            self.world.guarantees.drained(self)
        self.stop()

    async def _shut_down(self):
        self.note("is stopping")
        self.stopping_since = self.world.now
        self.checks.stop_begins()
        self.owners.stop(self.checks.stop_at)
        await self.sleep(self.random.choice((0.0, 0.5)))  # the server's other requests
        await self.owners.stopping.finish()
        self.checks.stop_finishes()
        self.is_closed = True
        # While the faults last, a revocation can get lost.
        revoked = self.leases() if self.world.is_over and not self.checks.has_lifespans else []
        await self.owners.close()
        for lease in revoked:
            is_gone = lease not in self.world.view.leases
            self.checks.require(is_gone, "save", f"the lease {lease}", "outlasts the stop")
        await self.client.close()
        self.kill()


class Machine:
    """Runs one process after the other."""

    def __init__(self, world, name):
        self.world = world
        self.name = name
        self.process = None
        self._random = world.random(f"machine {name}")
        self._lives = 0

    def start(self):
        if self.world.is_over:
            return
        self._lives += 1
        self.process = RouterProcess(self.world, f"{self.name}{self._lives}")
        self.process.on_death.append(self._start_later)
        self.process.start()

    def _start_later(self):
        self.world.schedule(self._random.uniform(0.05, 1.0), "", self.start)
