"""The command ``uring ring abandon``."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import click

from uring.cli.confirmation import confirm, yes_option
from uring.cli.output import show
from uring.cli.progress import warn
from uring.cli.ring_output import describe_vnodes
from uring.cli.ring_status import read_summary
from uring.cli.settings import Settings
from uring.cli.with_ring import with_ring
from uring.client.sync import Client
from uring.core.recipes.rings import RESERVED_NAME, ring_command
from uring.errors import NotFound


@click.command()
@click.argument("node")
@yes_option
@with_ring
def abandon(client: Client, settings: Settings, node: str, name: str, yes: bool) -> None:
    """Remove a dead node and reassign its vnodes without their data.

    If the data has a backup, restore that instead.  On a terminal, the command asks before it
    abandons the worker of a named ring.
    """
    if name == RESERVED_NAME:
        taken = _abandon_in_default_ring(client, node)
        show(settings, {"node": node, "vnodes": taken}, f"{taken} vnodes have a new owner")
    else:
        _abandon_in_named_ring(client, settings, name, node, yes)


def _abandon_in_named_ring(
    client: Client, settings: Settings, name: str, worker: str, yes: bool
) -> None:
    ring = client.ring(name)
    kept = ring.kept_copies(worker)
    before = read_summary(client, name)
    if kept:
        warn(
            f"{worker} has also kept copies of {describe_vnodes(kept)}, which may have writes that "
            "no other copy has; save them before you delete its data"
        )
    dead = {each["name"]: each["vnodes"] for each in before["workers"] if not each["alive"]}
    # Scripts for earlier releases do not pass --yes.
    if worker in dead and sys.stdin.isatty() and not yes:
        warn(f"if {worker} has a backup, restore that, and start it again instead")
        action = f"abandon {worker} for good, and give up {_loss(before, dead[worker])}"
        confirm(action, "nothing was changed")
    taken = ring.abandon(worker)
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


def _abandon_in_default_ring(client: Client, node: str) -> int:
    if client.ring_size() is None and (rings := client.all_rings()):
        names = ", ".join(each["name"] for each in rings)
        raise click.UsageError(f"name the ring with --ring; the cluster has: {names}")
    # Abandon the node before removing it.  If the node is still running, abandon_ring_node() fails,
    # and the ring is left unchanged.  The removal is for a node that never had a process, and for
    # servers up to 0.8.0, which do not remove an abandoned worker themselves.
    taken = client.abandon_ring_node(node)
    with suppress(NotFound):  # The node may already be removed, or have no vnodes left.
        client.remove_ring_node(node)
        taken += client.abandon_ring_node(node)
    return taken
