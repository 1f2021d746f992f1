from queue import SimpleQueue
from typing import Any, get_args

import click

from uring.cli.command_job import COMMAND, KEEP_OUTPUT, CommandJob, retry_options
from uring.cli.command_under_lock import Holder, Output, run_command
from uring.cli.commands.lock import NAME, TTL
from uring.cli.commands.run import reaping_orphans, require_executable
from uring.cli.runs_command import RunsCommand
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client.sync import Client
from uring.core.recipes.jobs.schedules.state import Missed
from uring.utils.inputs.units import parse_duration


@click.command(cls=RunsCommand)
@NAME
@click.argument("expression")
@COMMAND
@click.option("--zone", default="UTC", show_default=True, help="The time zone of EXPRESSION.")
@click.option(
    "--missed",
    type=click.Choice(get_args(Missed)),
    default="last",
    show_default=True,
    help="Which missed runs to catch up on.",
)
@retry_options
@KEEP_OUTPUT
@TTL
@reaping_orphans
@with_client
def cron(
    client: Client,
    settings: Settings,
    name: str,
    expression: str,
    command: tuple[str, ...],
    keep_output: bool,
    **options: Any,
) -> None:
    """Run COMMAND on a schedule shared by several machines.  Only one machine executes each run.

    For example: uring cron backup "0 3 * * *" -- ./backup.sh

    EXPRESSION is a cron expression, with an optional first field for seconds, or an interval like
    5m.  A run fails if COMMAND's exit code is nonzero.  If this process dies during a run, COMMAND
    is stopped and another process retries the run.  On SIGTERM, "uring cron" waits for COMMAND to
    finish.

    COMMAND receives the environment variables URING_DUE (ISO 8601), URING_ATTEMPT, URING_RUN_ID
    (the same for all attempts of a run), URING_LOCK_TOKEN and URING_LOCK_KEY.

    COMMAND is stopped in the same way as with "uring lock", and no other run starts until it has
    exited.  With --keep-output, a failed attempt's traceback includes the last 1,900 bytes of
    standard output and error, unless the attempt timed out.  Anyone who can read the keys under
    schedules/ can see that output.
    """
    try:
        options["every"] = parse_duration(expression)
    except ValueError:
        options["cron"] = expression
    schedule = client.schedule(name, **options)
    require_executable(command[0])

    def execute(run: Holder, variables: dict[str, str], output: Output) -> int:
        return run_command(run, options["ttl"], command, variables, SimpleQueue(), output)

    job = CommandJob(command[0], execute, keep_output)
    job.attach(schedule, "uring cron")
    schedule.run(job.attempt)
