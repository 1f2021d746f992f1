"""The application behind a simulated router: its lifespans, requests and tasks."""

from attrs import define

from tests.long.sim.routers import habits
from tests.long.sim.routers.work import Work
from uring.client.routers.refusal import Refusal
from uring.errors import Conflict, Unavailable

ACCEPTED_SHARE = 0.7
"""The share of requests that the application answers with 2xx."""
UNFINISHED_SHARE = 0.6
LONG_SECONDS = 2.5
STUBBORN_SECONDS = 7.0
"""Long enough to outlast a stop, and the five seconds after a loss."""


class LifespanFailed(Exception):
    pass


@define(eq=False)
class Request:
    number: int
    key: str
    is_stubborn: bool = False
    executions: int = 0
    refusal: Refusal | None = None
    is_finished: bool = False

    def __str__(self):
        return f"the request {self.number} for {self.key}"


class Lifespan:
    def __init__(self, application, live):
        self._application = application
        self._process = application.process
        self._guarantees = self._process.world.guarantees
        self._checks = self._process.checks
        self._live = live
        self._owned = self._guarantees.ownership_of(self._process, live)

    async def __aenter__(self):
        self._owned.has_lifespan = True
        self._checks.lifespan_begins(self._live)
        try:
            self._application.maybe_spawn(self._owned)
            self._application.maybe_release(self._owned)
            await self._work()
        except Exception:
            self._end()
            raise
        self._checks.lifespan_started(self._live)
        self._guarantees.started(self._owned)

    async def __aexit__(self, kind, error, traceback):
        if kind is GeneratorExit:  # the run is over
            return
        self._checks.exit_begins(self._live)
        self._guarantees.lifespan_ends(self._owned)
        try:
            await self._work()
        finally:
            self._end()

    def _end(self):
        self._owned.has_lifespan = False
        self._checks.lifespan_ends(self._live)

    async def _work(self):
        process = self._process
        strikes = process.world.worker_faults.strikes
        timeout = process.options.timeout
        if strikes("hanging lifespan"):
            await process.sleep(process.random.uniform(timeout, 3 * timeout))
        elif strikes("slow lifespan"):
            await process.sleep(process.random.uniform(0.0, timeout / 2))
        elif process.random.random() < 0.5:
            await process.sleep(0.02)
        if strikes("failing lifespan"):
            raise LifespanFailed


class Application:
    def __init__(self, process):
        self.process = process
        self._world = process.world

    def lifespan(self, live):
        return Lifespan(self, live)

    def create_work(self, request):
        process = self.process
        random = process.random
        if self._world.is_crowded and random.random() < UNFINISHED_SHARE:
            return self._create(habits.unfinished(random, LONG_SECONDS))
        if not (request.is_stubborn or self._strikes("long request")):
            return Work(process, process.checks, habits.brief(random))
        return self._create(habits.lasting(random, LONG_SECONDS), request.is_stubborn)

    def _create(self, habit, is_stubborn=False):
        process = self.process
        if is_stubborn or self._strikes("stubborn use"):
            habit = habits.stubborn(process.random, habit, STUBBORN_SECONDS)
        return Work(process, process.checks, habit)

    def _strikes(self, kind):
        return self._world.worker_faults.strikes(kind)

    async def serve(self, request, work, live):
        world = self._world
        owned = world.guarantees.ownership_of(self.process, live)
        world.guarantees.executed(request)
        world.operations["executed"] += 1
        if not work.is_unfinished and self.process.random.random() < ACCEPTED_SHARE:
            owned.is_wanted = True
            live.is_wanted = True
        self.maybe_spawn(owned)
        self.maybe_release(owned)
        await self._run(work, owned)

    async def _run(self, work, owned):
        guarantees = self._world.guarantees
        guarantees.use_begins(owned, work)
        await work.run(owned.live)
        guarantees.use_ends(owned, work)
        owned.live.leave(work)

    def maybe_release(self, owned):
        if self._strikes("released key"):
            delay = self.process.random.choice((0.0, 0.3))
            self.process.schedule(delay, lambda: self._world.guarantees.release(owned))

    def maybe_spawn(self, owned):
        if self._strikes("spawned task"):
            task = self._create(habits.task(self.process.random, LONG_SECONDS))
            if owned.live.add_task(task):
                owned.is_wanted = True
                self.process.spawn(self._run(task, owned))

    async def claim(self, key):
        """Claim a key for a connection, which keeps it from becoming idle."""
        process = self.process
        world = self._world
        claimed = []

        def keep(live):
            claimed.append(world.guarantees.ownership_of(process, live))
            world.guarantees.claimer_comes(claimed[0])
            live.add_claimer()

        process.may_evict_until = max(process.may_evict_until, world.now + process.options.timeout)
        try:
            live = await process.owners.claim(key, keep)
        except (Conflict, Unavailable) as error:
            world.operations[f"claim: {type(error).__name__}"] += 1
            return
        world.operations["claimed"] += 1
        (owned,) = claimed
        is_open = self._strikes("open claim")
        await process.sleep(process.random.uniform(0.0, LONG_SECONDS if is_open else 0.01))
        world.guarantees.claimer_goes(owned)
        live.remove_claimer()
