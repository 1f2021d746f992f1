"""The commands ``uring export`` and ``uring import``: keys and values as lines of JSON."""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import IO, Any, cast

import click
import msgspec
from attrs import define, evolve, field

from uring.cli.bulk_leases import BulkLeases
from uring.cli.importing import Import
from uring.cli.output import show, show_json
from uring.cli.parameters import KEY_PREFIX, UserFile, name_of
from uring.cli.progress import progress_bar, warn
from uring.cli.records import Record, read_records
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client.base import BaseClient
from uring.client.sync import Client
from uring.client.values import key_bytes
from uring.recipes import running_keys

PAGE_KEYS = 1000
LEFT_OUT = "{count} keys of running locks, elections and workers were left out"
HOW_TO_INCLUDE = "; --include-running includes them"
TOKENS = (
    "If these keys come from another cluster, fencing tokens begin anew here: before you start "
    "programs, delete those in databases.  uring restore and uring copy keep tokens rising."
)

_include_running = click.option(
    "--include-running",
    is_flag=True,
    help="Include the keys of running locks, elections and workers.",
)


@define
class Export:
    _client: BaseClient
    _includes_running: bool = False
    left_out: int = field(default=0, init=False)

    async def records(self, prefix: str) -> AsyncIterator[Record]:
        leases, cursor = BulkLeases(self._client), None
        while cursor != "":
            page = await self._client.page(prefix, cursor, PAGE_KEYS)
            ttls = await leases.ttls(item.lease for item in page.items)
            for item in page.items:
                is_running = running_keys.is_running(key_bytes(item.key), item.lease)
                if is_running and not self._includes_running:
                    self.left_out += 1
                elif not item.lease or item.lease in ttls:  # otherwise, the key has just expired
                    record = Record(item.key, item.value, ttls.get(item.lease))
                    is_clear = record.is_running() == is_running
                    yield record if is_clear else evolve(record, running=is_running)
            cursor = page.cursor or ""


class _AwaitableClient:
    """Lets a coroutine await the calls of the blocking client, in the thread of the command.

    Exports and imports are coroutines, so that the simulator can run them.  They must not run in
    the client's event loop: a pipe could block it, and Ctrl-C would have no effect.
    """

    def __init__(self, client: Client) -> None:
        self._client = client

    def __getattr__(self, name: str) -> Callable[..., Awaitable[Any]]:
        async def call(*arguments: Any, **options: Any) -> Any:
            return getattr(self._client, name)(*arguments, **options)

        return call


def _complete(work: Coroutine[Any, Any, None]) -> None:
    """Run a coroutine that awaits only an :class:`_AwaitableClient`, and so never suspends."""
    with suppress(StopIteration):
        work.send(None)
        raise RuntimeError("the coroutine waits for an event loop")


@click.command("export")
@click.argument("prefix", default="", type=KEY_PREFIX)
@_include_running
@with_client
def export(client: Client, settings: Settings, prefix: str, include_running: bool) -> None:
    """Print all keys that begin with PREFIX, or all keys, for "uring import".

    Each line is one JSON object with "key" and "value".  Bytes that are not UTF-8 are printed as
    {"base64": "..."}.  A key that a lease will delete has a "ttl" as well, in seconds.  The keys of
    running locks, elections and workers are left out, because they are true only at this moment.

    Changes that happen during an export may or may not be included.  For an exact copy of the whole
    cluster, use "uring backup".
    """
    exporting = Export(cast(BaseClient, _AwaitableClient(client)), include_running)
    _complete(_print(exporting.records(prefix)))
    if exporting.left_out:
        click.echo(LEFT_OUT.format(count=exporting.left_out) + HOW_TO_INCLUDE, err=True)


async def _print(records: AsyncIterator[Record]) -> None:
    is_terminal = sys.stdout.isatty()
    with progress_bar("exporting", None, "keys", hidden=is_terminal) as advance:
        async for record in records:
            if is_terminal:
                show_json(record.json())
            else:  # without a system call for each line
                sys.stdout.buffer.write(msgspec.json.encode(record.json()) + b"\n")
            advance(1)
        sys.stdout.buffer.flush()


@click.command("import")
@click.argument("file", type=UserFile("rb"), default="-")
@_include_running
@with_client
def import_(client: Client, settings: Settings, file: IO[bytes], include_running: bool) -> None:
    """Store the keys in FILE, or from the standard input, as "uring export" prints them.

    FILE can also be a JSON array of such objects.

    Existing keys are replaced.  Keys that are not in FILE remain.  The keys of running locks,
    elections and workers are left out.  With --include-running, they are stored if they do not
    exist, and block locks and partitions until their time to live is over.

    A schedule that has run since the export keeps its state, so that no run is repeated.  A timer
    is stored unless one with its name exists.

    An import does not raise the revision: in another cluster, fencing tokens begin anew.
    """
    name = name_of(file)
    with progress_bar(
        "importing", _size(file), "keys", position=file.tell, hidden=file.isatty()
    ) as advance:
        importing = Import(
            cast(BaseClient, _AwaitableClient(client)), include_running, name, advance
        )
        _complete(importing.run(read_records(file, name, warn)))
    stored, left_out = importing.stored, importing.left_out
    result = {"stored": stored} | ({"left_out": left_out} if left_out else {})
    result |= {"kept_timers": importing.kept_timers} if importing.kept_timers else {}
    show(settings, result, f"{stored} keys stored")
    if left_out:
        reason = ": they are in use" if include_running else HOW_TO_INCLUDE + " unless in use"
        click.echo(LEFT_OUT.format(count=left_out) + reason, err=True)
    if importing.kept_timers:
        click.echo(f"{importing.kept_timers} timers exist, and were not replaced", err=True)
    click.echo(TOKENS, err=True)


def _size(file: IO[bytes]) -> int | None:
    """Return the size of a file; None for a pipe."""
    with suppress(OSError):
        status = os.fstat(file.fileno())
        return status.st_size if stat.S_ISREG(status.st_mode) else None
    return None
