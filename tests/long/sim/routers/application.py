"""The application behind a simulated router: its lifespans, requests and tasks."""

from __future__ import annotations

from attrs import define

from uring.client.routers.refusal import Refusal
from uring.client.routers.uses import Use
from uring.errors import Conflict, Unavailable
from uring.utils.runtime.base import Condition

ACCEPTED_SHARE = 0.7
"""The share of requests that the application answers with 2xx."""


class LifespanFailed(Exception):
    pass


@define(eq=False)
class Request:
    number: int
    key: str
    executions: int = 0
    refusal: Refusal | None = None
    is_finished: bool = False

    def __str__(self):
        return f"the request {self.number} for {self.key}"


class Work(Use):
    kind = "request"

    def __init__(self, process, kind):
        self.kind = kind
        self._process = process
        self._guarantees = process.world.guarantees
        self._owned = None
        self._is_interrupted = False
        self._changed = Condition(process.runtime)

    def is_in_thread(self):
        return False

    def cancel(self):
        pass

    def interrupt(self):
        if self._owned is not None and not self._is_interrupted:
            self._guarantees.interrupted(self._owned)
        self._is_interrupted = True
        self._changed.notify()

    async def run(self, owned, seconds):
        self._owned = owned
        self._guarantees.use_begins(owned, self)
        if await self._changed.until(lambda: self._is_interrupted, seconds):
            await self._process.sleep(self._process.random.choice((0.001, 0.2)))  # its cleanup
        self._guarantees.use_ends(owned, self)
        owned.live.leave(self)


class Lifespan:
    def __init__(self, application, live):
        self._application = application
        self._process = application.process
        self._guarantees = self._process.world.guarantees
        self._owned = self._guarantees.ownership_of(self._process, live)

    async def __aenter__(self):
        self._owned.has_lifespan = True
        try:
            self._application.maybe_spawn(self._owned)
            await self._work()
        except Exception:
            self._owned.has_lifespan = False
            raise
        self._guarantees.started(self._owned)

    async def __aexit__(self, kind, error, traceback):
        if kind is GeneratorExit:  # the run is over
            return
        self._guarantees.lifespan_ends(self._owned)
        try:
            await self._work()
        finally:
            self._owned.has_lifespan = False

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

    async def serve(self, request, work, live):
        world = self._world
        random = self.process.random
        owned = world.guarantees.ownership_of(self.process, live)
        world.guarantees.executed(request)
        world.operations["executed"] += 1
        if random.random() < ACCEPTED_SHARE:
            owned.is_wanted = True
            live.is_wanted = True
        self.maybe_spawn(owned)
        is_long = world.worker_faults.strikes("long request")
        await work.run(owned, random.uniform(0.0, 2.5 if is_long else 0.05))

    def maybe_spawn(self, owned):
        process = self.process
        if self._world.worker_faults.strikes("spawned task"):
            task = Work(process, "task")
            if owned.live.add_task(task):
                owned.is_wanted = True
                process.spawn(task.run(owned, process.random.uniform(0.0, 2.0)))

    async def claim(self, key):
        world = self._world
        try:
            live = await self.process.owners.claim(key)
        except (Conflict, Unavailable) as error:
            world.operations[f"claim: {type(error).__name__}"] += 1
            return
        world.operations["claimed"] += 1
        # With ``idle=0``, or on a stopping worker, the key may already have ended.
        if live.handle is not None or live.is_held:
            world.guarantees.claimed(world.guarantees.ownership_of(self.process, live))
