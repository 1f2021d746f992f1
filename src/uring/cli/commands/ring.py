"""The command ``uring ring``."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

import click
import msgspec

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.json_input import read_document
from uring.cli.output import show, show_json, show_list, show_table, show_text
from uring.cli.parameter_types import Parsed, UserFile, name_of
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client import RingNode
from uring.client.sync import Client
from uring.core.diagnosis.named_rings import check_named_ring
from uring.core.diagnosis.partitions_and_rings import as_text
from uring.core.recipes.partitions import count_in, ranges
from uring.core.recipes.rings import RESERVED_NAME
from uring.errors import NotFound
from uring.utils.inputs.files import InputError

SIZE_MAX = 1 << 20
WEIGHT_MAX = 65535
HTTP_PORT = 80
UNPRIVILEGED_PORT_MIN = 1024


@click.group(invoke_without_command=True)
@click.pass_context
def ring(context: click.Context) -> None:
    """Show or change the ring, which assigns vnodes (numbered shards of your data) to nodes."""
    if context.invoked_subcommand is None:
        context.invoke(show_)


@ring.command("show")
@with_client
def show_(client: Client, settings: Settings) -> None:
    """Show the ring's nodes, their vnodes, pending handoffs, and any unserved vnodes."""
    _show_ring(client, settings, client.ring_nodes())


@ring.command()
@click.argument("vnodes", type=click.IntRange(1, SIZE_MAX), required=False)
@click.option(
    "--hold/--no-hold",
    default=None,
    help="Reserve a dead worker's vnodes until you abandon the worker (the default).  With "
    "--no-hold, its vnodes are reassigned without their data.",
)
@with_client
def size(client: Client, settings: Settings, vnodes: int | None, hold: bool | None) -> None:
    """Print the number of vnodes, or set it to VNODES.  A ring's size can be set only once."""
    if hold is not None:
        vnodes = vnodes or client.ring_size()
    if vnodes is not None:
        client.set_ring_size(vnodes, hold)
    found = client.ring_size()
    if found is None:
        raise Stop(
            exit_codes.NOT_FOUND, "the ring has no size yet; for example: uring ring size 64"
        )
    show(settings, {"size": found}, found)


@ring.command()
@click.argument("node")
@with_client
def add(client: Client, settings: Settings, node: str) -> None:
    """Add NODE and show the new ring."""
    _show_ring(client, settings, client.add_ring_node(node))


@ring.command()
@click.argument("node")
@with_client
def remove(client: Client, settings: Settings, node: str) -> None:
    """Remove NODE and show the new ring."""
    _show_ring(client, settings, client.remove_ring_node(node))


@ring.command()
@click.argument("node")
@click.option("--ring", "name", default=RESERVED_NAME, metavar="NAME", help="The ring's name.")
@with_client
def abandon(client: Client, settings: Settings, node: str, name: str) -> None:
    """Remove a dead node and reassign its vnodes without their data."""
    if name == RESERVED_NAME:
        taken = _abandon_in_default_ring(client, node)
        text = f"{taken} vnodes have a new owner"
    else:
        taken = client.ring(name).abandon(node)
        text = f"{node} is removed, and the data of its {taken} vnodes is given up"
    show(settings, {"node": node, "vnodes": taken}, text)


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


@ring.command()
@click.option("--ring", "name", required=True, metavar="NAME", help="The ring's name.")
@click.option(
    "--force",
    is_flag=True,
    help="Also resume vnodes whose newest copy is uncertain or lost.  This can give up writes.",
)
@with_client
def recover(client: Client, settings: Settings, name: str, force: bool) -> None:
    """Resume a named ring after the cluster was restored or replaced.

    Start all of the ring's workers first.  The command waits for the previous cluster's leases to
    end, and gives each vnode to the worker that has its data.  If some vnodes are still not served,
    it says why, and the exit code is 3.  It is safe to run it again.
    """
    is_served = client.ring(name).recover(force)
    summaries = [each for each in client.all_rings() if each["name"] == name]
    if settings.json:
        show_json({"ring": name, "served": is_served, "state": next(iter(summaries), None)})
    elif is_served:
        show_text(f"all vnodes of the ring {name!r} are served")
    else:
        for finding in (each for summary in summaries for each in check_named_ring(summary)):
            show_text(f"{finding.subject}: {finding.text}")
            for step in finding.next:
                show_text(f"  {step}")
    if not is_served:
        raise Stop(exit_codes.CONFLICT, f"some vnodes of the ring {name!r} are not served")


def _show_ring(client: Client, settings: Settings, nodes: Sequence[RingNode]) -> None:
    """Show the assignment, and the ways in which the vnodes' owners differ from it."""
    handoffs = client.ring_handoffs()
    waiting = handoffs["waiting"]
    owned = {each["node"]: each["vnodes"] for each in handoffs["nodes"]}
    found: list[dict[str, Any]] = [{"id": node.id, "vnodes": node.vnodes} for node in nodes]
    for each in found:
        if waiting and each["id"] in owned:
            each["owned"] = owned[each["id"]]
    rows = ((node.id, len(node.vnodes), as_text(ranges(node.vnodes))) for node in nodes)
    show_list(settings, found, rows, "node", "load", "vnodes")
    if settings.json:
        return
    if waiting:
        owners = ", ".join(f"{name} owns {count}" for name, count in owned.items())
        show_text(f"{waiting} vnodes have not moved to their assigned node yet: {owners}")
    for each in handoffs["nodes"]:
        if each["vnodes"] and not each["alive"]:
            show_text(
                f"{each['node']} has exited, and its {each['vnodes']} vnodes are not served: "
                "start it again, or give up its data by: uring ring abandon "
                f"{shlex.quote(each['node'])}"
            )


