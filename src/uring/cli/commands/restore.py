"""The command ``uring restore``."""

from __future__ import annotations

import time
from pathlib import Path

import click

from uring.cli.commands.backup import file_errors
from uring.cli.output import fields, local_time, show, show_text
from uring.cli.parameter_types import UserPath
from uring.cli.progress import progress_bar, warn
from uring.cli.settings import Settings
from uring.raft_node.backup.contents import Contents, find_fuller, read_contents
from uring.server import restore as restoring
from uring.utils.inputs.addresses import without_scheme

CLOCK_SECONDS = 5.0
"""How many seconds a backup's timestamp may be in the future before WRONG_CLOCK is shown."""
WRONG_CLOCK = (
    "According to this machine's clock, the backup is from the future.  Fencing tokens are taken "
    "from this clock, and may be smaller than those after an earlier restore: correct the clock, "
    "empty the data directory, and restore again."
)
OLD_TOKENS = (
    "the new cluster has the backup's access tokens.  Tokens that were removed since are valid "
    "again, and newer ones are missing.  If the backup has none, anyone who can connect has full "
    'access.  Check "uring token list" before you let clients in.'
)


@click.command()
@click.argument("file", type=UserPath(exists=True, dir_okay=False, path_type=Path))
@click.option("--id", "node_id", type=click.IntRange(1, 2**63 - 1), help="ID of the new node.")
@click.option("--advertise", metavar="HOST:PORT", help="Address of the new node.")
@click.option(
    "--data-dir",
    type=UserPath(path_type=Path),
    help="A new or empty directory.  [default: raft-leveldb-<id>]",
)
@click.option("--check", is_flag=True, help="Verify the backup without restoring it.")
@click.pass_obj
def restore(
    settings: Settings,
    file: Path,
    node_id: int | None,
    advertise: str | None,
    data_dir: Path | None,
    check: bool,
) -> None:
    """Create the data directory of a new single-node cluster from the backup FILE.

    The command first shows the backup's cluster, time and key count.  The command warns you if
    another backup in FILE's directory has far more data.
    """
    with file_errors(file):
        if check:
            contents = _preview(settings, file)
            manifest = contents.manifest
            done = f"{file}: complete; cluster"
            keys: int | None = contents.keys
        elif node_id is None or advertise is None:
            raise click.UsageError("name the new node: --id 1 --advertise HOST:PORT")
        else:
            directory = data_dir or Path(f"raft-leveldb-{node_id}")
            address = without_scheme(advertise)
            # The preview reads the whole file.  Skip it for a pipe, which can be read only once.
            keys = _preview(settings, file).keys if file.is_file() else None
            with progress_bar("restoring", file.stat().st_size, "bytes") as progress:
                manifest = restoring.restore_file(file, directory, node_id, address, progress)
            if time.time() < manifest.taken - CLOCK_SECONDS:
                click.echo(WRONG_CLOCK, err=True)
            warn(OLD_TOKENS)
            done = f"{directory}: restored from a backup of cluster"
    result = {"file": str(file), **fields(manifest, "cluster", "revision", "taken"), "keys": keys}
    show(settings, result, f"{done} {manifest.cluster}, revision {manifest.revision}")


def _preview(settings: Settings, file: Path) -> Contents:
    """Verify a backup, show what it contains, and warn if it is probably the wrong one."""
    with progress_bar("checking", file.stat().st_size, "bytes") as progress:
        contents = read_contents(file, progress)
    if not settings.json:
        show_text(_describe(contents))
    if fuller := find_fuller(contents):
        warn(
            f"this backup {'has far fewer keys than' if contents.keys else 'is empty, unlike'} "
            f"{_describe(fuller)}.  A node that loses its disk can create a new, empty cluster "
            "and back that up.  If you need those keys, restore that file into an empty "
            "directory instead."
        )
    return contents


def _describe(contents: Contents) -> str:
    manifest = contents.manifest
    keys = f"{contents.keys:,} key{'' if contents.keys == 1 else 's'}"
    return (
        f"{contents.path}: {keys} of cluster {manifest.cluster[:8]}, backed up by node "
        f"{manifest.node} at {local_time(manifest.taken)}"
    )
