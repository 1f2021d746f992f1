"""Runs a ``Database``'s jobs and item handlers, and relays its outboxes to the cluster."""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial

from uring.client.health import worker_health
from uring.client.jobs.background import BackgroundWorker
from uring.client.jobs.lifecycle import Service, Waiter
from uring.client.wrappers import core_of
from uring.integrations.health_port import serving_probes
from uring.integrations.sql.database_errors import is_outage
from uring.integrations.sqlalchemy.items import Items
from uring.integrations.sqlalchemy.jobs import Jobs
from uring.utils.runtime.base import Condition


class Worker:
    def __init__(self, jobs: Jobs, items: Items) -> None:
        self._jobs = jobs
        self._items = items
        self._backend = jobs.core.backend
        self._runtime = self._backend.context.runtime
        self._services: dict[str, Service] = {}
        self._waiter: Waiter | None = None
        self._changed = Condition(self._runtime)
        self._in_loop: Callable[[Callable[[], object]], None] | None = None
        self._process: int | None = None
        self._has_new_jobs = False
        self._is_stopping = False
        jobs.core.on_declaration = self._note_declaration

    @property
    def _is_running(self) -> bool:
        """Whether the worker is running here.  A forked child does not inherit its threads."""
        return self._process == os.getpid()

    def run(self, health_host: str, health_port: int | None) -> None:
        health = self._backend.for_threads(self._jobs.core.health)
        # worker_health() reports unhealthy until the cluster has responded once.  A worker without
        # jobs only relays the outbox, and may never send a request, so it skips that check.
        if self._jobs.declared or self._items.handlers:
            health = partial(worker_health, self._backend.context, health)
        self._mark_running()
        try:
            with (
                self._runtime.stopped_by_sigterm(self.stop),
                serving_probes(health_host, health_port, health, self._runtime.threadsafe()),
            ):
                self._start()
                self._backend.wait(self._until_stopped())
        finally:
            self._process = None

    def start(self) -> None:
        self._mark_running()
        self._start()

    def _mark_running(self) -> None:
        if self._is_running:
            raise RuntimeError("the worker of this database is already running")
        self._is_stopping = False
        self._services = {}
        self._waiter = None
        self._in_loop = self._runtime.threadsafe()
        self._process = os.getpid()

    def _start(self) -> None:
        try:
            self._check_tables()
            self._start_declared()
            self._backend.wait(self._begin_following())
        except BaseException:
            self.finish()
            raise

    def _check_tables(self) -> None:
        """Raise if a migration is missing, but only warn if the database is down.

        The database may still be starting, and the worker can wait for it.
        """
        self._jobs.core.check_bind()
        try:
            self._jobs.core.check_tables()
        except Exception as error:
            if not is_outage(error):
                raise
            self._backend.log.warning("the worker starts without its database: %s", error)

    def _start_declared(self) -> None:
        """Start the jobs, item handlers and relays that are not running yet."""
        self._has_new_jobs = False
        for title, job in list(self._jobs.declared.items()):
            if title not in self._services:
                self._services[title] = core_of(self._jobs.start(job))
        for name, handler in list(self._items.handlers.items()):
            if (title := f"the items {name!r}") not in self._services:
                self._services[title] = self._items.start(handler)
        for outbox in self._jobs.core.outboxes:
            self._backend.wait(outbox.start_relay())

    def _note_declaration(self) -> None:
        self._has_new_jobs = True
        self._call_in_loop(self._changed.notify)

    async def _begin_following(self) -> None:
        """Start the service that starts later declarations, such as those of a lazy import.

        It also keeps :meth:`run` from returning while there are no jobs.
        """

        async def follow() -> None:
            while True:
                await self._changed.until(lambda: self._has_new_jobs or follower.is_stopping)
                if follower.is_stopping:
                    return
                try:
                    await self._backend.in_background(self._start_declared)
                finally:
                    self._add_to_waiter()
                    if follower.is_stopping:
                        self._stop_services()

        title = "the jobs declared after the start"
        follower = BackgroundWorker(self._backend.context, title, follow, self._changed.notify)
        self._services[title] = follower
        follower.begin()

    def stop(self) -> None:
        self._is_stopping = True
        self._call_in_loop(self._stop_services)

    def finish(self) -> None:
        """Stop the worker, and wait for the running jobs.

        If an error has stopped a schedule or timer set, this raises that error.
        """
        if self._is_running:
            self._is_stopping = True
            self._backend.wait(self._until_stopped())

    def _call_in_loop(self, function: Callable[[], object]) -> None:
        if self._is_running and (in_loop := self._in_loop) is not None:
            in_loop(function)

    def _stop_services(self) -> None:
        for each in list(self._services.values()):
            each.stop()

    def _add_to_waiter(self) -> None:
        if self._waiter is not None:
            for each in list(self._services.values()):
                self._waiter.add(each)

    async def _until_stopped(self) -> None:
        waiter = Waiter(self._backend.context)
        self._waiter = waiter
        try:
            self._add_to_waiter()
            if self._is_stopping:
                waiter.stop()
            await waiter.wait()
        finally:
            try:
                for outbox in self._jobs.core.outboxes:
                    await outbox.stop_relay()
            finally:
                self._services = {}
                self._waiter = None
                self._process = None
