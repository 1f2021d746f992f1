"""The command ``uring cron``."""

from __future__ import annotations

import signal
import sys
from typing import Any, get_args

import click
from twisted.internet.defer import CancelledError
from twisted.logger import (
    FilteringLogObserver,
    LogLevel,
    LogLevelFilterPredicate,
    formatEvent,
    globalLogBeginner,
)

from uring.cli.command_under_lock import run_command
from uring.cli.executable import reaping_orphans, require_executable
from uring.cli.exit_codes import BY_SIGNAL
from uring.cli.lock_and_elect import NAME, TTL
from uring.cli.parameters import Duration
from uring.cli.settings import Settings
from uring.cli.with_client import with_twisted_client
from uring.client import Client, Run
from uring.inputs.units import parse_duration
from uring.recipes.schedules.state import Missed

_STOPPED = {BY_SIGNAL + each for each in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)}
"""Exit codes of a command that has got the signal which also ends this process."""


class CommandFailed(Exception):
    """The exit code of the command was not 0."""


@click.command()
@NAME
@click.argument("expression")
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@click.option("--zone", default="UTC", show_default=True, help="The time zone of EXPRESSION.")
@click.option(
    "--missed",
    type=click.Choice(get_args(Missed)),
    default="last",
    show_default=True,
    help="Which of the times at which nobody could run are run later.",
)
@click.option(
    "--retries",
    type=click.IntRange(0),
    default=0,
    show_default=True,
    help="How often a failed run is repeated.",
)
@click.option(
    "--max-attempts",
    type=click.IntRange(1),
    metavar="N",
    help="Give a run up after N attempts, also if they have ended this process.",
)
@click.option(
    "--time-limit", type=Duration(0.001), help="Stop COMMAND after this time; the run has failed."
)
@TTL
@reaping_orphans
@with_twisted_client
async def cron(
    client: Client,
    settings: Settings,
    name: str,
    expression: str,
    command: tuple[str, ...],
    **options: Any,
) -> None:
    """Run COMMAND at the times of EXPRESSION, on one of the machines that run this.

    For example: uring cron backup "0 3 * * *" -- ./backup.sh

    EXPRESSION is that of cron, with an optional first field for seconds, or an interval like 5m.
    A run has failed if the exit code is not 0.  If this process dies during a run, COMMAND is
    stopped, and another process repeats the run.  SIGTERM waits for COMMAND.

    COMMAND gets the variables URING_DUE (ISO 8601), URING_ATTEMPT, URING_RUN_ID (the same for all
    attempts of a run), URING_LOCK_TOKEN and URING_LOCK_KEY.
    """
    try:
        options["every"] = parse_duration(expression)
    except ValueError:
        options["cron"] = expression
    schedule = client.schedule(name, **options)
    require_executable(command[0])
    _print_warnings()

    async def job(run: Run) -> None:
        variables = {"URING_DUE": run.due.isoformat(), "URING_ATTEMPT": str(run.attempt)}
        variables["URING_RUN_ID"] = run.id
        code = await run_command(run, options["ttl"], command, variables)
        if code in _STOPPED and schedule.is_stopping:
            raise CancelledError  # another process repeats the run
        if code:
            raise CommandFailed(f"{command[0]} has ended with exit code {code}")

    running = client._context.runtime.start(schedule.run(job))
    try:
        await running.finish()
    except CancelledError:  # the reactor is stopping, and has stopped the schedule
        running.result()


def _print_warnings() -> None:
    def show(event: dict[str, Any]) -> None:
        failure = event.get("log_failure")
        reason = "" if failure is None else f": {failure.getErrorMessage()}"
        print(f"uring cron: {formatEvent(event)}{reason}", file=sys.stderr, flush=True)

    observer = FilteringLogObserver(show, [LogLevelFilterPredicate(LogLevel.warn)])  # type: ignore[arg-type,list-item]
    globalLogBeginner.beginLoggingTo([observer], redirectStandardIO=False)
