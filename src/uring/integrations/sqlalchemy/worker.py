"""Runs a ``Database``'s jobs and item handlers, and relays its outboxes to the cluster."""

from __future__ import annotations

from functools import partial

from uring.client.health import worker_health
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
        self._services: list[Service] = []
        self._changed = Condition(self._runtime)
        self._is_running = False
        self._is_stopping = False

    def run(self, health_host: str, health_port: int | None) -> None:
        health = self._backend.for_threads(self._jobs.core.health)
        # worker_health() reports unhealthy until the cluster has responded once.  A worker without
        # jobs only relays the outbox, and may never send a request, so it skips that check.
        if self._jobs.declared or self._items.handlers:
            health = partial(worker_health, self._backend.context, health)
        with (
            self._runtime.stopped_by_sigterm(self._stop),
            serving_probes(health_host, health_port, health, self._runtime.threadsafe()),
        ):
            self.start()
            self._backend.wait(self._until_stopped())

    def start(self) -> None:
        if self._is_running:
            raise RuntimeError("the worker of this database is already running")
        self._is_running = True
        try:
            self._check_tables()
            for job in self._jobs.declared.values():
                self._services.append(core_of(self._jobs.start(job)))
            for handler in self._items.handlers.values():
                self._services.append(self._items.start(handler))
            for outbox in self._jobs.core.outboxes:
                self._backend.wait(outbox.start_relay())
        except BaseException:
            self.finish()
            raise

    def _check_tables(self) -> None:
        """Raise if a migration is missing, but only warn if the database is down.

        The database may still be starting, and the worker can wait for it.
        """
        try:
            self._jobs.core.check_tables()
        except Exception as error:
            if not is_outage(error):
                raise
            self._backend.log.warning("the worker starts without its database: %s", error)

    def stop(self) -> None:
        self._runtime.threadsafe()(self._stop)

    def finish(self) -> None:
        """Stop the worker, and wait for the running jobs.

        If an error has stopped a schedule or timer set, this raises that error.
        """
        self._is_stopping = True
        self._backend.wait(self._until_stopped())

    def _stop(self) -> None:
        self._is_stopping = True
        for each in self._services:
            each.stop()
        self._changed.notify()

    async def _until_stopped(self) -> None:
        waiter = Waiter(self._backend.context)
        try:
            for each in self._services:
                waiter.add(each)
            if self._is_stopping:
                waiter.stop()
            await waiter.wait()
            await self._changed.until(lambda: self._services or self._is_stopping)
        finally:
            try:
                for outbox in self._jobs.core.outboxes:
                    await outbox.stop_relay()
            finally:
                self._services = []
                self._is_running = False
                self._is_stopping = False
