"""The command ``uring recover``, for a lost quorum or lost admin tokens."""

from pathlib import Path

import click

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.parameter_types import UserPath
from uring.raft_node.store.failures import DirectoryError, StoreFailed
from uring.server.options import NODE_ID_MAX
from uring.server.recovery import admin_token
from uring.server.recovery.recover import recover_node, warning


@click.command()
@click.option(
    *("--id", "-i", "node_id"),
    type=click.IntRange(1, NODE_ID_MAX),
    required=True,
    help="ID of the surviving node.",
)
@click.option(
    *("--data-dir", "-d"),
    type=UserPath(path_type=Path),
    help="The node's data directory.  [default: raft-leveldb-<id>]",
)
@click.option("--advertise", metavar="HOST:PORT", help="The node's new address, if it has changed.")
@click.option(
    "--yes", "-y", is_flag=True, help="Perform the recovery instead of only describing it."
)
@click.option(
    "--admin-token", "token", is_flag=True, help="Create a new admin token instead of recovering."
)
def recover(
    node_id: int, data_dir: Path | None, advertise: str | None, yes: bool, token: bool
) -> None:
    """Make a surviving node the only member of a new cluster.

    Recovery is the last resort after a permanent loss of quorum.  Stop the node first.  If the
    cluster works but you have lost your admin tokens, use --admin-token.  With that option, the
    node keeps its data and accepts a new admin token after a restart.

    The token's hash is written to a file in the data directory.  The node rejects that file if
    anyone except root or the node's user could have written it.
    """
    if yes and token:
        raise click.UsageError("--yes is for a lost quorum, --admin-token for lost tokens")
    path = data_dir or Path(f"raft-leveldb-{node_id}")
    try:
        if token:
            click.echo(admin_token.create(path))
            click.echo(
                "This admin token is valid once the node has been restarted and has found "
                "its leader.\nThen check the others (uring token list), and remove those that were "
                "lost.",
                err=True,
            )
        elif yes:
            copy = recover_node(path, node_id, advertise)
            click.echo(
                f"Node {node_id} is now the only member of a new cluster.  {copy} has the "
                "directory as it was before.\nStart the node as usual.  If there were other "
                "members, move their data directories away, start them with --peer, and add them."
            )
        else:
            click.echo(warning(path, node_id))
            raise SystemExit(exit_codes.BAD_USE)
    except (DirectoryError, StoreFailed, OSError, ValueError) as problem:
        raise Stop(exit_codes.FAILED, str(problem)) from None
