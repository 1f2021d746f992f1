"""The ``uring ring`` commands with which an admin decides about a ring's data."""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any

import click

from uring.cli import exit_codes
from uring.cli.commands.ring_restore import BackupLocation
from uring.cli.confirmation import confirm, yes_option
from uring.cli.exit_codes import Stop
from uring.cli.output import show, show_json, show_text
from uring.cli.parameter_types import Parsed
from uring.cli.progress import warn
from uring.cli.rings.forcing import review_forcing, started_empty
from uring.cli.rings.output import describe_vnodes, show_recovery_plan
from uring.cli.rings.status import named_problems, read_summary
from uring.cli.rings.with_ring import with_named_ring, with_ring
from uring.cli.settings import Settings
from uring.client.internal import change_ring, ring_state_of
from uring.client.sync import Client
from uring.core.recipes.rings.advice import load_command, ring_command
from uring.core.recipes.rings.fields import ID_BYTES, RESERVED_NAME
from uring.core.recipes.rings.orders import REPLACED_NAME
from uring.core.recipes.rings.record import FORMAT
from uring.errors import NotFound


@click.command()
@click.option(
    "--from",
    "backup",
    type=BackupLocation(),
    metavar="BACKUP",
    help="Have the workers load the lost vnodes from this backup, which must be their backup=.",
)
@click.option(
    "--lost",
    multiple=True,
    metavar="WORKER",
    help="With --from, remove this worker for good, and load its vnodes.  Can be repeated.",
)
@click.option(
    "--everything", is_flag=True, help="With --from, load all vnodes, because every disk is lost."
)
@click.option(
    "--skip-damaged",
    is_flag=True,
    help="With --from, leave out the damaged files, and load the last intact manifest.",
)
@click.option(
    "--start-empty",
    is_flag=True,
    help="Serve the vnodes that cannot be loaded without their files.",
)
@click.option(
    "--force",
    is_flag=True,
    help="Also resume vnodes whose newest copy is uncertain or lost, which can give up writes, and "
    "cancel rollbacks.  With --everything, set the ring's current files aside.",
)
@click.option(
    "--prefer",
    metavar="WORKER",
    help="With --force or --dry-run, choose this worker's copies, even if they have lost before.  "
    "--force needs it to choose between two rings of this name.",
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Show what --from would load, or what --force would choose, but change nothing.",
)
@yes_option
@with_named_ring
def recover(
    client: Client,
    settings: Settings,
    name: str,
    backup: str | None,
    lost: tuple[str, ...],
    everything: bool,
    skip_damaged: bool,
    start_empty: bool,
    force: bool,
    prefer: str | None,
    dry_run: bool,
    yes: bool,
) -> None:
    """Recover a named ring after the loss of a worker, the cluster, or both.

    With --from, the command shows the backup's age, asks, and waits while the workers load it.

    Without it, the command resumes suspended vnodes, as after the cluster was restored.  Start all
    of the ring's workers first.  The command waits for the previous cluster's leases to end, and
    gives each vnode to the worker that has its data.

    If some vnodes are still not served, it says why, and the exit code is 3.  It is safe to run it
    again, unless a new worker has taken a name that --lost gives.

    --force names the served or restored copies that would lose, and the vnodes that would start
    empty, and then asks.
    """
    if start_empty and any((lost, everything, skip_damaged, force, prefer, dry_run)):
        raise click.UsageError("--start-empty applies to the vnodes that wait; pass it alone")
    if backup is None and (lost or everything or skip_damaged):
        raise click.UsageError("also name the ring's backup, with --from BACKUP")
    if backup is not None and (prefer is not None or (force and not everything)):
        raise click.UsageError("--from takes no --prefer, and --force only with --everything")
    if start_empty:
        from uring.cli.rings.orders import recovering

        recovering.start_empty(client, settings, name, yes)
    elif backup is not None:
        from uring.cli.rings.orders.recovering import Loss, recover_from

        loss = Loss(lost, everything, force, skip_damaged)
        recover_from(client, settings, name, backup, loss, dry_run, yes)
    else:
        _resume(client, settings, name, force, prefer, dry_run, yes)


