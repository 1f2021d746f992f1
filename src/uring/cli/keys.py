"""The commands for keys and values: get, put, del, cas, list, txn."""

from __future__ import annotations

import os
import sys
from typing import Any

import click
import msgspec

from uring.cli import exit_codes
from uring.cli.run import Settings, Stop, show, show_json, show_table, with_blocking_client
from uring.client.keyspace import Item, Value, to_json
from uring.client.rest import RestClient
from uring.errors import UringError

_PAGE = 1000


def _show_value(value: Value) -> None:
    """Print a value; bytes that are not text are printed unchanged."""
    click.echo(value, nl=isinstance(value, str))


def _to_json(item: Item) -> dict[str, Any]:
    return {
        "key": item.key,
        "value": to_json(item.value),
        "created": item.created,
        "revision": item.revision,
        "lease": item.lease,
    }


_if_revision = click.option(
    "--if-revision",
    type=click.IntRange(1),
    metavar="N",
    help="Only if the key is at this revision.",
)


_at_revision = click.option(
    "--revision",
    type=click.IntRange(0),
    default=0,
    metavar="N",
    help="Read the state as it was at this revision.",
)


@click.command()
@click.argument("key")
@click.option("--stale", is_flag=True, help="Answer faster, with a value that may be outdated.")
@_at_revision
@with_blocking_client
async def get(client: RestClient, settings: Settings, key: str, stale: bool, revision: int) -> None:
    """Print the value of KEY.  As JSON, this includes its revisions and its lease."""
    item = await client.look(key, stale=stale, revision=revision)
    if item is None:
        raise Stop(exit_codes.NOT_FOUND, f"there is no key {key!r}")
    show_json(_to_json(item)) if settings.json else _show_value(item.value)


@click.command()
@click.argument("key")
@click.argument("value")
@click.option(
    "--ttl",
    type=click.FloatRange(1, 30 * 24 * 3600),
    metavar="SECONDS",
    help="Delete the key after this time.",
)
@click.option(
    "--lease", type=click.IntRange(1), metavar="ID", help="Delete the key when this lease ends."
)
@click.option("--if-absent", is_flag=True, help="Only if the key does not exist.")
@_if_revision
@with_blocking_client
async def put(
    client: RestClient,
    settings: Settings,
    key: str,
    value: str,
    ttl: float | None,
    lease: int | None,
    if_absent: bool,
    if_revision: int | None,
) -> None:
    """Store VALUE under KEY.  If VALUE is "-", it is read from the standard input."""
    if if_absent and if_revision is not None:
        raise click.UsageError("--if-revision and --if-absent exclude each other")
    if ttl is not None and lease is not None:
        raise click.UsageError("--ttl and --lease exclude each other")
    data = sys.stdin.buffer.read() if value == "-" else os.fsencode(value)
    attached = lease or 0 if ttl is None else await client.grant(ttl)
    try:
        revision = await client.store(
            key, data, revision=if_revision, absent=if_absent, lease=attached
        )
    except UringError as error:
        if ttl is not None and error.definite:
            await client.revoke(attached)
        raise
    show(settings, {"key": key, "revision": revision, "lease": attached})


@click.command("del")
@click.argument("key")
@click.option("--prefix", is_flag=True, help="Delete all keys that begin with KEY.")
@_if_revision
@with_blocking_client
async def delete(
    client: RestClient, settings: Settings, key: str, prefix: bool, if_revision: int | None
) -> None:
    """Delete KEY, and print the value it had."""
    if prefix:
        if if_revision is not None:
            raise click.UsageError("--if-revision is for one key, and not for a --prefix")
        removed = await remove_all(client, key)
        show(settings, {"deleted": removed}, f"{removed} keys deleted")
        if not removed:
            raise Stop(exit_codes.NOT_FOUND, f"no key begins with {key!r}")
        return
    old = await client.remove(key, revision=if_revision)
    if old is None:
        raise Stop(exit_codes.NOT_FOUND, f"there is no key {key!r}")
    show_json({"key": key, "value": to_json(old)}) if settings.json else _show_value(old)


async def remove_all(client: RestClient, prefix: str) -> int:
    """Remove every key that begins with ``prefix``; return how many there were."""
    removed = 0
    while True:
        page = await client.page(prefix, None, _PAGE)
        if not page.items:
            return removed
        for reply in await client.batch([("Delete", {"key": each.key}) for each in page.items]):
            reply.expect(200, 404)
            removed += reply.code == 200


@click.command()
@click.argument("key")
@click.argument("value")
@click.option("--check", help="The expected value.  Without it, the key must not exist.")
@with_blocking_client
async def cas(
    client: RestClient, settings: Settings, key: str, value: str, check: str | None
) -> None:
    """Store VALUE under KEY if KEY has the expected value (compare and swap)."""
    f"{check}{value}".encode()  # raises UnicodeEncodeError: the request is JSON
    swap = await client.cas(key, check, value)
    show(settings, {"key": key, "stored": swap.stored, "current": swap.current})
    if not swap.stored:
        there = "does not exist" if swap.current is None else f"has the value {swap.current!r}"
        raise Stop(exit_codes.CONFLICT, f"the key {key!r} {there}")


@click.command("list")
@click.argument("prefix", default="")
@click.option("--keys", is_flag=True, help="Print only the keys, one on each line.")
@_at_revision
@with_blocking_client
async def list_(
    client: RestClient, settings: Settings, prefix: str, keys: bool, revision: int
) -> None:
    """List the keys that begin with PREFIX, or all keys, in order."""
    rows = []
    async for item in client.keys(prefix, revision=revision):
        if settings.json:
            show_json({"key": item.key} if keys else _to_json(item))
        elif keys:
            click.echo(item.key)
        else:
            value = item.value if isinstance(item.value, str) else repr(item.value)
            rows.append((item.key, item.revision, item.lease or None, value))
    if not settings.json and not keys:
        show_table(rows, "key", "revision", "lease", "value")


@click.command()
@click.argument("transaction", type=click.File("rb"), default="-")
@with_blocking_client
async def txn(client: RestClient, settings: Settings, transaction: Any) -> None:
    """Run the TRANSACTION in a file, or from the standard input, and print the result as JSON.

    The format is that of POST /txn: {"compare": [...], "then": [...], "else": [...]}.  If the
    comparisons did not hold, the exit code is 3.
    """
    try:
        body = msgspec.json.decode(transaction.read())
        parts = [body.pop(name, []) for name in ("compare", "then", "else")]
    except (msgspec.DecodeError, AttributeError, TypeError) as problem:
        raise Stop(exit_codes.BAD_USE, f"this is not a transaction: {problem}") from None
    if body:
        raise Stop(exit_codes.BAD_USE, f"a transaction has no {', '.join(body)}")
    done = await client.txn(*parts)
    results = [None if item is None else _to_json(item) for item in done.results]
    show_json({"succeeded": done.succeeded, "revision": done.revision, "results": results})
    if not done.succeeded:
        raise Stop(exit_codes.CONFLICT)
