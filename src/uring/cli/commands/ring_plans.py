"""The ``uring ring`` commands that preview a change, and apply it later."""

from collections.abc import Sequence
from typing import Any, BinaryIO

import click
import msgspec

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.json_input import read_document
from uring.cli.parameter_types import Parsed, UserFile, name_of
from uring.cli.rings.node_options import parse_assignment, parse_named_weight, parse_node
from uring.cli.rings.output import show_plan, show_ring
from uring.cli.rings.status import explaining_missing_ring
from uring.cli.rings.with_ring import ring_option, with_ring
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client.sync import Client
from uring.core.recipes.rings.fields import RESERVED_NAME
from uring.utils.inputs.files import InputError


@click.command()
@click.option(
    "--add",
    multiple=True,
    type=Parsed("node", parse_node),
    metavar="NAME[:WEIGHT[:ZONE]]",
    help="Add a node.  Enclose a name that has a colon in brackets, as in '[10.0.0.1:8181]:2'.",
)
@click.option("--remove", multiple=True, metavar="NAME", help="Remove a node.")
@click.option(
    "--weight",
    "weights",
    multiple=True,
    type=Parsed("node", parse_named_weight),
    metavar="NAME=WEIGHT",
    help="Change a node's weight.",
)
@click.option(
    "--zone",
    "zones",
    multiple=True,
    type=Parsed("node", parse_assignment),
    metavar="NAME=ZONE",
    help="Change a node's zone.",
)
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
    out: BinaryIO | None,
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


@click.command()
@click.argument("file", type=UserFile("rb"), metavar="PLAN")
@ring_option(help="Refuse a plan that was made for another ring.")
@with_client
def commit(client: Client, settings: Settings, name: str | None, file: BinaryIO) -> None:
    """Apply a PLAN saved by "uring ring plan --out FILE", and show the ring.

    If the ring has changed since the plan was made, nothing is applied and the exit code is 3.
    """
    planned = _read_plan(file)
    planned_for = planned.get("ring", RESERVED_NAME)
    if not isinstance(planned_for, str) or name not in (None, planned_for):
        raise Stop(exit_codes.CONFLICT, f"the plan was made for the ring {planned_for!r}")
    with explaining_missing_ring(client, planned_for):
        client.commit_ring(planned)
    show_ring(client, settings, planned_for)


def _read_plan(file: BinaryIO) -> dict[str, Any]:
    """Accept the file of --out, and also the output of --json, which contains the plan."""
    planned = read_document(file, name_of(file))
    if isinstance(planned, dict) and isinstance(planned.get("plan"), dict):
        planned = planned["plan"]
    if not isinstance(planned, dict) or "digest" not in planned:
        raise InputError(
            name_of(file), 'not a plan; pass the file that "uring ring plan --out FILE" wrote'
        )
    return planned


COMMANDS = (plan, commit)
