"""Takes a run from its last checkpoint to its end, in the process that owns its key."""

import asyncio
import logging
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import steps
import store
from seats import CRASHES_MAX, seated

from uring.integrations.asgi import Owned

PAUSE_SECONDS = [0, 5, 30]  # before each attempt at a step
STEP_TIMEOUT_SECONDS = 300
HEARTBEAT_SECONDS = 10
DRAIN_SECONDS = 30  # after SIGTERM, the worker's runs go on for this long
LAST_STEP_SECONDS = 30  # and then their running steps have this long to finish

logger = logging.getLogger("runs")


class Runner:
    def __init__(self, owned: Owned, run: store.Run) -> None:
        self.owned = owned
        self.run = run
        self.is_working = run.status == "running"
        self.changed = asyncio.Event()
        self.task: asyncio.Task[None] | None = None

    async def work(self) -> None:
        try:
            await self.take_over()
            while self.run.status == "running" and not self.owned.is_stopping:
                if self.run.crashes >= CRASHES_MAX:
                    await self.save(status="failed", reason="The step keeps killing its process.")
                elif self.run.errors >= len(PAUSE_SECONDS):
                    await self.save(status="failed")
                else:
                    await asyncio.sleep(PAUSE_SECONDS[self.run.errors])
                    async with seated(self.run.crashes):
                        if not self.owned.is_stopping:
                            await self.attempt_step()
            if self.run.status == "failed":
                logger.error("run %s has failed: %s", self.run.id, self.run.reason)
        except store.Superseded:
            row = await store.load(self.run.id)
            if row is None or row.status != "canceled":
                text = "a checkpoint of run %s was rejected: our token is %s, and the row's is %s"
                logger.warning(text, self.run.id, self.owned.token, row and row.token)
        finally:
            # The key and its streams must end, so that a wakeup can start the lifespan again.
            self.is_working = False
            self.notify()
            self.owned.release()

    async def take_over(self) -> None:
        # The previous owner can still write until the new token is stored, so read after that.
        await store.save(self.owned)
        self.run = await store.load(self.run.id) or self.run
        if self.run.is_in_step:
            await self.save(is_in_step=False, crashes=self.run.crashes + 1)
            logger.warning(
                "run %s continues after crash %d of its step", self.run.id, self.run.crashes
            )

    async def attempt_step(self) -> None:
        await self.save(is_in_step=True)
        try:
            async with asyncio.timeout(STEP_TIMEOUT_SECONDS):
                text = await steps.perform(self.run, len(self.run.results))
            if text is None:
                await self.save(is_in_step=False, status="finished", reason=None)
            else:
                results = [*self.run.results, {"text": text, "process": os.getpid()}]
                await self.save(is_in_step=False, results=results, crashes=0, errors=0, reason=None)
        except (Exception, SystemExit, asyncio.CancelledError) as error:
            if isinstance(error, store.Superseded) or is_cancelling():
                raise
            logger.exception("a step of run %s has failed", self.run.id)
            reason = f"The step raised {type(error).__name__}."
            await self.save(is_in_step=False, errors=self.run.errors + 1, reason=reason)

    async def cancel(self) -> None:
        if self.task is not None:
            with suppress(store.Superseded):
                await self.save(is_in_step=False, status="canceled", reason=None)
                self.task.cancel()

    async def save(self, **values: object) -> None:
        """Store a change first, so that nobody sees progress that a crash could undo."""
        await store.save(self.owned, **values)
        for name, value in values.items():
            setattr(self.run, name, value)
        self.notify()

    def notify(self) -> None:
        self.changed.set()
        self.changed = asyncio.Event()

    async def follow(self) -> AsyncIterator[store.Run | None]:
        """Yield the run now and after its changes, and None as a heartbeat, until the work ends."""
        while self.is_working:
            changed = self.changed
            yield self.run
            while not changed.is_set():
                try:
                    await asyncio.wait_for(changed.wait(), HEARTBEAT_SECONDS)
                except TimeoutError:
                    yield None
        yield self.run


def is_cancelling() -> bool:
    """Return whether this task was cancelled, rather than something that its step has awaited."""
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


@asynccontextmanager
async def resume(owned: Owned) -> AsyncIterator[Runner | None]:
    run = await store.load(owned.key)
    runner = Runner(owned, run) if run else None
    if runner and runner.is_working:
        runner.task = owned.spawn(runner.work())
    else:
        owned.release()
    yield runner
    # A crash never gets here, which is how the next owner tells it from a deployment.
    if runner and runner.run.status == "running":
        with suppress(store.Superseded):
            await runner.save(is_in_step=False)
