from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from threading import Semaphore
from typing import Any

import click

from uring.cli.checkpoint_file import CheckpointFile
from uring.cli.command_job import (
    COMMAND,
    KEEP_OUTPUT,
    CommandFailed,
    CommandJob,
    as_json,
    combined,
    retry_options,
)
from uring.cli.command_under_lock import GRACE_SECONDS, BackgroundCommands, Output
from uring.cli.commands.lock import TTL
from uring.cli.commands.run import reaping_orphans, require_executable
from uring.cli.exit_codes import NOT_FOUND, Stop
from uring.cli.parameter_types import Duration
from uring.cli.runs_command import RunsCommand
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client.internal import advise_when_full
from uring.client.jobs.timers.limits import CONCURRENCY_MAX
from uring.client.sync import Assignment, Client, Partition
from uring.core.recipes import checkpoints
from uring.core.recipes.argument_checks import CONCURRENCY
from uring.core.recipes.items import DEFAULT_COUNT
from uring.errors import NotFound
from uring.utils.system import open_files

PROCESSES = 256
"""The default of --max-processes."""
FILES_PER_PROCESS = 10
"""The descriptors that a command can need here, for its checkpoints, its output and its start."""
_REMEDY = "start more workers, or raise --max-processes"

_command_options = combined(
    click.argument("set_name", metavar="SET"),
    COMMAND,
    click.option(
        "--kill-after",
        type=Duration(0),
        default=f"{GRACE_SECONDS:g}s",
        show_default=True,
        help="The time between SIGTERM and SIGKILL.",
    ),
    KEEP_OUTPUT,
    TTL,
)
_worker_options = combined(
    click.option(
        "--max-processes",
        type=click.IntRange(1),
        default=PROCESSES,
        show_default=True,
        help="The most commands at a time.  Further work is reported as failing.",
    ),
    click.option("--worker", metavar="NAME", help="Keep this worker's share across a restart."),
    click.option(
        "--grace",
        type=Duration(0),
        default="30s",
        show_default=True,
        help="How long a named worker's share stays reserved after it has stopped.",
    ),
    click.option(
        "--weight",
        type=click.IntRange(1),
        default=1,
        show_default=True,
        help="The size of this worker's share, relative to the others.",
    ),
    click.option("--zone", default="", help="This worker's location, for other clients."),
    click.option("--value", default="", help="Any text for other clients, such as an address."),
)


@click.group()
@click.pass_obj
def work(settings: Settings) -> None:
    """Run one process of COMMAND for each item, partition or timer that this worker gets.

    COMMAND gets its fencing token in URING_LOCK_TOKEN.  To stop it, its processes get SIGTERM, and
    SIGKILL after --kill-after, or before the lease can expire.  Work moves only when all of them
    have exited, except for those that have called setsid.  See "uring docs other-languages".
    """
    settings.accepts_etcd = True


@work.command(cls=RunsCommand)
@_command_options
@click.option(
    "--count",
    type=click.IntRange(1),
    default=DEFAULT_COUNT,
    show_default=True,
    help="The number of partitions of a new set.",
)
@_worker_options
@reaping_orphans
@with_client
def items(
    client: Client,
    settings: Settings,
    set_name: str,
    command: tuple[str, ...],
    kill_after: float,
    keep_output: bool,
    max_processes: int,
    **options: Any,
) -> None:
    """Keep COMMAND running for each item of SET that this worker owns.

    For example: uring work items feeds -- ./poll

    COMMAND gets URING_ITEM, URING_DATA (JSON) and URING_CHECKPOINT.  To save a checkpoint, it
    writes a line to the file URING_CHECKPOINT_FILE.  If it exits, it is restarted with backoff.
    """
    worker = client.assignments(set_name, **options)
    advise_when_full(worker, _REMEDY)

    def keys_of(item: Assignment[Any]) -> list[str]:
        return checkpoints.item_keys(set_name, item.name)

    def serve(item: Assignment[Any]) -> None:
        variables = {"URING_ITEM": item.name, "URING_DATA": as_json(item.data)}
        job.serve(item, variables, may_finish=False)

    with _started(command, options["ttl"], kill_after, max_processes) as commands:
        execute = _with_checkpoints(client, commands, keys_of, options["ttl"])
        job = CommandJob(command[0], execute, keep_output)
        job.attach(worker, "uring work")
        worker.run(serve, max_items=max_processes)


