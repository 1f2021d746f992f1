"""The command ``uring ring``, and its everyday subcommands."""

import math

import click

from uring.cli import exit_codes
from uring.cli.commands import ring_plans, ring_recovery, ring_restore, ring_rollback
from uring.cli.confirmation import confirm, yes_option
from uring.cli.exit_codes import Stop
from uring.cli.output import show
from uring.cli.parameter_types import Duration
from uring.cli.rings.output import (
    describe_remaining,
    settled_text,
    show_ring,
    show_rings,
)
from uring.cli.rings.status import explaining_missing_ring, read_summary
from uring.cli.rings.waiting import wait_for_ring
from uring.cli.rings.with_ring import ring_option, with_named_ring, with_ring
from uring.cli.settings import Settings
from uring.cli.with_client import group_with_default, with_client, with_settings
from uring.client.sync import Client
from uring.core.recipes.rings.advice import ring_command
from uring.core.recipes.rings.fields import RESERVED_NAME
from uring.errors import NotFound

SIZE_MAX = 1 << 20
WAIT_SECONDS_MAX = 365 * 86_400
REQUEST_SECONDS_MIN = 2.0
"""The time that ``wait`` allows for a request, however short its own timeout is."""


@group_with_default("show")
def ring() -> None:
    """Show or change a ring, which assigns vnodes (numbered shards of your data) to nodes."""


for _command in (
    *ring_plans.COMMANDS,
    *ring_recovery.COMMANDS,
    ring_restore.restore,
    ring_rollback.rollback,
):
    ring.add_command(_command)


@ring.command("list")
@with_client
def list_(client: Client, settings: Settings) -> None:
    """List all rings."""
    show_rings(client, settings)


@ring.command("show")
@ring_option(default=RESERVED_NAME)
@with_settings
def show_(settings: Settings, name: str) -> None:
    """Show who holds each vnode now, what still has to move, and any problems.

    For a `RingRouter`, also show its requests and notices.

    While handoffs of mring are pending, the JSON output has the number of each worker's vnodes in
    "owned" and, for up to 20,000 handoffs, their list in "held".
    """
    settings.accepts_etcd = True
    with settings.blocking_client() as client, explaining_missing_ring(client, name):
        show_ring(client, settings, name)


@ring.command()
@ring_option(default=RESERVED_NAME)
@click.option(
    "--timeout",
    "seconds",
    type=Duration(0, WAIT_SECONDS_MAX),
    help="Give up after this long, say what is stuck, and exit with code 3, or with 4 if the "
    "cluster is unavailable.",
)
@with_settings
def wait(settings: Settings, name: str, seconds: float | None) -> None:
    """Show the progress of the handoffs, until all vnodes have moved and are served."""
    timeout = math.inf if seconds is None else seconds
    with (
        settings.blocking_client(timeout=max(timeout, REQUEST_SECONDS_MIN)) as client,
        explaining_missing_ring(client, name),
    ):
        status = wait_for_ring(client, name, timeout)
    result = {
        "ring": name,
        "settled": status.is_settled,
        "pending": status.pending,
        "moves": status.moves,
        "problems": status.problems,
    }
    show(settings, result, settled_text(name) if status.is_settled else None)
    if not status.is_settled:
        headline = f"the ring {name!r} has not settled after {timeout:g} s"
        if status.pending:
            headline += f"; {status.pending} vnodes still have to move:"
        raise Stop(exit_codes.CONFLICT, "\n".join([headline, *describe_remaining(status)]))


@ring.command()
@click.argument("vnodes", type=click.IntRange(1, SIZE_MAX), required=False)
@click.option(
    "--hold/--no-hold",
    default=None,
    help="Reserve a dead worker's vnodes until you abandon the worker (the default).  With "
    "--no-hold, its vnodes are reassigned without their data.  If a worker is dead already, the "
    "command asks first.",
)
@yes_option
@with_ring
def size(
    client: Client, settings: Settings, name: str, vnodes: int | None, hold: bool | None, yes: bool
) -> None:
    """Print the number of vnodes, or create the ring with VNODES.  The size can never change."""
    found = vnodes or _read_size(client, name)
    if hold is False and not yes and (dead := _dead_owners(client, name)):
        confirm(f"give up the data of the vnodes of {', '.join(dead)}", "nothing was changed")
    if vnodes is not None or hold is not None:
        _configure(client, name, found, hold)
    show(settings, {"size": found}, found)


def _read_size(client: Client, name: str) -> int:
    found = client.ring_size() if name == RESERVED_NAME else read_summary(client, name)["size"]
    if found is None:
        raise NotFound("the ring has no size yet; for example: uring ring size 64")
    return found


def _dead_owners(client: Client, name: str) -> list[str]:
    """Return the workers whose data ``--no-hold`` gives up.  A named ring's hold cannot change."""
    if name != RESERVED_NAME or client.ring_size() is None:
        return []
    workers = client.ring_handoffs(count=1)["nodes"]
    return [each["node"] for each in workers if each["vnodes"] and not each["alive"]]


def _configure(client: Client, name: str, vnodes: int, hold: bool | None) -> None:
    """Create the ring, or change its ``hold``.  With None, an existing ring keeps its setting."""
    if name == RESERVED_NAME:
        client.set_ring_size(vnodes, hold)
        return
    if hold is None:
        hold = next((each["hold"] for each in client.all_rings() if each["name"] == name), True)
    client.ring(name).create(vnodes, hold=hold)


@ring.command()
@click.argument("node")
@with_ring
def add(client: Client, settings: Settings, name: str, node: str) -> None:
    """Add NODE and show the new ring.  To add a worker to a named ring, start it instead."""
    client.add_ring_node(node, ring=name)
    show_ring(client, settings, name)


@ring.command()
@click.argument("node")
@with_ring
def remove(client: Client, settings: Settings, name: str, node: str) -> None:
    """Remove NODE and show the new ring.  A worker hands over its data first."""
    client.remove_ring_node(node, ring=name)
    show_ring(client, settings, name)


@ring.command()
@click.argument("key")
@with_named_ring
def owner(client: Client, settings: Settings, name: str, key: str) -> None:
    """Show the vnode of KEY in a named ring, and the worker that owns it.

    If no running worker owns it, the exit code is 3.
    """
    named = client.ring(name)
    found = named.owner(key)
    vnode = named.number(key)
    result = {"ring": name, "key": key, "vnode": vnode, "worker": None, "value": None}
    if found is None:
        show(settings, result)
        raise Stop(
            exit_codes.CONFLICT,
            f"no running worker owns vnode {vnode}; see: {ring_command('show', name)}",
        )
    text = f"vnode {vnode} is owned by {found.name}" + (f": {found.value}" if found.value else "")
    show(settings, {**result, "worker": found.name, "value": found.value}, text)
