"""The command ``uring ring restore``."""

import os
import re
from pathlib import Path

import click

from uring.cli.parameter_types import Duration, Parsed, UserPath, parse_time
from uring.cli.rings.with_ring import named_ring_option
from uring.cli.settings import Settings
from uring.cli.with_client import with_settings
from uring.client.ring_files.backups.shared.location import locate
from uring.core.recipes.rings.fields import SIZE_MAX

_UNIX_TIME = re.compile(r"[0-9]{9,10}(\.[0-9]+)?")


class BackupLocation(UserPath):
    """A folder's path, or a bucket's URL."""

    def convert(
        self,
        value: str | os.PathLike[str],
        param: click.Parameter | None,
        context: click.Context | None,
    ) -> str:
        try:
            return locate(super().convert(value, param, context))
        except ValueError as error:
            self.fail(str(error), param, context)


def _parse_vnodes(text: str) -> list[int]:
    vnodes: list[int] = []
    for part in text.split(","):
        found = re.fullmatch(r"([0-9]{1,9})(?:-([0-9]{1,9}))?", part.strip())
        if found is None or not int(found[1]) <= int(found[2] or found[1]) < SIZE_MAX:
            raise ValueError(f"{text!r} is not a vnode's number, or a list such as 0-3,7")
        vnodes += range(int(found[1]), int(found[2] or found[1]) + 1)
    return vnodes


def _parse_states(text: str) -> list[int]:
    if not re.fullmatch(r"[0-9]{1,18}(,[0-9]{1,18})*", text):
        raise ValueError(f"{text!r} is not a state's number, or a list such as 12,7")
    return [int(each) for each in text.split(",")]


def parse_before(text: str) -> float:
    if _UNIX_TIME.fullmatch(text):
        return float(text)
    try:
        return parse_time(text).timestamp()
    except OverflowError:
        raise ValueError(f"{text!r} is too far in the past or in the future") from None


@click.command()
@click.argument("backup", type=BackupLocation())
@click.argument("target", type=UserPath(), required=False)
@named_ring_option
@click.option(
    "--worker", metavar="NAME", help="Only this worker's vnodes.  This needs the cluster."
)
@click.option(
    "--vnode",
    "vnodes",
    type=Parsed("vnodes", _parse_vnodes),
    multiple=True,
    metavar="N",
    help="Only this vnode, or a list such as 0-3,7.",
)
@click.option(
    "--before",
    type=Parsed("time", parse_before),
    help="Use the last state that is kept from before this time, such as 2030-01-31T08:00+01:00, "
    "or a Unix time.  Without an offset, it is local time.",
)
@click.option(
    "--state",
    "states",
    type=Parsed("states", _parse_states),
    metavar="N",
    help="Use the state of --vnode that has this number in --list.  For several vnodes, give one "
    "number for each, from the lowest vnode on, such as 12,7.",
)
@click.option("--check", is_flag=True, help="Verify the backup, but write nothing.  Omit TARGET.")
@click.option(
    "--max-age",
    type=Duration(least=1),
    help="With --check, also fail if a vnode's last complete backup is older, such as 5m.",
)
@click.option(
    "--list", "lists", is_flag=True, help="List the kept states of each vnode.  Omit TARGET."
)
@click.option(
    "--skip-damaged",
    is_flag=True,
    help="Leave out and name the files whose chunks are damaged, instead of failing.",
)
@with_settings
def restore(
    settings: Settings,
    backup: str,
    target: str | None,
    name: str,
    worker: str | None,
    vnodes: tuple[list[int], ...],
    before: float | None,
    states: list[int] | None,
    check: bool,
    max_age: float | None,
    lists: bool,
    skip_damaged: bool,
) -> None:
    """Restore a ring's files from the BACKUP of its FolderStorage into TARGET.

    BACKUP is a folder, or s3://BUCKET/PREFIX.  TARGET must be new or empty, and can then be a
    worker's root.  A new one gets mode 700.  Every file is verified, and if one is damaged, nothing
    is restored.  The command prints the time before which it has every write.  The workers can keep
    running.

    --check needs no cluster.  It fails if the backup is damaged, if a worker has found a damaged
    database, or if a file's backup is overdue.  To restore a vnode's last intact state although its
    newest manifest is damaged, pass the current time as --before.
    """
    # These need a POSIX system, unlike the other commands.
    from uring.cli.rings.restore.command import check_backup, list_backup, restore_backup
    from uring.cli.rings.restore.output import Selection

    if worker is not None and vnodes:
        raise click.UsageError("pass either --worker or --vnode")
    if [bool(target), check, lists].count(True) != 1:
        raise click.UsageError("pass either a TARGET to restore into, or --check, or --list")
    if max_age is not None and (not check or before is not None or states):
        raise click.UsageError(
            "--max-age needs --check, and cannot be combined with --before or --state"
        )
    if states and (before is not None or lists):
        raise click.UsageError("--state cannot be combined with --before or --list")
    numbers = [number for each in vnodes for number in each]
    if states and (len(states) != len(numbers) or numbers != sorted(set(numbers))):
        raise click.UsageError("--state needs --vnode in ascending order, and one number for each")
    by_vnode = dict(zip(numbers, states, strict=True)) if states else {}
    selection = Selection(backup, name, worker, sorted(set(numbers)), before, by_vnode)
    if target:
        restore_backup(settings, selection, Path(os.path.realpath(target)), skip_damaged)
    elif lists:
        list_backup(settings, selection)
    else:
        check_backup(settings, selection, max_age)
