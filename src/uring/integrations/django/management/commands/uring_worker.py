"""The ``manage.py uring_worker`` command, which runs the project's schedules and timers."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError, CommandParser

from uring.errors import UringError
from uring.integrations.application.jobs import Job
from uring.integrations.application.probes import LOOPBACK
from uring.integrations.application.worker import Worker
from uring.integrations.django.project import add_job_hooks, project

INTERRUPTED = 130
"""The conventional exit code for a process stopped by Ctrl-C."""


class Command(BaseCommand):
    help = (
        "Runs the schedules and the handlers of timers and items that the modules jobs.py "
        "declare, and relays the outbox. On SIGTERM, it finishes the running jobs and exits."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument(
            "--only",
            action="append",
            metavar="NAME",
            help="Run only this schedule, timer set or item set. You can repeat the option.",
        )
        parser.add_argument(
            "--shutdown-timeout",
            type=float,
            metavar="SECONDS",
            help="Interrupt the running jobs this long after SIGTERM (default: let them finish).",
        )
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
        if not project.registry.jobs:
            raise CommandError(
                "there are no jobs; declare them with @schedule, @timers(...).handler or "
                "@assignments(...).handler in the jobs.py module of an app in INSTALLED_APPS"
            )

        def announce(job: Job) -> None:
            if options["verbosity"]:
                self.stdout.write(f"Running {job.title}")
                self.stdout.flush()

        try:
            worker = Worker(project, options["shutdown_timeout"], announce)
            only = worker.check_names(options["only"])
        except ValueError as error:
            raise CommandError(error) from None
        port = worker.health_port(options["health_host"], options["health_port"])
        file = worker.health_file(options["health_file"])
        try:
            add_job_hooks()
            with project.client:
                worker.run(
                    _probe("use --health-port", port),
                    _probe("write --health-file", file),
                    only=only,
                )
        except ImproperlyConfigured as error:
            raise CommandError(error) from None
        except UringError as error:
            raise CommandError(f"cannot use the cluster: {error}") from None
        except KeyboardInterrupt:
            raise SystemExit(INTERRUPTED) from None


@contextmanager
def _probe(action: str, probe: AbstractContextManager[None]) -> Iterator[None]:
    with ExitStack() as stack:
        try:
            stack.enter_context(probe)
        except (OSError, ValueError) as error:
            raise CommandError(f"cannot {action}: {error}") from None
        yield
