"""Runs an application's jobs, and relays its outboxes to the cluster."""

import math
import os
from collections.abc import Awaitable, Callable, Collection, Iterable
from contextlib import AbstractContextManager, ExitStack
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

from uring.client import Health
from uring.client.health import worker_health
from uring.client.internal import limit_shutdown
from uring.client.jobs.background import BackgroundWorker
from uring.client.jobs.lifecycle import Service, Waiter
from uring.client.problems import Problem
from uring.client.wrappers import core_of
from uring.core.recipes.argument_checks import check_timeout
from uring.integrations.application.base import Application
from uring.integrations.application.jobs import Job
from uring.integrations.application.probes import serving_probes, touching_file
from uring.integrations.sql.outbox import Outbox
from uring.utils.runtime.base import Condition

CLEAN_UP_SECONDS = 1.0
"""How long after ``shutdown_timeout`` the worker still waits for its relays and detectors."""
CLEAN_UP_SECONDS_MIN = 0.05
"""The time that they get if the jobs have used up all of that."""


class Worker:
    def __init__(
        self,
        application: Application[Any],
        shutdown_timeout: float | timedelta | None = None,
        on_start: Callable[[Job], object] = lambda job: None,
    ) -> None:
        self._application = application
        self._shutdown_timeout = check_timeout("shutdown_timeout", shutdown_timeout)
        self._only: Collection[str] | None = None
        self._on_start = on_start
        self._context = application.context
        self._runtime = application.context.runtime
        self._backend = application.backend
        self._known_jobs: set[Job] = set()
        self._services: list[Service] = []
        self._relayed: list[Outbox] = []
        self._waiter: Waiter | None = None
        self._changed = Condition(self._runtime)
        self._in_loop: Callable[[Callable[[], object]], None] | None = None
        self._process: int | None = None
        self._has_new_jobs = False
        self._is_stopping = False
        self._deadline = math.inf

    @property
    def _is_running(self) -> bool:
        """Whether the worker is running here.  A forked child does not inherit its threads."""
        return self._process == os.getpid()

    def health_port(self, host: str, port: int | None) -> AbstractContextManager[None]:
        health = self._for_probe(self._application.health)
        return serving_probes(host, port, health, self._runtime.threadsafe())

    def health_file(self, path: str | Path | None) -> AbstractContextManager[None]:
        health = self._for_probe(self._application.client.health)
        return touching_file(None if path is None else Path(path), health)

    def _for_probe(self, health: Callable[[], Health]) -> Callable[[], Health]:
        def probe() -> Health:
            if self._is_stopping or (self._waiter is not None and self._waiter.is_stopping):
                return Health(["the worker is shutting down"])
            # worker_health() reports unhealthy until the cluster has responded once.  A worker
            # without jobs only relays the outbox, and may never send a request, so it skips that.
            has_jobs = any(map(self._is_selected, self._application.registry.jobs))
            return worker_health(self._context, health) if has_jobs else health()

        return self._application.for_threads(probe)

    def check_names(self, only: Iterable[str] | None) -> frozenset[str] | None:
        """Validate the names of the schedules and sets to which a run is restricted."""
        if only is None:
            return None
        if isinstance(only, str):
            raise TypeError(f"only must be a list of names, such as [{only!r}]")
        names = frozenset(only)
        if not names:
            raise ValueError("only is empty, so no job would run; pass None to run all of them")
        known = sorted({job.name for job in self._application.registry.jobs})
        if unknown := names.difference(known):
            raise ValueError(
                f"no schedule, and no set with a handler, is called {min(map(repr, unknown))}; "
                f"the names, without the prefix, are: {', '.join(known)}"
            )
        return names

    def run(self, *probes: AbstractContextManager[None], only: Iterable[str] | None = None) -> None:
        """Run until SIGTERM or :meth:`stop`, with ``probes`` entered meanwhile."""
        self._mark_running(self.check_names(only))
        try:
            with self._runtime.stopped_by_sigterm(self.stop), ExitStack() as block:
                for each in probes:
                    block.enter_context(each)
                self._start()
                self._backend.wait(self._until_stopped())
        finally:
            self._process = None

    def start(self) -> None:
        self._mark_running(None)
        self._start()

    def _mark_running(self, only: Collection[str] | None) -> None:
        if self._is_running:
            raise RuntimeError("the worker of this database is already running")
        self._is_stopping = False
        self._deadline = math.inf
        self._only = only
        self._known_jobs = set()
        self._services = []
        self._waiter = None
        self._application.registry.on_change = self._note_declaration
        self._in_loop = self._runtime.threadsafe()
        self._process = os.getpid()

    def _start(self) -> None:
        try:
            self._application.check_tables()
            self._start_declared()
            self._backend.wait(self._begin_following())
        except BaseException:
            self.finish()
            raise

    def _start_declared(self, *, are_late: bool = False) -> None:
        """Start the jobs and relays that are not running yet."""
        self._has_new_jobs = False
        for job in list(self._application.registry.jobs):
            if job not in self._known_jobs and self._is_selected(job):
                self._known_jobs.add(job)
                if not are_late or self._passes_checks(job):
                    self._start_job(job)
        self._relayed = self._application.start_relays()

    def _is_selected(self, job: Job) -> bool:
        return self._only is None or job.name in self._only

    def _start_job(self, job: Job) -> None:
        if (service := job.start()) is not None:
            limit_shutdown(service, self._shutdown_timeout)
            self._services.append(core_of(service))
        self._on_start(job)

    def _passes_checks(self, job: Job) -> bool:
        """Check a job that was declared too late for the framework's own checks."""
        try:
            job.check()
            job.check_unique()
        except Exception as error:
            Problem(self._context, job.title, fails_health=False).report(f"does not run: {error}")
            return False
        return True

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
                    await self._backend.in_background(partial(self._start_declared, are_late=True))
                finally:
                    self._add_to_waiter()
                    if follower.is_stopping:
                        self._stop_services()

        def interrupt() -> None:
            self._set_deadline()  # this service is stopped whatever has caused the shutdown
            self._changed.notify()

        title = "the jobs declared after the start"
        follower = BackgroundWorker(self._context, title, follow, interrupt)
        self._services.append(follower)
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
        for each in list(self._services):
            each.stop()
        if self._waiter is not None:
            self._waiter.stop()

    def _add_to_waiter(self) -> None:
        if self._waiter is not None:
            for each in list(self._services):
                self._waiter.add(each)

    def _set_deadline(self) -> None:
        if self._shutdown_timeout is not None and self._deadline == math.inf:
            self._deadline = self._runtime.seconds() + self._shutdown_timeout + CLEAN_UP_SECONDS

    async def _stop_relays_and_detectors(self) -> None:
        """Stop the relays first, because a detector has to count their last changes."""
        self._set_deadline()
        try:
            await self._until_deadline(each.stop_relay() for each in self._relayed)
        finally:
            await self._until_deadline(each.stop() for each in self._application.open_detectors())

    async def _until_deadline(self, stops: Iterable[Awaitable[None]]) -> None:
        """Run ``stops`` concurrently, and cancel those that still wait at the deadline."""
        runtime = self._runtime
        deadline = max(self._deadline, runtime.seconds() + CLEAN_UP_SECONDS_MIN)
        tasks = [runtime.start(each) for each in stops]
        try:
            for task in tasks:
                if await task.wait(None if deadline == math.inf else deadline - runtime.seconds()):
                    task.result()
        finally:
            for task in tasks:
                task.cancel()
                await task.wait()

    async def _until_stopped(self) -> None:
        waiter = Waiter(self._context, self._shutdown_timeout)
        self._waiter = waiter
        try:
            self._add_to_waiter()
            if self._is_stopping:
                waiter.stop()
            await (waiter.wait_for_all() if self._application.owns_client else waiter.wait())
        finally:
            try:
                await self._stop_relays_and_detectors()
            finally:
                self._services = []
                self._waiter = None
                self._process = None
