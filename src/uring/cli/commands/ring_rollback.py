"""The command ``uring ring rollback``."""

import click

from uring.cli.commands.ring_restore import BackupLocation, parse_before
from uring.cli.confirmation import yes_option
from uring.cli.parameter_types import Parsed
from uring.cli.rings.with_ring import with_named_ring
from uring.cli.settings import Settings
from uring.client.sync import Client


@click.command()
@click.option(
    "--from",
    "backup",
    type=BackupLocation(),
    metavar="BACKUP",
    required=True,
    help="The ring's backup.",
)
@click.option(
    "--before",
    type=Parsed("time", parse_before),
    help="Use the last state from before this time, as in `uring ring restore`.",
)
@click.option(
    "--state",
    type=click.IntRange(1),
    metavar="NUMBER",
    help="Use the state that has this number in `uring ring restore --list`.",
)
@click.option("--key", help="A key of the vnode.  It needs --file, which names that key's files.")
@click.option("--vnode", type=click.IntRange(0), metavar="NUMBER", help="The vnode's number.")
@click.option(
    "--file",
    "files",
    multiple=True,
    metavar="PATTERN",
    help="Only this file or folder, or those that match, with SQLite's sidecars.  Can be repeated.",
)
@click.option(
    "--force",
    is_flag=True,
    help="Let --file separate files whose names extend each other, such as a database and its log.",
)
@click.option(
    "--allow-absent",
    is_flag=True,
    help="Let --file name files that did not exist at that time, which sets them aside.",
)
@click.option("--dry-run", is_flag=True, help="List the files, but change nothing.")
@yes_option
@with_named_ring
def rollback(
    client: Client,
    settings: Settings,
    name: str,
    backup: str,
    before: float | None,
    state: int | None,
    key: str | None,
    vnode: int | None,
    files: tuple[str, ...],
    force: bool,
    allow_absent: bool,
    dry_run: bool,
    yes: bool,
) -> None:
    """Return one vnode, or some of its files, to an earlier state from the ring's backup.

    The vnode is closed while its worker loads the files.  The worker keeps the current ones until
    `uring ring discard`.  Excluded files and links stay in place.  If the worker cannot load the
    files, the command cancels the rollback.  It then exits with 3, as it does if the vnode stays
    closed.
    """
    from uring.cli.rings.orders.preview import Rollback
    from uring.cli.rings.orders.rolling_back import roll_back

    if (before is None) == (state is None):
        raise click.UsageError("pass either --before or --state")
    if key is not None and vnode is None:
        vnode = client.ring(name).number(key)
        if not files:
            raise click.UsageError(
                f"--key needs --file, because {key!r} shares its vnode with other keys.  Add "
                "--file with the path of its file or folder inside the vnode's folder.  To roll "
                f"back all keys of that vnode, replace --key with --vnode {vnode}"
            )
    elif key is not None or vnode is None:
        raise click.UsageError("pass either --key or --vnode")
    chosen = Rollback(name, backup, before, vnode, files, force, allow_absent, state)
    roll_back(client, settings, chosen, dry_run, yes)
