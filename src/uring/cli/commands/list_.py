"""The command ``uring list``."""

import click

from uring.cli.commands.get import item_json, revision_option
from uring.cli.output import show_json, show_table, show_text
from uring.cli.parameter_types import KEY_PREFIX
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client.sync import Client
from uring.core.recipes.values import key_to_json


@click.command("list")
@click.argument("prefix", default="", type=KEY_PREFIX)
@click.option("--keys", is_flag=True, help="Print only the keys, one per line.")
@revision_option
@with_client
def list_(client: Client, settings: Settings, prefix: str, keys: bool, revision: int) -> None:
    """List all keys, or those that start with PREFIX, in order."""
    rows = []
    for item in client.keys(prefix, revision=revision):
        if settings.json:
            show_json({"key": key_to_json(item.key)} if keys else item_json(item))
        elif keys:
            show_text(item.key)
        else:
            value = item.value if isinstance(item.value, str) else repr(item.value)
            rows.append((item.key, item.revision, item.lease or None, value))
    if not settings.json and not keys:
        show_table(rows, "key", "revision", "lease", "value")
