"""The database and the cluster.  ``python -m trials.database`` creates the tables."""

import asyncio
import os
from pathlib import Path

from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

from uring.client.asyncio import Client
from uring.integrations.sqlalchemy import AsyncDatabase

from .models import Base

DATA = Path(os.environ.get("TRIALS_DATA", Path(__file__).parents[1] / "data"))
DATA.mkdir(parents=True, exist_ok=True)

engine = create_async_engine(os.environ.get("DATABASE_URL", f"sqlite+aiosqlite:///{DATA}/trials"))
Session = async_sessionmaker(engine)
client = Client()  # URING_ENDPOINTS names the cluster
# Jobs that still run 20 seconds into a shutdown move to another worker.
database = AsyncDatabase(client, Session, Base.metadata, shutdown_timeout=20)
subscribers = database.assignments("subscribers")  # adds its table to the metadata

if "SENTRY_DSN" in os.environ:
    import sentry_sdk

    from uring.integrations.sentry import instrument

    sentry_sdk.init(traces_sample_rate=1.0)
    instrument(client)


async def create_tables() -> None:
    """A real service would use Alembic, whose autogenerate also finds uring's tables."""
    async with engine.begin() as connection:
        await connection.run_sync(Base.metadata.create_all)
    await engine.dispose()


if __name__ == "__main__":
    asyncio.run(create_tables())
