"""Finds the second rollback that undoes a first one."""

from __future__ import annotations

import click

from uring.cli.progress import warn
from uring.cli.ring_restore.output import describe_time
from uring.client.named_rings.backups.patterns import select_files
from uring.client.named_rings.backups.reading.history import Choice, before_argument
from uring.client.named_rings.backups.reading.restoring import Reader, paths_in
from uring.client.named_rings.backups.records import Manifest
from uring.client.named_rings.errors import BackupError
from uring.core.recipes.rings import REPLACED_NAME, Order, ring_command
from uring.utils.inputs.escaping import printable


def explain_undo(backup: str, ring: str, vnode: int, order: Order, token: int) -> str | None:
    """Print and return the command, if there is one.  ``token`` is from before the order."""
    try:
        manifest, choice = _last_state(backup, ring, vnode, order, token)
    except (BackupError, OSError) as error:
        warn(f"the rollback has succeeded, but the state that undoes it cannot be read: {error}")
        return None
    if choice.number == order.manifest:
        _say(f"the backup has no later state, so only {REPLACED_NAME}/ has the undone writes")
        return None
    paths = paths_in(manifest).keys()
    patterns = [each for each in order.files if select_files(paths, [each])]
    if revived := [each for each in order.files if each not in patterns]:
        _say(f"to undo the return of {', '.join(revived)}, delete those files again")
        if not patterns:
            return None
    state = "--vnode", str(vnode), "--before", before_argument(choice.moment)
    files = (f"--file={each}" for each in patterns)
    command = ring_command("rollback", ring, "--from", backup, *state, *files)
    _say(f"the backup keeps the previous files; {describe_time(choice.complete_at)}")
    _say(f"to undo this rollback, run: {command}")
    return command


def _last_state(
    backup: str, ring: str, vnode: int, order: Order, token: int
) -> tuple[Manifest, Choice]:
    """Go by the token, because this machine's clock may differ from the worker's."""
    manifest, choice = Reader(backup, ring, None).choose(vnode)
    while manifest.owner.token > token and choice.number > order.manifest:
        manifest, choice = Reader(backup, ring, manifest.owned_since).choose(vnode)
    return manifest, choice


def _say(text: str) -> None:
    click.echo(printable(text), err=True)
