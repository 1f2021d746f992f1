"""A server's process.  It uses its router as ``worker.py`` and ``draining.py`` do."""

from functools import partial

from attrs import Factory, define

from tests.long.sim.routers.process import PORT, Machine, ServerProcess
from tests.long.sim.sessions.checks import Checks
from tests.long.sim.sessions.forwarding import SessionForwarding
from uring.client.routers.drain import Action, Drain
from uring.client.routers.endings import POLL_SECONDS
from uring.client.routers.refusal import UNREACHABLE, Refusal
from uring.client.routers.session_owners import SessionOwners
from uring.client.routers.uses import Use
from uring.client.workers.port_options import PortOptions


@define(eq=False, repr=False)
class Request:
    entry: SessionProcess
    key: str
    seconds: float = 0.0
    """How long the application takes."""
    executor: SessionProcess | None = None
    refusal: Refusal | None = None
    refusals: dict = Factory(dict)
    """The last refusal of each process that it was offered to."""
    is_finished: bool = False


class Call(Use):
    """Ends by itself.  The router layer checks how a stop ends other calls."""

    kind = "request"

    def is_in_thread(self):
        return False

    def interrupt(self):
        pass

    def cancel(self):
        pass


class SessionProcess(ServerProcess):
    def __init__(self, world, name):
        super().__init__(world, name)
        self.address = f"{name}:{PORT}"
        self.ttl = world.plot.ttl
        self.options = world.key_options
        self.is_draining = False
        self.is_stopping = False
        self.is_finishing = False
        """Whether its server takes no more requests."""
        self.is_closed = False
        self.starting = None
        self.requests = []
        """The unfinished requests whose entry it is."""
        self.forwarding = SessionForwarding(self)
        self.checks = Checks(self)
        port = PortOptions((name, PORT), (name, PORT), None)
        context = self.client._context
        self.owners = SessionOwners(context, world.router_name, self.options, port, self.ttl)
        self.tag = self.owners.tag
        self.session = f"{self.tag}.1"
        """The key of one of its sessions."""
        world.processes[self.address] = self

    @property
    def membership(self):
        return self.owners._membership

    @property
    def has_joined(self):
        return self.membership.held is not None

    @property
    def is_leaving(self):
        return self.is_draining or self.is_stopping

    def leases(self):
        lease = self.membership.lease
        return [] if lease is None else [lease.id]

    def start(self):
        self.starting = self.spawn(self.owners.start(self.forwarding), self.runtime.Cancelled)
        self.membership.read_list = partial(self.checks.observe_read, self.membership.read_list)

    # -- requests ----------------------------------------------------------------------------------

    def request(self, key, seconds=0.0):
        request = Request(self, key, seconds)
        self.schedule(0.0, lambda: self.spawn(self._handle(request)))
        return request

    async def _handle(self, request):
        if self.is_finishing or not self.starting.called:
            return
        deadline = self.world.now + self.options.timeout
        self.requests.append(request)
        self.checks.arrived(request)
        attempt = partial(self.forwarding.attempt, request, deadline)
        request.refusal = await self.owners.route(request.key, attempt, deadline)
        if request.refusal is not None:
            self.checks.refused(request)
        request.is_finished = True
        self.requests.remove(request)

    async def offer(self, request, may_claim, deadline):
        """Execute a request here, or return why not."""
        if self.is_closed:
            return UNREACHABLE
        call = Call()
        outcome = await self.owners.acquire(request.key, call, may_claim, deadline)
        if isinstance(outcome, Refusal):
            return outcome
        with self.checks.executing(request):
            request.executor = self
            await self.sleep(request.seconds)
        outcome.leave(call)
        return None

    # -- stopping ----------------------------------------------------------------------------------

    def drain(self, seconds):
        self.schedule(0.0, lambda: self.is_leaving or self.spawn(self._drain(seconds)))

    async def _drain(self, seconds):
        self.is_draining = True
        self.owners.drain(seconds)
        drain = Drain(self.world.now)
        self.checks.drain_begins(seconds)
        while True:
            action = drain.review([self.owners.drain_status()], False, self.world.now)
            is_over = action is Action.STOP
            self.checks.drain_reviewed(is_over)
            if is_over:
                break
            await self.sleep(POLL_SECONDS)
        self.stop()

    def stop(self):
        self.schedule(0.0, lambda: self.is_stopping or self.spawn(self._shut_down()))

    async def _shut_down(self):
        self.note("is stopping")
        self.is_stopping = True
        self.owners.stop(self.world.now + self.options.shutdown_timeout)
        await self.sleep(self.random.choice((0.0, 0.5)))  # the server's other requests
        self.is_finishing = True
        await self.owners.stopping.finish()
        self.is_closed = True
        await self.owners.close()
        await self.client.close()
        self.kill()


class SessionMachine(Machine):
    def start(self):
        if not self.world.is_over:
            self._lives += 1
            self.process = SessionProcess(self.world, f"{self.name}{self._lives}")
            self.process.on_death.append(self._start_later)
            self.process.start()