def _resume(
    client: Client,
    settings: Settings,
    name: str,
    force: bool,
    prefer: str | None,
    dry_run: bool,
    yes: bool,
) -> None:
    if dry_run or force:
        _warn_of_absent_workers(client, name)
    if dry_run:
        show_recovery_plan(settings, name, client.ring(name).plan_recovery(prefer), prefer)
        return
    if prefer is not None and not force:
        raise click.UsageError("--prefer needs --force, or --dry-run to see its effect first")
    plan = review_forcing(client, name, prefer, yes) if force else []
    is_served = client.ring(name).recover(force, prefer=prefer)
    summary = read_summary(client, name)
    empty = started_empty(plan, summary)
    if settings.json:
        show_json({"ring": name, "served": is_served, "empty": empty, "state": summary})
    else:
        if empty:
            show_text(f"{describe_vnodes(empty)} started empty, because no worker had any data")
        if is_served:
            show_text(f"all vnodes of the ring {name!r} are served")
        for line in named_problems(summary):
            show_text(line)
    if not is_served:
        raise Stop(exit_codes.CONFLICT, f"some vnodes of the ring {name!r} are not served")


def _warn_of_absent_workers(client: Client, name: str) -> None:
    # The ring can be missing, if its first worker has yet to create it again.
    rings = [each for each in client.all_rings() if each["name"] == name]
    absent = [each["name"] for ring in rings for each in ring["workers"] if not each["alive"]]
    if absent:
        warn(
            f"--force cannot see the copies of {', '.join(absent)}, and may choose worse ones.  "
            "Start every worker whose disk still exists, and then run this again"
        )


def _parse_id(text: str) -> str:
    if not re.fullmatch(f"[0-9a-f]{{{2 * ID_BYTES}}}", text):
        raise ValueError(
            f"expected {2 * ID_BYTES} hexadecimal digits; copy the command from the error with "
            "which the worker was refused"
        )
    return text


@click.command()
@click.argument("worker")
@click.argument("directory_id", type=Parsed("id", _parse_id), metavar="ID")
@yes_option
@with_named_ring
def accept(
    client: Client, settings: Settings, name: str, worker: str, directory_id: str, yes: bool
) -> None:
    """Let WORKER join once with an outdated or new directory, or one from another cluster.

    This gives up the writes that the disk lacks, so the command asks first.  Take the ID from the
    error with which the worker was refused.  If its directory is new, its vnodes are then suspended
    until `uring ring recover --force`.  If the directory comes from another cluster, the whole ring
    is suspended.
    """
    summary = read_summary(client, name)
    if any(it["alive"] and it["name"] == worker for it in summary["workers"]):
        warn(
            f"{worker} is running, and this directory lacks its writes.  To cancel an "
            "acceptance, restart the running worker"
        )
    if not yes:
        action = f"let {worker} join with this directory, and give up the writes that it lacks"
        if any(each["id"] == directory_id for each in summary.get("foreign", ())):
            action = f"let {worker} join with another cluster's data, which suspends the ring"
        confirm(action, "nothing was changed")
    client.ring(name).accept(worker, directory_id)
    text = f"{worker} can now join once with the directory that has this ID; start it again"
    show(settings, {"ring": name, "worker": worker, "id": directory_id}, text)


@click.command()
@click.argument("worker")
@click.argument("directory_id", type=Parsed("id", _parse_id), metavar="ID")
@with_named_ring
def dismiss(client: Client, settings: Settings, name: str, worker: str, directory_id: str) -> None:
    """End the report that WORKER has tried to join with a directory from another cluster.

    The ring keeps refusing that directory, unless you accept it.  Take the ID from `uring doctor`.
    """
    client.ring(name).dismiss(worker, directory_id)
    text = f"this directory of {worker} stays refused, and is no longer reported"
    show(settings, {"ring": name, "worker": worker, "id": directory_id}, text)


