"""The command ``uring del``."""

import click

from uring.cli import exit_codes
from uring.cli.commands.put import if_revision_option
from uring.cli.confirmation import confirm, yes_option
from uring.cli.exit_codes import Stop
from uring.cli.output import show, show_json, show_text
from uring.cli.parameter_types import literal_prefix
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client import delete_op
from uring.client.base import BaseClient
from uring.client.sync import Client
from uring.client.wrappers import core_of
from uring.core.recipes.values import key_to_json, to_json
from uring.utils.runtime import threaded

_PAGE = 1000


@click.command("del")
@click.argument("key")
@click.option(
    "--prefix",
    is_flag=True,
    help="Delete all keys that start with KEY.  If KEY is empty, ask first.",
)
@if_revision_option
@yes_option
@with_client
def del_(
    client: Client, settings: Settings, key: str, prefix: bool, if_revision: int | None, yes: bool
) -> None:
    """Delete KEY and print its previous value."""
    if prefix:
        if if_revision is not None:
            raise click.UsageError(
                "--if-revision applies to a single key and cannot be used with --prefix"
            )
        if not (key or yes):
            confirm("delete every key, timer and schedule in the cluster", "nothing was deleted")
        removed = threaded.run(remove_all(core_of(client), literal_prefix(key)))
        show(settings, {"deleted": removed}, f"{removed} keys deleted")
        if not removed:
            raise Stop(exit_codes.NOT_FOUND, f"no key begins with {key!r}")
        return
    old = client.delete(key, revision=if_revision)
    if old is None:
        raise Stop(exit_codes.NOT_FOUND, f"there is no key {key!r}")
    show_json({"key": key, "value": to_json(old)}) if settings.json else show_text(old)


async def remove_all(client: BaseClient, prefix: str) -> int:
    """Delete every key that starts with ``prefix``, and return how many were deleted."""
    removed = 0
    while True:
        page = await client.page(prefix, None, _PAGE)
        if not page.items:
            return removed
        deletes = []
        for item in page.items:
            if isinstance(key_to_json(item.key), str):
                deletes.append(("Delete", {"key": item.key}))
            else:  # A batch cannot contain a key that is not UTF-8, so use a transaction.
                removed += (await client.txn(then=[delete_op(item.key)])).results[0] is not None
        for reply in await client.batch(deletes) if deletes else ():
            reply.expect(200, 404)
            removed += reply.code == 200
