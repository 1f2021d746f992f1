import sys
from contextlib import suppress
from typing import Any

import click

from uring.cli.output import one_line, show
from uring.cli.parameter_types import KEY_PREFIX
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client import Change
from uring.client.sync import Client
from uring.core.recipes.values import key_from_json


@click.command()
@click.argument("prefix", default="", type=KEY_PREFIX)
@click.option("--snapshot", is_flag=True, help="Print the existing keys first.")
@click.option(
    "--from", "start", type=click.IntRange(1), metavar="N", help="Start at this revision."
)
@click.option("--count", type=click.IntRange(1), metavar="N", help="Stop after this many changes.")
@click.option(
    "--channel",
    type=click.Choice(["kv", "mring", "uring"]),
    default="kv",
    show_default=True,
    help="Watch keys (kv), the ring (mring), or cluster members (uring).",
)
@with_client
def watch(
    client: Client,
    settings: Settings,
    prefix: str,
    snapshot: bool,
    start: int | None,
    count: int | None,
    channel: str,
) -> None:
    """Print changes to all keys, or those that start with PREFIX, until Ctrl-C.

    The watch fails over between nodes and prints each change exactly once, in order.
    """
    if not settings.json and sys.stderr.isatty():
        click.echo("Waiting for changes.  Ctrl-C stops.", err=True)
    seen = 0
    with suppress(KeyboardInterrupt):  # Ctrl-C is the normal way to exit.
        for news in client.watch(channel, prefix=prefix, start=start, snapshot=snapshot):
            if isinstance(news, Change):
                seen += 1
                lines = [_line(news.revision, *each) for each in news.event.items()]
                show(settings, {"revision": news.revision, "msg": news.event}, "\n".join(lines))
            else:
                lines = [
                    _line(each.get("revision", news.revision), "Put", each) for each in news.items
                ]
                value = {"revision": news.revision, "snapshot": news.items, "last": news.ends}
                show(settings, value, "\n".join(lines) if lines else None)
            if count is not None and seen >= count:
                return


_VERBS = {"Put": "put", "Cas": "put", "Delete": "del"}


def _line(revision: int, name: str, fields: dict[str, Any]) -> str:
    """Return one change as text: its revision, the operation, and the operands."""
    if name in _VERBS and "key" in fields:
        value = fields.get("new", fields.get("value"))
        words = [_VERBS[name], key_from_json(fields["key"]), *([] if name == "Delete" else [value])]
    else:
        words = [name, *(f"{field}={value}" for field, value in fields.items())]
    return f"{revision:>6}  " + "  ".join(map(one_line, words))