def _weight(text: str) -> int:
    if not text.isascii() or not text.isdecimal() or not 1 <= int(text) <= WEIGHT_MAX:
        raise ValueError(f"{text!r} is not a weight; use a number from 1 to {WEIGHT_MAX}")
    return int(text)


def _new_node(text: str) -> dict[str, Any]:
    """Parse NAME, NAME:WEIGHT or NAME:WEIGHT:ZONE.  NAME may be enclosed in brackets."""
    name, *rest = text.split(":", 2)
    may_be_host = True
    if enclosed := re.fullmatch(r"\[(.+)\](:.*)?", text):
        name = enclosed[1]
        rest = (enclosed[2] or "").split(":", 2)[1:]
        may_be_host = name.count(":") > 1 and "]" not in name  # an IPv6 address
    node: dict[str, Any] = {"name": name}
    if rest:
        node["weight"] = _weight(rest[0])
    if len(rest) > 1:
        node["zone"] = rest[1]
    if rest and may_be_host and _looks_like_address(name, node["weight"]):
        host = f"[{name}]" if enclosed else name
        raise ValueError(
            f"{rest[0]} could be a port or a weight; enclose the node's name in brackets: "
            f"'[{host}:{rest[0]}]' or '[{host}]:{rest[0]}'"
        )
    return node


def _looks_like_address(name: str, number: int) -> bool:
    is_host = name == "localhost" or "." in name or ":" in name
    return number >= (HTTP_PORT if is_host else UNPRIVILEGED_PORT_MIN)


def _pair(text: str) -> tuple[str, str]:
    """Parse NAME=ZONE."""
    name, separator, value = text.partition("=")
    if not separator or not name:
        raise ValueError(f"{text!r} has no name; write NAME=VALUE")
    return name, value


def _weight_of_node(text: str) -> tuple[str, int]:
    name, value = _pair(text)
    return name, _weight(value)


def _repeated(*names: str, parse: Any = str, **more: Any) -> Any:
    return click.option(*names, multiple=True, type=Parsed("node", parse), **more)


@ring.command()
@_repeated(
    "--add",
    parse=_new_node,
    metavar="NAME[:WEIGHT[:ZONE]]",
    help="Add a node.  Enclose a name that has a colon in brackets, as in '[10.0.0.1:8181]:2'.",
)
@_repeated("--remove", metavar="NAME", help="Remove a node.")
@_repeated(
    "--weight",
    "weights",
    parse=_weight_of_node,
    metavar="NAME=WEIGHT",
    help="Change a node's weight.",
)
@_repeated("--zone", "zones", parse=_pair, metavar="NAME=ZONE", help="Change a node's zone.")
@click.option("--out", type=UserFile("wb"), help='Save the plan for "uring ring commit".')
@with_client
def plan(
    client: Client,
    settings: Settings,
    add: Sequence[dict[str, Any]],
    remove: Sequence[str],
    weights: Sequence[tuple[str, int]],
    zones: Sequence[tuple[str, str]],
    out: Any,
) -> None:
    """Preview a change to the ring.

    You can repeat and combine the options in one plan.
    """
    if not (add or remove or weights or zones):
        raise click.UsageError("name at least one change: --add, --remove, --weight, --zone")
    found = client.plan_ring(add, remove, dict(weights), dict(zones))
    if out is not None:
        out.write(msgspec.json.encode(found["plan"]) + b"\n")
    if settings.json:
        show_json(found)
        return
    before = found["loads"]["before"]
    after = found["loads"]["after"]
    moved = _given_away(found["relocations"])
    rows = [
        (name, before.get(name, 0), after.get(name, 0), moved.get(name, 0))
        for name in dict.fromkeys((*before, *after))
    ]
    show_table(rows, "node", "before", "after", "gives")
    clashes = found["violations"]
    click.echo(f"{found['moves']} vnodes move; the minimum is {found['minimum']}")
    click.echo(
        f"{clashes['before']} vnodes have a node twice among their replicas, "
        f"{clashes['after']} afterwards"
    )


def _given_away(relocations: Mapping[str, Any]) -> dict[str, int]:
    """Return how many vnodes each node gives to others."""
    return {
        source: sum(map(count_in, moves["destinations"].values()))
        for source, moves in relocations.items()
    }


@ring.command()
@click.argument("file", type=UserFile("rb"), metavar="PLAN")
@with_client
def commit(client: Client, settings: Settings, file: Any) -> None:
    """Apply a PLAN saved by "uring ring plan --out FILE", and show the ring.

    If the ring has changed since the plan was made, nothing is applied and the exit code is 3.
    """
    planned = read_document(file, name_of(file))
    if isinstance(planned, dict) and isinstance(planned.get("plan"), dict):
        planned = planned["plan"]
    if not isinstance(planned, dict) or "digest" not in planned:
        raise InputError(
            name_of(file), 'not a plan; pass the file that "uring ring plan --out FILE" wrote'
        )
    _show_ring(client, settings, client.commit_ring(planned))
