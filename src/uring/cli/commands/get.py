from typing import Any

import click

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.output import show_json, show_text
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client import Item
from uring.client.sync import Client
from uring.core.recipes.values import key_to_json, to_json

revision_option = click.option(
    "--revision",
    type=click.IntRange(0),
    default=0,
    metavar="N",
    help="Read the data as of this revision.",
)


def item_json(item: Item) -> dict[str, Any]:
    return {
        "key": key_to_json(item.key),
        "value": to_json(item.value),
        "created": item.created,
        "revision": item.revision,
        "lease": item.lease,
    }


@click.command()
@click.argument("key")
@click.option("--stale", is_flag=True, help="Respond faster, with a possibly stale value.")
@revision_option
@with_client
def get(client: Client, settings: Settings, key: str, stale: bool, revision: int) -> None:
    """Print the value of KEY.  JSON output includes the key's revisions and lease."""
    item = client.get(key, stale=stale, revision=revision, detail=True)
    if item is None:
        raise Stop(exit_codes.NOT_FOUND, f"there is no key {key!r}")
    show_json(item_json(item)) if settings.json else show_text(item.value)
