"""Finds the second rollback that undoes a first one."""

import os
import shlex

import click

from uring.cli.progress import warn
from uring.cli.rings.orders.preview import Rollback, escape
from uring.cli.rings.restore.output import describe_time
from uring.client.named_rings.errors import BackupError, DamagedBackup
from uring.client.ring_files.backups.shared.format import Manifest
from uring.client.ring_files.backups.shared.options import Patterns
from uring.client.ring_files.backups.shared.restoring import Choice, Reader, read_states
from uring.client.ring_files.backups.shared.rollback_selection import Selection, Tree
from uring.core.recipes.rings.advice import ring_command
from uring.core.recipes.rings.orders import REPLACED_NAME, Order
from uring.utils.inputs.escaping import printable


def explain_undo(
    rollback: Rollback, order: Order, token: int, groups: Patterns, loaded: Tree
) -> str | None:
    """Print and return the command, if there is one.  ``token`` is from before the order."""
    ring = rollback.ring
    try:
        manifest, choice = _last_state(rollback.backup, ring, rollback.vnode, order, token)
    except (BackupError, OSError) as error:
        warn(f"the rollback has succeeded, but the state that undoes it cannot be read: {error}")
        return None
    if choice.number == order.manifest:
        _say(f"the backup has no later state, so only {REPLACED_NAME}/ has the undone writes")
        return None
    state = "--vnode", str(rollback.vnode), "--state", str(choice.number)
    tree = Tree.of(manifest)
    selection = Selection.of(order, groups)
    # A stray log has left because its database has returned, and no pattern names it.
    left = selection.outgoing(tree, selection.incoming(loaded)) & tree.files
    strays = sorted(left - selection.incoming(tree).files)
    options = [f"--file={each}" for each in (*order.files, *map(escape, strays))]
    is_matched = all(Selection((it,), groups).incoming(tree).paths for it in order.files)
    options += ["--force"] * bool(rollback.force or strays) + ["--allow-absent"] * (not is_matched)
    command = ring_command("rollback", ring, "--from", rollback.backup, *state, *options)
    _say(f"the backup keeps the previous files; {describe_time(choice.complete_at)}")
    _say(f"to undo this rollback, run: {' '.join(map(_quote, shlex.split(command)))}")
    return command


def _last_state(
    backup: str, ring: str, vnode: int, order: Order, token: int
) -> tuple[Manifest, Choice]:
    """Go by the token, because this machine's clock may differ from the worker's."""
    number = order.manifest
    for found in read_states(Reader(backup, ring, None).backup.vnode(vnode)):
        if isinstance(found, DamagedBackup):  # it may be that state
            raise found
        if found.owner.token <= token or found.number <= order.manifest:
            number = max(found.number, order.manifest)
            break
    return Reader(backup, ring, None, {vnode: number}).choose(vnode)


def _quote(word: str) -> str:
    """A control character is never printed, so only this quoting of bash and zsh can keep it."""
    if word.isprintable():
        return shlex.quote(word)
    return "$'" + "".join(map(_in_c_quotes, word)) + "'"


def _in_c_quotes(character: str) -> str:
    if character.isprintable() and character not in "\\'":
        return character
    return "".join(f"\\x{byte:02x}" for byte in os.fsencode(character))


def _say(text: str) -> None:
    click.echo(printable(text), err=True)
