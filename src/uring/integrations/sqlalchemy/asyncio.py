"""The integration for asyncio, such as FastAPI.  ``blocking.py`` documents the methods."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import ExitStack, asynccontextmanager
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Self, TypeVar, Unpack

from sqlalchemy import MetaData
from sqlalchemy.util import greenlet_spawn

from uring.client import PastRun
from uring.client.argument_checks import TTL_SECONDS
from uring.client.asyncio import Client
from uring.client.jobs.run import Run
from uring.client.jobs.timers.records import Timer, TimerArguments
from uring.client.jobs.timers.timers import Timers
from uring.client.locks.lock import Lock
from uring.integrations.sql.backend import KEEP_DAYS
from uring.integrations.sql.job_options import HandlerOptions, ScheduleOptions
from uring.integrations.sql.outbox_table import Backlog
from uring.integrations.sqlalchemy.backend import AsyncSessionBackend
from uring.integrations.sqlalchemy.core import Core
from uring.integrations.sqlalchemy.jobs import STORED, Jobs
from uring.integrations.sqlalchemy.worker import Worker

if TYPE_CHECKING:  # the import needs greenlet, which blocking programs may lack
    from sqlalchemy.ext.asyncio import AsyncSession

F = TypeVar("F", bound=Callable[[Run, Any], Awaitable[object]])


class AsyncDatabase:
    """The asyncio version of :class:`Database`.  ``async with database:`` runs the worker."""

    def __init__(
        self,
        client: Client,
        sessions: Callable[[], AsyncSession],
        metadata: MetaData,
        *,
        prefix: str = "",
        keep_days: int = KEEP_DAYS,
    ) -> None:
        if not isinstance(client, Client):
            raise TypeError("AsyncDatabase needs uring.client.asyncio.Client; or use Database")
        self._core = Core(AsyncSessionBackend, client, sessions, metadata, prefix, keep_days)
        self._jobs = Jobs(self._core)
        self._worker = Worker(self._jobs)

    def timers(
        self, name: str, *, ttl: float = TTL_SECONDS, keep: float | timedelta | None = None
    ) -> AsyncTimerSet:
        core = self._core
        make = partial(core.client.timers, core.prefixed(name), ttl=ttl, keep=keep)
        return AsyncTimerSet(self._jobs, make)

    def schedule(
        self,
        cron: str | None = None,
        *,
        name: str | None = None,
        **options: Unpack[ScheduleOptions],
    ) -> Callable[[F], F]:
        return self._jobs.schedule(cron, name, options)

    @asynccontextmanager
    async def lock(
        self,
        session: AsyncSession,
        name: str,
        *,
        wait: float | None = None,
        ttl: float = TTL_SECONDS,
        witness: bool = False,
    ) -> AsyncIterator[Lock]:
        block, locked = ExitStack(), self._core.lock(session, name, wait, ttl, witness)
        lock = await greenlet_spawn(block.enter_context, locked)
        try:
            yield lock
        except BaseException as error:
            await greenlet_spawn(block.__exit__, type(error), error, error.__traceback__)
            raise
        await greenlet_spawn(block.close)

    async def backlog(self) -> Backlog:
        return await greenlet_spawn(self._core.outbox.backlog)

    async def run(self) -> None:
        await greenlet_spawn(self._worker.run)

    def stop(self) -> None:
        self._worker.stop()

    async def __aenter__(self) -> Self:
        await greenlet_spawn(self._worker.start)
        return self

    async def __aexit__(self, *raised: object) -> None:
        await greenlet_spawn(self._worker.finish)

    async def run_job(
        self,
        function: Callable[[Run, Any], Awaitable[object]],
        timer: str | None = None,
        *,
        data: Any = STORED,
        due: datetime | None = None,
    ) -> Any:
        return await greenlet_spawn(self._jobs.run_job, function, timer, data, due)

    async def apply_timer_changes(self) -> None:
        await greenlet_spawn(self._core.outbox.flush_all)


class AsyncTimerSet:
    """The asyncio version of :class:`TimerSet`."""

    def __init__(self, jobs: Jobs, make_timers: Callable[[], Timers]) -> None:
        self._jobs, self._core, self._make_timers = jobs, jobs.core, make_timers
        self.name = make_timers().name

    async def set(
        self, session: AsyncSession | None, name: str, **options: Unpack[TimerArguments]
    ) -> None:
        await greenlet_spawn(self._core.set, self._make_timers(), session, name, options)

    async def set_many(
        self,
        session: AsyncSession | None,
        timers: Mapping[str, TimerArguments],
        *,
        replace: bool = True,
    ) -> None:
        await greenlet_spawn(self._core.set_many, self._make_timers(), session, timers, replace)

    async def cancel(self, session: AsyncSession | None, name: str) -> None:
        await greenlet_spawn(self._core.cancel, self._make_timers(), session, name)

    async def history(self, name: str) -> list[PastRun]:
        return await self._make_timers().history(name)

    async def get(self, name: str) -> Timer | None:
        return await self._make_timers().get(name)

    async def list(self, prefix: str = "", *, limit: int | None = None) -> list[Timer]:
        return await self._make_timers().list(prefix, limit=limit)

    async def retry(self, name: str) -> bool:
        return await self._make_timers().retry(name)

    async def retry_failed(self, prefix: str = "") -> int:
        return await self._make_timers().retry_failed(prefix)

    def handler(self, **options: Unpack[HandlerOptions]) -> Callable[[F], F]:
        return self._jobs.handler(self._make_timers, options)
