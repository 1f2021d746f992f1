"""The ``manage.py uring_worker`` command, which runs the project's schedules and timers."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from threading import Event, Thread
from typing import Any

from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.db import OperationalError

from uring.client.health import worker_health
from uring.client.problems import Problem
from uring.client.sync import Schedule, Timers
from uring.client.wrappers import core_of
from uring.errors import UringError
from uring.integrations.django.assignment_sets import item_handlers
from uring.integrations.django.databases import outbox_databases, unpooled
from uring.integrations.django.health_check import health
from uring.integrations.django.lazy_client import client, context
from uring.integrations.django.models import Fence, ItemOutbox
from uring.integrations.django.outbox import start_relay
from uring.integrations.django.registry import add_job_hooks, jobs
from uring.integrations.health_port import LOOPBACK, serving_probes
from uring.integrations.sql.database_errors import is_outage
from uring.integrations.sql.item_service import ItemService

INTERRUPTED = 130
"""The conventional exit code for a process stopped by Ctrl-C."""
_LOOK_SECONDS = 1.0


class Command(BaseCommand):
    help = (
        "Runs the schedules and the handlers of timers and items that the modules jobs.py "
        "declare, and relays the outbox. On SIGTERM, it finishes the running jobs and exits."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument(
            "--health-file",
            type=Path,
            help="Touch this file every second while the worker is healthy; else delete it.",
        )
        parser.add_argument(
            "--health-port", type=int, help="Answer GET /readyz and GET /livez on this port."
        )
        parser.add_argument(
            "--health-host",
            default=LOOPBACK,
            help=f"The address on which the health port listens (default: {LOOPBACK}).",
        )

    def handle(self, *arguments: Any, **options: Any) -> None:
        if not jobs and not item_handlers:
            raise CommandError(
                "there are no jobs; declare them with @schedule, @timers(...).handler or "
                "@assignments(...).handler in the jobs.py module of an app in INSTALLED_APPS"
            )
        try:
            with _health_port(options["health_host"], options["health_port"]):
                self._check_tables()
                add_job_hooks()
                with client, _health_file(options["health_file"]) as report_health:
                    self._run(options["verbosity"], report_health)
        except UringError as error:
            raise CommandError(f"cannot use the cluster: {error}") from None
        except KeyboardInterrupt:
            raise SystemExit(INTERRUPTED) from None

    def _check_tables(self) -> None:
        """Fail at startup if a migration is missing, but only warn if a database is down.

        The database may still be starting, and the worker can wait for it.
        """
        needed = {(job.using, Fence._meta.db_table) for job in jobs if job.atomic}
        needed |= {
            (each.using, ItemOutbox._meta.db_table)
            for each in item_handlers
            if each.using in outbox_databases()
        }
        for using, table in sorted(needed):
            connection = unpooled(using)  # a pool would hide why it cannot connect
            try:
                tables = connection.introspection.table_names()
            except OperationalError as error:
                if not is_outage(error):
                    raise CommandError(f"cannot use the database {using!r}: {error}") from None
                self.stderr.write(f"The worker starts without the database {using!r}: {error}")
                continue
            finally:
                connection.close()
            if table not in tables:
                raise CommandError(
                    f"the database {using!r} has no table {table}; "
                    f"run manage.py migrate --database {using}"
                )

    def _run(self, verbosity: int, report_health: Callable[[], None]) -> None:
        started: list[Schedule | Timers | ItemService] = []
        is_stopping = Event()
        known = set(_declared_titles())

        def stop() -> None:
            is_stopping.set()
            for each in started:
                each.stop()

        def monitor() -> None:
            while not is_stopping.wait(_LOOK_SECONDS):
                report_health()
                _report_late_declarations(known)
                # If an error has stopped one schedule or handler, stop the whole worker.  Otherwise
                # the process would keep running, and its supervisor would not notice the failure.
                if not all(core_of(each)._is_running for each in started):
                    stop()

        # Handle SIGTERM from the start, because the first job may already be running before
        # run_schedules() installs its own handler.
        with context.runtime.stopped_by_sigterm(stop):
            for job in jobs:
                started.append(job.start(job.work))
                if verbosity:
                    self.stdout.write(f"Running {job.title}")
            for handler in item_handlers:
                started.append(handler.start())
                if verbosity:
                    self.stdout.write(f"Running {handler.title}")
            self.stdout.flush()
            start_relay()
            if is_stopping.is_set():
                stop()
            Thread(target=monitor, daemon=True).start()
            client.run_schedules()


def _declared_titles() -> list[str]:
    return [job.title for job in jobs] + [handler.title for handler in item_handlers]


def _report_late_declarations(known: set[str]) -> None:
    """Report each job that is not in ``known``, and add it.

    Such a job is not started, because it has not passed the system checks.
    """
    for title in _declared_titles():
        if title not in known:
            known.add(title)
            Problem(context, title, fails_health=False).report(
                "does not run, because it was declared after the worker started; import its module "
                "in the jobs.py of an installed app"
            )


@contextmanager
def _health_port(host: str, port: int | None) -> Iterator[None]:
    ready = partial(worker_health, context, health)
    with ExitStack() as stack:
        try:
            stack.enter_context(serving_probes(host, port, ready, context.runtime.threadsafe()))
        except (OSError, ValueError) as error:
            raise CommandError(f"cannot use --health-port: {error}") from None
        yield


@contextmanager
def _health_file(path: Path | None) -> Iterator[Callable[[], None]]:
    """Yield a function that touches the file if the worker is healthy, or else deletes it."""
    if path is None:
        yield lambda: None
        return

    def report() -> None:
        # If the file cannot be touched, the probe fails, which is the right outcome.
        with suppress(OSError):
            if worker_health(context, client.health):
                path.touch()
            else:
                path.unlink()

    try:
        path.touch()
        path.unlink()
    except OSError as error:
        raise CommandError(f"cannot write --health-file: {error}") from None
    try:
        yield report
    finally:
        path.unlink(missing_ok=True)
