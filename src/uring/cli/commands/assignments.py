from contextlib import suppress
from typing import Any

import click
import msgspec
from attrs import asdict

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.output import one_line, show, show_json, show_list, show_table
from uring.cli.parameter_types import JSON_DATA, KEY_PREFIX
from uring.cli.progress import warn_if_counting
from uring.cli.settings import Settings
from uring.cli.with_client import group_with_default, with_client
from uring.client import AssignmentInfo
from uring.client.partitions import operator_actions
from uring.client.sync import Client
from uring.client.wrappers import core_of
from uring.core.recipes.assignments import AssignmentKeys, placement
from uring.core.recipes.partitions import partition_number
from uring.errors import NotFound
from uring.utils.runtime import threaded

_set = click.argument("set_name", metavar="SET")
_name = click.argument("name")


@group_with_default("list", accepts_etcd=True)
def assignments() -> None:
    """Manage the items that workers share through `client.assignments(SET)`.

    To drain a worker or resize the set, use "uring partitions" with the name assignments:SET.
    """


@assignments.command("list")
@click.argument("set_name", metavar="[SET]", required=False)
@click.argument("prefix", default="", type=KEY_PREFIX)
@click.option(
    "--failing", is_flag=True, help="List only items whose callback is failing or will not stop."
)
@click.option(
    "--partition", type=click.IntRange(0), metavar="N", help="List only items in partition N."
)
@with_client
def list_(
    client: Client,
    settings: Settings,
    set_name: str | None,
    prefix: str,
    failing: bool,
    partition: int | None,
) -> None:
    """List the items in SET whose names start with PREFIX.  Without SET, summarize all sets."""
    if set_name is None:
        if failing or partition is not None:
            raise click.UsageError("--failing and --partition need a SET")
        sets = client.all_assignments()
        counts = ("items", "failing", "workers")
        rows = [(each["name"], *(each[count] for count in counts)) for each in sets]
        show_list(settings, sets, rows, "set", *counts)
        warn_if_counting(sets)
        return
    found = client.assignments(set_name).list(prefix, failing=failing)
    items = _with_owners(client, set_name, found)
    items = [each for each in items if partition in (None, each["partition"])]
    if settings.json:
        for each in items:
            show_json(each)
        return
    columns = ("name", "partition", "state", "owner", "error")
    show_table([[each[it] for it in columns] for each in map(_as_text, items)], *columns)


@assignments.command("show")
@_set
@_name
@with_client
def show_(client: Client, settings: Settings, set_name: str, name: str) -> None:
    """Show the data, owner and last error of the item NAME."""
    found = client.assignments(set_name).get(name)
    if found is None:
        raise _missing(set_name, name)
    (item,) = _with_owners(client, set_name, [found])
    lines = (f"{label:10} {one_line(value)}" for label, value in _as_text(item).items())
    show(settings, item, "\n".join(lines))


@assignments.command()
@_set
@_name
@click.option("--data", type=JSON_DATA, help="Data that the worker receives as `item.data`.")
@with_client
def add(client: Client, settings: Settings, set_name: str, name: str, data: Any) -> None:
    """Add the item NAME to SET.  If the item exists with different data, its callback restarts.

    For example: uring assignments add bots acme --data '{"team": 7}'
    """
    show(settings, {"name": name, "changed": client.assignments(set_name).add(name, data)})


@assignments.command()
@_set
@_name
@with_client
def remove(client: Client, settings: Settings, set_name: str, name: str) -> None:
    """Remove the item NAME from SET, and tell its worker to stop processing it."""
    if not client.assignments(set_name).remove(name):
        raise _missing(set_name, name)
    show(settings, {"name": name})


def _missing(set_name: str, name: str) -> Stop:
    return Stop(exit_codes.NOT_FOUND, f"the set {set_name!r} has no item {name!r}")


def _with_owners(
    client: Client, set_name: str, items: list[AssignmentInfo]
) -> list[dict[str, Any]]:
    partitions = None
    with suppress(NotFound):  # no worker has started yet
        partitions = threaded.run(
            operator_actions.look(core_of(client), AssignmentKeys(set_name).partitions)
        )
    # A placement searches all workers' ranges, so look each partition up only once.
    count = partitions["count"] if partitions else 1
    numbers = {each.name: partition_number(each.name, count) for each in items}
    examples = {number: name for name, number in numbers.items()}
    places = {number: placement(partitions, name) for number, name in examples.items()}
    return [asdict(each, recurse=False) | places[numbers[each.name]] for each in items]


def _as_text(item: dict[str, Any]) -> dict[str, Any]:
    owner = item["owner"] and _describe(item["owner"])
    return item | {"owner": owner, "data": msgspec.json.encode(item["data"]).decode()}


def _describe(owner: dict[str, Any]) -> str:
    """A worker of the protocol Work may omit its host, its process ID, or both."""
    host, pid = owner["host"], owner["pid"]
    process = f"{host}:{pid}" if host and pid else host or (pid and f"process {pid}")
    return f"{owner['name']} ({process})" if process else str(owner["name"])