@click.command()
@click.argument("worker")
@yes_option
@with_named_ring
def discard(client: Client, settings: Settings, name: str, worker: str, yes: bool) -> None:
    """Show the copies that WORKER keeps but does not serve, and delete them.

    A copy stays if no other worker serves its vnode, or if it has changed since it was shown.  The
    exit code is then 3.  A worker that is down deletes its copies when it returns, once their
    vnodes are served.

    That includes the files that a rollback or a recovery has set aside, but only a running worker
    can delete those.  Otherwise they stay, and the exit code is 3.
    """
    ring = client.ring(name)
    kept = ring.kept_copies(worker)
    summary = read_summary(client, name)
    set_aside = _replaced_vnodes(summary, worker)
    process = ring_state_of(ring).processes.get(worker) if set_aside else None
    replaced = process.replaced if process else ()
    stranded = [] if process and process.has_listed_replaced else set_aside
    with_folders = {number for number, _ in replaced}
    copies = {*kept, *with_folders}
    refused: list[int] = []
    if copies:
        if not yes:
            doomed = _describe_copies(copies, kept, with_folders)
            confirm(f"delete the {doomed} on {worker}", "nothing was deleted")
        refused = ring.discard(worker, kept)
        if folders := [folder for _, folder in replaced]:
            reply = change_ring(ring, "DiscardCopies", worker=worker, replaced=folders)
            refused += reply["refused"]
        refused = sorted(set(refused))
    elif summary["hold"] and summary["format"] != FORMAT:
        warn(f"this ring lists kept copies only after: {ring_command('upgrade', name)}")
    discarded = sorted(copies.difference(refused))
    text = None if copies or stranded else f"the ring lists no kept copies on {worker}"
    if discarded:
        text = f"{worker} will delete its {_describe_copies(set(discarded), kept, with_folders)}"
    remaining = sorted({*refused, *stranded})
    result = {"ring": name, "worker": worker, "discarded": discarded, "refused": remaining}
    show(settings, result, text)
    if stranded:
        raise Stop(
            exit_codes.CONFLICT,
            f"{worker} keeps the files of {describe_vnodes(stranded)} in {REPLACED_NAME}/, which "
            "it can delete only while it runs with backup=.  Start it, and run this again, or "
            f"see: {ring_command('show', name)}",
        )
    if refused:
        raise Stop(
            exit_codes.CONFLICT,
            f"{worker} keeps its copies of {describe_vnodes(refused)}, because no other worker "
            "serves those vnodes, or the copies have just changed; see: "
            f"{ring_command('show', name)}",
        )


def _describe_copies(vnodes: set[int], kept: Iterable[int], replaced: Iterable[int]) -> str:
    """A worker can still serve a vnode whose files it has set aside, so those are no "copy"."""
    kinds = {"copies": kept, f"files in {REPLACED_NAME}/": replaced}
    found = {kind: vnodes.intersection(numbers) for kind, numbers in kinds.items()}
    return " and ".join(f"{kind} of {describe_vnodes(it)}" for kind, it in found.items() if it)


def _replaced_vnodes(ring: Mapping[str, Any], worker: str) -> list[int]:
    found = (each["replaced"] for each in ring["workers"] if each["name"] == worker)
    return [number for first, last in next(found, ()) for number in range(first, last + 1)]


@click.command()
@with_named_ring
def upgrade(client: Client, settings: Settings, name: str) -> None:
    """Make a ring of format 1 keep every copy that may be the last.

    All workers must be running, and no vnode may be moving.  No worker has to restart, and earlier
    backups still open.  The upgrade cannot be undone.
    """
    client.ring(name).upgrade()
    summary = read_summary(client, name)
    text = f"the ring {name!r} is upgraded"
    if not summary["hold"]:
        text = f"the ring {name!r} needs no upgrade, because it was created without hold"
    show(settings, {"ring": name, "format": summary["format"]}, text)


