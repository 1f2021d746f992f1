"""``uring ring rollback``."""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

import click

from uring.cli import exit_codes
from uring.cli.confirmation import confirm
from uring.cli.exit_codes import Stop
from uring.cli.output import local_time, show
from uring.cli.progress import warn
from uring.cli.ring_orders import ordering
from uring.cli.ring_orders.undoing import explain_undo
from uring.cli.ring_orders.waiting import show_outcome, wait_for
from uring.cli.ring_restore.command import explained
from uring.cli.ring_restore.output import describe_gaps, describe_time
from uring.cli.settings import Settings
from uring.client.named_rings.backups.patterns import select_files
from uring.client.named_rings.backups.reading.restoring import Reader, paths_in
from uring.client.named_rings.backups.records import Manifest
from uring.client.named_rings.errors import BackupError
from uring.client.sync import Client
from uring.core.recipes.rings import ORDER_STEP, Order, ring_command
from uring.utils.inputs.escaping import printable

LISTED_MAX = 50


class Rollback(NamedTuple):
    backup: str
    before: float
    vnode: int
    files: tuple[str, ...]


@explained()
def roll_back(
    client: Client, settings: Settings, name: str, rollback: Rollback, dry_run: bool, yes: bool
) -> None:
    ring = client.ring(name)
    vnode = rollback.vnode
    reader = Reader(rollback.backup, name, rollback.before)
    header = reader.backup.header
    state = ordering.wake_workers(ring, ordering.read_state(ring))
    ordering.check_size(header, state)
    if vnode >= header.size:
        raise Stop(exit_codes.BAD_USE, f"the vnodes are numbered from 0 to {header.size - 1}")
    manifest, choice = reader.choose(vnode)
    order = Order(header.id, "rollback", choice.number, rollback.files)
    previous = state.vnodes[vnode]
    token = previous.token
    fields = {"vnode": vnode, "token": token, "manifest": order.manifest, "files": order.files}
    ordering.send(ring, "RollBackVnode", header, dry_run=True, **fields)
    _check_patterns(name, rollback, manifest)
    _verify(reader, vnode, order)
    for text in (*choice.damage, *describe_gaps(choice)):
        warn(text)
    for damaged in choice.damaged_databases:
        warn(f"{damaged} was already damaged at that time")
    changes = _changes(name, rollback, manifest)
    _show_changes(settings, changes)
    result = {"vnode": vnode, "complete_at": choice.complete_at, "changes": changes}
    files = "these files" if rollback.files else "all tenants' files"
    action = (
        f"return {files} in vnode {vnode} to their state of {local_time(choice.moment)}, and set "
        f"the current ones aside; {describe_time(choice.complete_at)}"
    )
    if dry_run:
        show(settings, {"ring": name, **result}, f"this would {action}")
        return
    if yes:
        click.echo(f"about to {action}", err=settings.json)
    else:
        confirm(action, "nothing was changed")
        _verify(reader, vnode, order)  # pruning has continued during the question
    ordering.send(ring, "RollBackVnode", header, **fields)
    generation = previous.generation + (0 if previous.order else ORDER_STEP)
    state = wait_for(ring, [vnode])
    current = state.vnodes[vnode]
    is_open = (current.generation, current.order) == (generation, order)
    completed = state.record.rolled_back
    is_done = not is_open if completed is None else (vnode, generation) in completed
    if not (is_done or is_open):
        raise Stop(
            exit_codes.CONFLICT,
            f"the rollback of vnode {vnode} was cancelled, as by uring ring recover.  It has "
            "changed no file, unless the worker had already begun to swap them.  Check the "
            "tenant's data, and repeat the command if necessary",
        )
    undo = explain_undo(rollback.backup, name, vnode, order, token) if is_done else None
    show_outcome(client, settings, ring, [vnode], state, {**result, "undo": undo})


def _check_patterns(ring: str, rollback: Rollback, manifest: Manifest) -> None:
    paths = paths_in(manifest).keys()
    for pattern in rollback.files:
        if not select_files(paths, [pattern]):
            examples = ", ".join(sorted(paths)[:3]) or "no files"
            command = ring_command(
                "restore", ring, rollback.backup, "--list", "--vnode", str(rollback.vnode)
            )
            raise BackupError(
                f"no file of vnode {rollback.vnode} matches {pattern!r} at that time, so nothing "
                f"was changed.  That state begins with: {examples}.  To see others, run: {command}"
            )


def _verify(reader: Reader, vnode: int, order: Order) -> None:
    if damage := reader.check_order(vnode, order):
        raise BackupError(f"{damage[0]}; nothing was changed, so choose another time")


def _changes(ring: str, rollback: Rollback, manifest: Manifest) -> dict[str, str]:
    """Compare with the newest state, because only the worker has the current files."""
    wanted = _contents(manifest, rollback.files)
    newest = dict.fromkeys(wanted)
    with suppress(BackupError):
        found, _ = Reader(rollback.backup, ring, None).choose(rollback.vnode)
        newest = _contents(found, rollback.files)
    changes = dict.fromkeys(newest.keys() - wanted.keys(), "removed")
    for path, content in wanted.items():
        if path not in newest:
            changes[path] = "brought back"
        elif content != newest[path]:
            changes[path] = "reverted"
        else:
            changes[path] = "reverted, if it has changed since the last backup"
    return dict(sorted(changes.items(), key=lambda each: (each[1], each[0])))


def _contents(manifest: Manifest, patterns: tuple[str, ...]) -> dict[str, object]:
    paths = paths_in(manifest)
    entries = {it: manifest.entries[paths[it]] for it in select_files(paths.keys(), patterns)}
    return {
        path: (entry.size, [(each.offset, each.digest) for each in entry.chunks])
        for path, entry in entries.items()
        if not entry.is_folder
    }


def _show_changes(settings: Settings, changes: dict[str, str]) -> None:
    lines = [f"{path} will be {change}" for path, change in changes.items()]
    if len(lines) > LISTED_MAX:
        lines[LISTED_MAX:] = [f"and {len(lines) - LISTED_MAX:,} more; --dry-run --json lists all"]
    for line in lines:
        click.echo(printable(line), err=settings.json)
