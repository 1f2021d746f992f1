"""The table of runs, and the timers that wake them."""

import asyncio
import json
import logging
import os
from collections.abc import AsyncIterator
from typing import Any, Literal, TypedDict
from uuid import uuid4

from sqlalchemy import JSON, BigInteger, exc, select, update
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from uring.client.asyncio import Client
from uring.integrations.asgi import Owned
from uring.integrations.sqlalchemy import AsyncDatabase

DATABASE_URL = os.environ.get("DATABASE_URL", "sqlite+aiosqlite:///runs.db?timeout=30")
WAKE_SECONDS = 5

# The column is a VARCHAR(8), so a longer status needs a migration of existing databases.
Status = Literal["running", "finished", "failed", "canceled"]

logger = logging.getLogger("runs")


class Superseded(Exception):
    """The run has a newer owner, or was ended or deleted by somebody else."""


class Result(TypedDict):
    text: str
    process: int


class Base(DeclarativeBase):
    pass


class Run(Base):
    __tablename__ = "runs"

    id: Mapped[str] = mapped_column(primary_key=True)
    topic: Mapped[str]
    status: Mapped[Status] = mapped_column(default="running")
    reason: Mapped[str | None]
    results: Mapped[list[Result]] = mapped_column(JSON, default=list)
    token: Mapped[int] = mapped_column(BigInteger, default=0)
    # These describe the current step.
    is_in_step: Mapped[bool] = mapped_column(default=False)
    crashes: Mapped[int] = mapped_column(default=0)
    errors: Mapped[int] = mapped_column(default=0)


def to_json(value: object) -> str:
    """Refuse NaN and invalid Unicode, which would break every later response."""
    return json.dumps(value, allow_nan=False, ensure_ascii=False).encode().decode()


engine = create_async_engine(DATABASE_URL, json_serializer=to_json)
# A worker that is paused between an UPDATE and its COMMIT would lock out the run's next owner.
autocommit = engine.execution_options(isolation_level="AUTOCOMMIT")
writers = asyncio.Semaphore(3)  # hundreds of runs must not take all connections from the requests
Session = async_sessionmaker(engine)
client = Client()
database = AsyncDatabase(client, Session, Base.metadata, shutdown_timeout=5)
wakeups = database.timers("wakeups")


async def create_tables() -> None:
    """Create the tables, in one worker at a time.  A real service would use Alembic."""
    async with client.lock("runs/tables"), engine.begin() as connection:
        if engine.dialect.name == "sqlite":
            await connection.exec_driver_sql("PRAGMA journal_mode=WAL")  # readers need not wait
        await connection.run_sync(Base.metadata.create_all)


async def create(topic: str) -> str:
    run_id = str(uuid4())
    async with Session.begin() as session:
        session.add(Run(id=run_id, topic=topic))
        await wakeups.set(session, run_id, every=WAKE_SECONDS)
    return run_id


@wakeups.expected
async def unfinished(session: AsyncSession) -> AsyncIterator[tuple[str, dict[str, Any]]]:
    for run_id in await session.scalars(select(Run.id).where(Run.status == "running")):
        yield run_id, {"every": WAKE_SECONDS}


async def load(run_id: str) -> Run | None:
    async with Session() as session:
        return await session.get(Run, run_id)


async def save(owned: Owned, **values: object) -> None:
    """Change a run's row, and fence out its previous owners.  Raises Superseded."""
    statement = (
        update(Run)
        .where(Run.id == owned.key, Run.token <= owned.token, Run.status == "running")
        .values(token=owned.token, **values)
    )
    while True:
        try:
            async with writers, autocommit.connect() as connection:
                result = await connection.execute(statement)
            break
        except (exc.OperationalError, exc.TimeoutError) as error:
            logger.warning("run %s is waiting for the database: %r", owned.key, error)
            await asyncio.sleep(1)
    if result.rowcount == 0:
        raise Superseded
