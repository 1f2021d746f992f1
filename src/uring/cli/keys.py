"""The commands for keys and values: get, put, del, cas, list, txn."""

from __future__ import annotations

import os
from typing import IO, Any

import click

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.json_input import read_document
from uring.cli.output import show, show_json, show_table, show_text
from uring.cli.parameters import KEY_PREFIX, Duration, UserFile, literal_prefix, name_of
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client.arguments import TTL_SECONDS_MAX, TTL_SECONDS_MIN
from uring.client.base import BaseClient
from uring.client.results import Item
from uring.client.sync import Client
from uring.client.transactions import delete_op
from uring.client.values import key_to_json, to_json
from uring.errors import BadRequest, UringError
from uring.inputs.files import InputError, read_limited
from uring.inputs.names import quoted, suggestion
from uring.keyspace.limits import VALUE_BYTES_MAX
from uring.runtime import threaded

_PAGE = 1000
_PARTS = ("compare", "then", "else")


def _to_json(item: Item) -> dict[str, Any]:
    return {
        "key": key_to_json(item.key),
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
@with_client
def get(client: Client, settings: Settings, key: str, stale: bool, revision: int) -> None:
    """Print the value of KEY.  As JSON, this includes its revisions and its lease."""
    item = client.look(key, stale=stale, revision=revision)
    if item is None:
        raise Stop(exit_codes.NOT_FOUND, f"there is no key {key!r}")
    show_json(_to_json(item)) if settings.json else show_text(item.value)


@click.command()
@click.argument("key")
@click.argument("value")
@click.option(
    "--ttl",
    type=Duration(TTL_SECONDS_MIN, TTL_SECONDS_MAX),
    help="Delete the key after this time, such as 90 (seconds), 5m or 7d.",
)
@click.option(
    "--lease", type=click.IntRange(1), metavar="ID", help="Delete the key when this lease ends."
)
@click.option("--if-absent", is_flag=True, help="Only if the key does not exist.")
@_if_revision
@with_client
def put(
    client: Client,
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
    if value == "-":
        pipe = UserFile("rb").convert("-", None, None)
        data = read_limited(pipe, "the value in the standard input", VALUE_BYTES_MAX)
    else:
        data = os.fsencode(value)
    attached = lease or 0 if ttl is None else client.grant(ttl)
    try:
        revision = client.store(key, data, revision=if_revision, absent=if_absent, lease=attached)
    except UringError as error:
        if ttl is not None and error.definite:
            client.revoke(attached)
        raise
    show(settings, {"key": key, "revision": revision, "lease": attached})


@click.command("del")
@click.argument("key")
@click.option("--prefix", is_flag=True, help="Delete all keys that begin with KEY.")
@_if_revision
@with_client
def delete(
    client: Client, settings: Settings, key: str, prefix: bool, if_revision: int | None
) -> None:
    """Delete KEY, and print the value it had."""
    if prefix:
        if if_revision is not None:
            raise click.UsageError("--if-revision is for one key, and not for a --prefix")
        removed = threaded.run(remove_all(client._core, literal_prefix(key)))
        show(settings, {"deleted": removed}, f"{removed} keys deleted")
        if not removed:
            raise Stop(exit_codes.NOT_FOUND, f"no key begins with {key!r}")
        return
    old = client.remove(key, revision=if_revision)
    if old is None:
        raise Stop(exit_codes.NOT_FOUND, f"there is no key {key!r}")
    show_json({"key": key, "value": to_json(old)}) if settings.json else show_text(old)


async def remove_all(client: BaseClient, prefix: str) -> int:
    """Remove every key that begins with ``prefix``; return how many there were."""
    removed = 0
    while True:
        page = await client.page(prefix, None, _PAGE)
        if not page.items:
            return removed
        deletes = []
        for item in page.items:
            if isinstance(key_to_json(item.key), str):
                deletes.append(("Delete", {"key": item.key}))
            else:  # only a transaction takes this key
                removed += (await client.txn(then=[delete_op(item.key)])).results[0] is not None
        for reply in await client.batch(deletes) if deletes else ():
            reply.expect(200, 404)
            removed += reply.code == 200


@click.command()
@click.argument("key")
@click.argument("value")
@click.option("--check", help="The expected value.  Without it, the key must not exist.")
@with_client
def cas(client: Client, settings: Settings, key: str, value: str, check: str | None) -> None:
    """Store VALUE under KEY if KEY has the expected value (compare and swap)."""
    f"{check}{value}".encode()  # raises UnicodeEncodeError: the request is JSON
    swap = client.cas(key, check, value)
    show(settings, {"key": key, "stored": swap.stored, "current": swap.current})
    if not swap.stored:
        there = "does not exist" if swap.current is None else f"has the value {swap.current!r}"
        raise Stop(exit_codes.CONFLICT, f"the key {key!r} {there}")


@click.command("list")
@click.argument("prefix", default="", type=KEY_PREFIX)
@click.option("--keys", is_flag=True, help="Print only the keys, one on each line.")
@_at_revision
@with_client
def list_(client: Client, settings: Settings, prefix: str, keys: bool, revision: int) -> None:
    """List the keys that begin with PREFIX, or all keys, in order."""
    rows = []
    for item in client.keys(prefix, revision=revision):
        if settings.json:
            show_json({"key": key_to_json(item.key)} if keys else _to_json(item))
        elif keys:
            show_text(item.key)
        else:
            value = item.value if isinstance(item.value, str) else repr(item.value)
            rows.append((item.key, item.revision, item.lease or None, value))
    if not settings.json and not keys:
        show_table(rows, "key", "revision", "lease", "value")


def _parts(body: Any, name: str) -> list[Any]:
    """Return the three lists of a transaction."""
    if not isinstance(body, dict):
        raise InputError(name, 'this is not a transaction, which has the form {"then": [...]}')
    for field, part in body.items():
        # A warning is not enough: without a misspelt "compare", the operations would always run.
        if field not in _PARTS:
            raise InputError(
                name, f"a transaction has no {quoted(field)}{suggestion(field, _PARTS)}"
            )
        if not isinstance(part, list):
            raise InputError(name, f"{field!r} must be a list in [ ], also for one element")
    return [body.get(field, []) for field in _PARTS]


@click.command()
@click.argument("transaction", type=UserFile("rb"), default="-")
@with_client
def txn(client: Client, settings: Settings, transaction: IO[bytes]) -> None:
    """Run the TRANSACTION in a file, or from the standard input, and print the result as JSON.

    The format is that of POST /txn: {"compare": [...], "then": [...], "else": [...]}.  If the
    comparisons did not hold, the exit code is 3.
    """
    name = name_of(transaction)
    parts = _parts(read_document(transaction, name), name)
    try:
        done = client.txn(*parts)
    except BadRequest as error:
        raise InputError(name, str(error)) from None
    results = [None if item is None else _to_json(item) for item in done.results]
    show_json({"succeeded": done.succeeded, "revision": done.revision, "results": results})
    if not done.succeeded:
        raise Stop(exit_codes.CONFLICT)