@click.command()
@yes_option
@with_named_ring
def delete(client: Client, settings: Settings, name: str, yes: bool) -> None:
    """Delete a named ring that has no running worker.

    The workers' data is not touched, but their directories can never join again.
    """
    if not yes:
        workers = read_summary(client, name)["workers"]
        if running := ", ".join(each["name"] for each in workers if each["alive"]):
            text = f"the ring has running workers; stop them first: {running}"
            raise Stop(exit_codes.CONFLICT, text)
        action = f"delete the ring {name!r}, and refuse its workers' directories for good"
        confirm(action, "nothing was deleted")
    client.ring(name).delete()
    text = f"the ring {name!r} is deleted; its workers' data is untouched"
    show(settings, {"ring": name, "deleted": True}, text)


@click.command()
@click.argument("node")
@yes_option
@with_ring
def abandon(client: Client, settings: Settings, node: str, name: str, yes: bool) -> None:
    """Remove a dead node and reassign its vnodes without their data.

    If the data has a backup, use `uring ring recover --from` instead.  The command asks first.
    """
    if name == RESERVED_NAME:
        taken = _abandon_in_default_ring(client, node, yes)
        show(settings, {"node": node, "vnodes": taken}, f"{taken} vnodes have a new owner")
    else:
        _abandon_in_named_ring(client, settings, name, node, yes)


def _abandon_in_named_ring(
    client: Client, settings: Settings, name: str, worker: str, yes: bool
) -> None:
    ring = client.ring(name)
    before = read_summary(client, name)
    if any(each["name"] == worker and each["alive"] for each in before["workers"]):
        from uring.cli.rings.orders.ordering import wait_for_expiry

        wait_for_expiry(ring, [worker])
        before = read_summary(client, name)
    if kept := {*ring.kept_copies(worker), *_replaced_vnodes(before, worker)}:
        warn(
            f"{worker} has also kept copies of {describe_vnodes(kept)}, which may have writes that "
            "no other copy has; save them before you delete its data"
        )
    if not yes:
        owned = sum(each["vnodes"] for each in before["workers"] if each["name"] == worker)
        command = load_command(name, worker)
        warn(f"if {worker} has a backup, restore that instead.  With backup=, run: {command}")
        action = f"abandon {worker} for good, and give up {_loss(before, owned)}"
        confirm(action, "nothing was changed")
    taken = ring.abandon(worker)
    if taken and any(each.get("backup") for each in before["workers"]):
        check = ring_command("restore", name, "BACKUP", "--check")
        warn(
            "unlike uring ring recover --from, this has loaded nothing.  The backup keeps the "
            f"files of {worker} for 30 days, and uring ring rollback brings them back; to find "
            f"them, run: {check}"
        )
    result: dict[str, object] = {"node": worker, "vnodes": taken}
    text = f"{worker} is removed, and {_loss(before, taken)} is given up"
    if suspended := read_summary(client, name)["suspended"]:
        result["next"] = ring_command("recover", name, "--force")
        text += (
            f"; {suspended} vnodes are suspended, so start all workers, and run: {result['next']}"
        )
    show(settings, result, text)


def _loss(ring: Mapping[str, Any], owned: int) -> str:
    if not ring["suspended"]:
        return f"the data of its {owned} vnodes"
    others = f"an unknown number of the {ring['suspended']} suspended vnodes"
    return f"the data of its {owned} vnodes and of {others}" if owned else f"the data of {others}"


def _abandon_in_default_ring(client: Client, node: str, yes: bool) -> int:
    if client.ring_size() is None and (rings := client.all_rings()):
        names = ", ".join(each["name"] for each in rings)
        raise click.UsageError(f"name the ring with --ring; the cluster has: {names}")
    if not yes:
        confirm(f"abandon {node}, and give up the data of its vnodes", "nothing was changed")
    # Abandon the node before removing it.  If the node is still running, abandon_ring_node() fails,
    # and the ring is left unchanged.  The removal is for a node that never had a process.
    taken = client.abandon_ring_node(node)
    with suppress(NotFound):  # The node may already be removed, or have no vnodes left.
        client.remove_ring_node(node)
        taken += client.abandon_ring_node(node)
    return taken


COMMANDS = (abandon, recover, accept, dismiss, discard, upgrade, delete)
