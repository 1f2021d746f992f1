"""``python -m trials.reconcile`` makes the timers and items match the tables after a restore."""

import asyncio

from . import jobs  # noqa: F401 (registers the expected functions)
from .database import client, database, engine


async def reconcile() -> None:
    async with client:
        print(await database.reconcile(apply=True, remove=True, force=True))
    await engine.dispose()


if __name__ == "__main__":
    asyncio.run(reconcile())