@work.command(cls=RunsCommand)
@_command_options
@click.option("--count", type=click.IntRange(1), help="The number of partitions of a new set.")
@_worker_options
@reaping_orphans
@with_client
def partitions(
    client: Client,
    settings: Settings,
    set_name: str,
    command: tuple[str, ...],
    kill_after: float,
    keep_output: bool,
    max_processes: int,
    **options: Any,
) -> None:
    """Keep COMMAND running for each partition of SET that this worker owns.

    For example: uring work partitions mail --count 16 -- ./send

    COMMAND gets URING_PARTITION, URING_PARTITION_COUNT and URING_CHECKPOINT.  To save a checkpoint,
    it writes a line to the file URING_CHECKPOINT_FILE.  If it exits with 0, it is restarted after a
    second, and otherwise with backoff.
    """
    worker = client.partitions(set_name, **options)
    room = Semaphore(max_processes)

    def keys_of(part: Partition) -> list[str]:
        return checkpoints.partition_keys(set_name, part.count, part.number)

    def serve(part: Partition) -> None:
        variables = {"URING_PARTITION": str(part.number), "URING_PARTITION_COUNT": str(part.count)}
        if not room.acquire(blocking=False):
            raise CommandFailed(f"this worker already runs {max_processes} commands; {_REMEDY}")
        try:
            job.serve(part, variables, may_finish=True)
        finally:
            room.release()

    with _started(command, options["ttl"], kill_after, max_processes) as commands:
        execute = _with_checkpoints(client, commands, keys_of, options["ttl"])
        job = CommandJob(command[0], execute, keep_output)
        job.attach(worker, "uring work")
        try:
            worker.run(serve)
        except NotFound:
            if options["count"] is not None:
                raise
            text = f"there are no partitions {set_name!r}; to create them, pass --count"
            raise Stop(NOT_FOUND, text) from None


@work.command(cls=RunsCommand)
@_command_options
@click.option(
    "--concurrency",
    type=click.IntRange(1, CONCURRENCY_MAX),
    default=CONCURRENCY,
    show_default=True,
    help="The most commands at a time.",
)
@retry_options
@click.option(
    "--backoff",
    type=Duration(0),
    nargs=2,
    metavar="FIRST LONGEST",
    help="The delays between retries.",
)
@click.option(
    "--per-key",
    type=click.IntRange(1),
    metavar="N",
    help="The most runs of one concurrency key at a time, in all workers.",
)
@click.option(
    "--rate-limit",
    type=(str, float, Duration(0.001)),
    metavar="NAME RATE PER",
    help="Start at most RATE attempts in the time PER, in all workers, as in: mail 100 1m",
)
@click.option(
    "--burst",
    type=click.IntRange(1),
    metavar="N",
    help="How many attempts --rate-limit allows together after an idle period.  [default: 1]",
)
@click.option("--keep", type=Duration(0), help="How long the set keeps a history of attempts.")
@click.option(
    "--shutdown-timeout",
    type=Duration(0),
    help="How long after SIGTERM the commands are stopped.  [default: they can finish]",
)
@reaping_orphans
@with_client
def timers(
    client: Client,
    settings: Settings,
    set_name: str,
    command: tuple[str, ...],
    kill_after: float,
    keep_output: bool,
    ttl: float,
    keep: float | None,
    rate_limit: tuple[str, float, float] | None,
    burst: int | None,
    **options: Any,
) -> None:
    """Run COMMAND for each due timer of SET that this worker claims.

    For example: uring work timers reminders --retries 3 -- ./remind.sh

    COMMAND gets URING_TIMER, URING_DATA (JSON), URING_DUE (ISO 8601), URING_ATTEMPT and
    URING_RUN_ID (the same for all attempts of a run).  An attempt fails if the exit code is
    nonzero.  SIGTERM lets the commands finish.  Ctrl-C stops them, and another worker retries them.
    """
    worker = client.timers(set_name, ttl=ttl, keep=keep)
    if rate_limit is not None:
        options["rate_limit"] = client.rate_limit(*rate_limit, burst=burst or 1)
    elif burst is not None:
        raise click.UsageError("--burst needs --rate-limit")
    with _started(command, ttl, kill_after, options["concurrency"]) as commands:
        job = CommandJob(command[0], commands.run, keep_output)
        job.attach(worker, "uring work", interrupts=True)
        worker.run(job.attempt, **options)


@contextmanager
def _started(
    command: Sequence[str], ttl: float, kill_after: float, processes: int
) -> Iterator[BackgroundCommands]:
    require_executable(command[0])
    if open_files.present_limit() < (processes + 10) * FILES_PER_PROCESS:
        open_files.raise_limit()
    commands = BackgroundCommands(command, ttl, kill_after)
    with commands.guard:
        yield commands


def _with_checkpoints(
    client: Client, commands: BackgroundCommands, keys_of: Callable[[Any], list[str]], ttl: float
) -> Callable[[Any, dict[str, str], Output], int]:
    def execute(
        share: Assignment[Any] | Partition, variables: dict[str, str], output: Output
    ) -> int:
        file = CheckpointFile(client, share, keys_of(share), ttl)
        variables["URING_CHECKPOINT"] = file.load()
        with file.opened(commands.guard.folder_prefix) as (path, pipe):
            variables["URING_CHECKPOINT_FILE"] = path
            return commands.run(share, variables, output, [pipe])

    return execute
