"""The command ``uring ring``."""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from typing import Any

import click
import msgspec

from uring.cli import exit_codes
from uring.cli.commands import ring_recovery, ring_restore, ring_rollback
from uring.cli.exit_codes import Stop
from uring.cli.json_input import read_document
from uring.cli.output import show
from uring.cli.parameter_types import Duration, Parsed, UserFile, name_of
from uring.cli.ring_output import (
    describe_remaining,
    settled_text,
    show_plan,
    show_ring,
    show_rings,
)
from uring.cli.ring_status import explaining_missing_ring, read_summary
from uring.cli.ring_wait import wait_for_ring
from uring.cli.settings import Settings
from uring.cli.with_client import group_with_default, with_client, with_settings
from uring.cli.with_ring import ring_option, with_named_ring, with_ring
from uring.client.sync import Client
from uring.core.recipes.rings import RESERVED_NAME, ring_command
from uring.errors import NotFound
from uring.utils.inputs.files import InputError

SIZE_MAX = 1 << 20
WAIT_SECONDS_MAX = 365 * 86_400
REQUEST_SECONDS_MIN = 2.0
"""The time that ``wait`` allows for a request, however short its own timeout is."""
WEIGHT_MAX = 65535
HTTP_PORT = 80
UNPRIVILEGED_PORT_MIN = 1024


@group_with_default("show")
def ring() -> None:
    """Show or change a ring, which assigns vnodes (numbered shards of your data) to nodes."""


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
    "--no-hold, its vnodes are reassigned without their data.",
)
@with_ring
def size(
    client: Client, settings: Settings, name: str, vnodes: int | None, hold: bool | None
) -> None:
    """Print the number of vnodes, or create the ring with VNODES.  The size can never change."""
    if name == RESERVED_NAME:
        found = _size_of_default_ring(client, vnodes, hold)
    else:
        found = _size_of_named_ring(client, name, vnodes, hold)
    show(settings, {"size": found}, found)


def _size_of_named_ring(client: Client, name: str, vnodes: int | None, hold: bool | None) -> int:
    found: int = vnodes or read_summary(client, name)["size"]
    if vnodes is not None and hold is None:
        hold = next((each["hold"] for each in client.all_rings() if each["name"] == name), True)
    if hold is not None:
        client.ring(name).create(found, hold=hold)
    return found


def _size_of_default_ring(client: Client, vnodes: int | None, hold: bool | None) -> int:
    if hold is not None:
        vnodes = vnodes or client.ring_size()
    if vnodes is not None:
        client.set_ring_size(vnodes, hold)
    found = client.ring_size()
    if found is None:
        raise NotFound("the ring has no size yet; for example: uring ring size 64")
    return found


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


for _command in (*ring_recovery.COMMANDS, ring_restore.restore, ring_rollback.rollback):
    ring.add_command(_command)


def _weight(text: str) -> int:
    if not text.isascii() or not text.isdecimal() or not 1 <= int(text) <= WEIGHT_MAX:
        raise ValueError(f"{text!r} is not a weight; use a number from 1 to {WEIGHT_MAX}")
    return int(text)


def _parse_node(text: str) -> dict[str, Any]:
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


def _parse_pair(text: str) -> tuple[str, str]:
    """Parse NAME=ZONE."""
    name, separator, value = text.partition("=")
    if not separator or not name:
        raise ValueError(f"{text!r} has no name; write NAME=VALUE")
    return name, value


def _parse_weight(text: str) -> tuple[str, int]:
    name, value = _parse_pair(text)
    return name, _weight(value)


def _repeated(*names: str, parse: Any = str, **more: Any) -> Any:
    return click.option(*names, multiple=True, type=Parsed("node", parse), **more)


@ring.command()
@_repeated(
    "--add",
    parse=_parse_node,
    metavar="NAME[:WEIGHT[:ZONE]]",
    help="Add a node.  Enclose a name that has a colon in brackets, as in '[10.0.0.1:8181]:2'.",
)
@_repeated("--remove", metavar="NAME", help="Remove a node.")
@_repeated(
    "--weight",
    "weights",
    parse=_parse_weight,
    metavar="NAME=WEIGHT",
    help="Change a node's weight.",
)
@_repeated("--zone", "zones", parse=_parse_pair, metavar="NAME=ZONE", help="Change a node's zone.")
@click.option("--out", type=UserFile("wb"), help='Save the plan for "uring ring commit".')
@with_ring
def plan(
    client: Client,
    settings: Settings,
    name: str,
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
    found = client.plan_ring(add, remove, dict(weights), dict(zones), ring=name)
    if out is not None:
        out.write(msgspec.json.encode(found["plan"]) + b"\n")
    show_plan(settings, found)


@ring.command()
@click.argument("file", type=UserFile("rb"), metavar="PLAN")
@ring_option(help="Refuse a plan that was made for another ring.")
@with_client
def commit(client: Client, settings: Settings, name: str | None, file: Any) -> None:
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
    planned_for = planned.get("ring", RESERVED_NAME)
    if not isinstance(planned_for, str) or name not in (None, planned_for):
        raise Stop(exit_codes.CONFLICT, f"the plan was made for the ring {planned_for!r}")
    with explaining_missing_ring(client, planned_for):
        client.commit_ring(planned)
    show_ring(client, settings, planned_for)
