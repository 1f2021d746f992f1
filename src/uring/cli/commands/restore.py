import os
import time
from pathlib import Path

import click

from uring.cli.commands.backup import file_errors
from uring.cli.output import fields, show, show_text
from uring.cli.parameter_types import UserPath
from uring.cli.progress import progress_bar, warn
from uring.cli.restore_target import NodeTarget, data_nearby, find_target
from uring.cli.settings import Settings
from uring.raft_node.backup.contents import (
    Contents,
    find_contradiction,
    find_fuller,
    newest_by_cluster,
    read_contents,
)
from uring.raft_node.store.directory import has_data
from uring.utils.inputs.escaping import one_line
from uring.utils.inputs.local_time import local_time
from uring.utils.system.file_checks import exists, is_dir, is_file

CLOCK_SECONDS = 5.0
"""How many seconds a backup's timestamp may be in the future before WRONG_CLOCK is shown."""
WRONG_CLOCK = (
    "According to this machine's clock, the backup is from the future.  Fencing tokens are taken "
    "from this clock, and may be smaller than those after an earlier restore: correct the clock, "
    "and restore again with --replace."
)
OLD_TOKENS = (
    "the new cluster has the backup's access tokens.  Tokens that were removed since are valid "
    "again, and newer ones are missing.  If the backup has none, the node serves only local "
    'clients.  Check "uring token list" before you let clients in.'
)
OTHER_MEMBERS = (
    "if the old cluster has other members, stop them and move their data away before you start "
    "this node.  Otherwise they remain a second cluster, which grants the same locks."
)


@click.command()
@click.argument("file", type=UserPath(exists=True, path_type=Path))
@click.option("--id", "node_id", type=click.IntRange(1, 2**63 - 1), help="ID of the new node.")
@click.option("--advertise", metavar="HOST:PORT", help="Address of the new node.")
@click.option(
    "--data-dir",
    type=UserPath(path_type=Path),
    help="The node's data directory, or the folder of `uring up -- COMMAND`.  "
    "[default: $URING_NODE_DIR or raft-leveldb-<id>]",
)
@click.option("--replace", is_flag=True, help="Set a stopped node's data aside, and replace it.")
@click.option("--check", is_flag=True, help="Verify the backup without restoring it.")
@click.pass_obj
def restore(
    settings: Settings,
    file: Path,
    node_id: int | None,
    advertise: str | None,
    data_dir: Path | None,
    replace: bool,
    check: bool,
) -> None:
    """Create the data directory of a new single-node cluster from the backup FILE.

    FILE can also be a folder, whose newest intact backup is then used.  Clusters that a restore or
    a recovery has replaced are skipped, and only one may remain.

    The command first shows the backup's cluster, time and key count.  The command warns you if
    another backup in FILE's directory has far more data.

    The node of `uring up -- COMMAND` needs neither --id nor --advertise.

    --replace refuses a running node, and needs room for both the old and the restored data.  Only
    when the restored data is complete does it move the old files to replaced-<time> in the data
    directory, where they stay until you delete them.  If the command is interrupted, run it again.
    If you run it as root, the files belong to the directory's owner.
    """
    replaced = None
    with file_errors(file):
        target = None if check else find_target(data_dir, node_id, advertise)
        keys = None
        # The preview reads the whole file.  Skip it for a pipe, which can be read only once.
        if check or is_file(file) or is_dir(file):
            contents = _preview(settings, file, verifies=check)
            file = contents.path
            manifest = contents.manifest
            keys = contents.keys
        done = f"{file}: complete; cluster"
        if target is not None:
            is_new = not exists(target.data)
            meant = data_nearby(target.data) if replace and not has_data(target.data) else None
            with progress_bar("restoring", file.stat().st_size, "bytes") as progress:
                restored = target.restore(file, replace, progress)
            manifest = restored.manifest
            replaced = restored.replaced and str(target.data / restored.replaced)
            if time.time() < manifest.taken - CLOCK_SECONDS:
                click.echo(WRONG_CLOCK, err=True)
            warn(OLD_TOKENS)
            if replaced and isinstance(target, NodeTarget):
                warn(OTHER_MEMBERS)
            if meant and not replaced:
                warn(f"{target.data} had no data to replace; check that you did not mean {meant}")
            if is_new and (owner := target.data.stat().st_uid) != os.geteuid():
                warn(
                    f"{target.data} belongs to user {owner}, like the folder above it; if the node "
                    "runs as another user, use chown -R"
                )
            done = f"{target.data}: restored from a backup of cluster"
    result = {"file": str(file), **fields(manifest, "cluster", "revision", "taken"), "keys": keys}
    if replaced:
        result["replaced"] = replaced
        if not settings.json:
            show_text(f"{replaced}: the previous data")
    show(settings, result, f"{done} {manifest.cluster}, revision {manifest.revision}")


def _choose(folder: Path) -> Contents:
    """Return the newest intact backup in ``folder``.  Raises ValueError rather than guess."""

    def skip(path: Path, problem: Exception) -> None:
        if isinstance(problem, PermissionError):  # the file is probably intact, and may be newer
            raise ValueError(
                f"{path.name}: {problem.strerror}; run this command as root or as the file's "
                "owner, or name another file"
            )
        warn(f"skipped {path}: {problem}")

    newest = newest_by_cluster(folder, skip)
    intact = sorted(filter(None, newest.values()), key=lambda each: -each.manifest.taken)
    if not intact and has_data(folder):
        raise ValueError(
            "this is a node's data, not a folder of backups; to return to it, see "
            "docs/operations/backups.md#undoing-a-restore"
        )
    if not intact:
        raise ValueError("there is no intact backup in this folder; check that its disk is mounted")
    if len(newest) > 1:
        doubt = f"this folder has backups of {len(newest)} clusters"
    elif rivals := find_contradiction(folder, intact[0].manifest.cluster):
        intact = list({each.path: each for each in (*intact, *rivals)}.values())
        doubt = "this folder has backups of two histories, as from a clone or a snapshot of a node"
    else:
        return intact[0]
    for each in intact:
        click.echo(one_line(_describe(each)), err=True)
    raise ValueError(
        f"{doubt}, and the newest may lack your data; run this command again with one of the files "
        "above"
    )


def _preview(settings: Settings, file: Path, verifies: bool) -> Contents:
    """Show what a backup contains, and warn if it is probably the wrong one.

    A restore needs no ``verifies``, because it verifies the file before it replaces anything.
    """
    if is_dir(file):
        contents = _choose(file)
    else:
        with progress_bar("checking", file.stat().st_size, "bytes") as progress:
            contents = read_contents(file, progress, verifies)
    if not settings.json:
        show_text(_describe(contents))
    if fuller := find_fuller(contents):
        warn(
            f"this backup {'has far fewer keys than' if contents.keys else 'is empty, unlike'} "
            f"{_describe(fuller)}.  A node that loses its disk can create a new, empty cluster "
            "and back that up.  If you need those keys, restore that file instead."
        )
    return contents


def _describe(contents: Contents) -> str:
    manifest = contents.manifest
    keys = f"{contents.keys:,} key{'' if contents.keys == 1 else 's'}"
    return (
        f"{contents.path}: {keys} of cluster {manifest.cluster[:8]}, backed up by node "
        f"{manifest.node} at {local_time(manifest.taken)}"
    )
