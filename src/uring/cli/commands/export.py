import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any, cast

import click
import msgspec
from attrs import define, evolve, field

from uring.cli.import_export.bulk_leases import BulkLeases
from uring.cli.import_export.file_format import KeyRecord
from uring.cli.output import show_json
from uring.cli.parameter_types import KEY_PREFIX
from uring.cli.progress import progress_bar
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client.base import BaseClient
from uring.client.sync import Client
from uring.core.recipes import ephemeral_keys, rate_limits
from uring.core.recipes.values import key_bytes

PAGE_KEYS = 1000
LEFT_OUT = "{count} keys of running locks, elections and workers were left out"
HOW_TO_INCLUDE = "; --include-running includes them"

include_running_option = click.option(
    "--include-running",
    is_flag=True,
    help="Include the keys of active locks, elections and workers.",
)


@define
class Export:
    _client: BaseClient
    _includes_running: bool = False
    left_out: int = field(default=0, init=False)

    async def records(self, prefix: str) -> AsyncIterator[KeyRecord]:
        leases = BulkLeases(self._client)
        cursor = None
        while cursor != "":
            page = await self._client.page(prefix, cursor, PAGE_KEYS)
            ttls = await leases.ttls(item.lease for item in page.items)
            for item in page.items:
                is_running = ephemeral_keys.is_running(key_bytes(item.key), item.lease)
                if is_running and not self._includes_running:
                    self.left_out += 1
                # A leased key is exported only if its lease still exists.  It may have just
                # expired.
                elif not item.lease or item.lease in ttls:
                    value = rate_limits.portable_value(item.key, item.value, item.version)
                    record = KeyRecord(item.key, value, ttls.get(item.lease))
                    is_clear = record.is_running() == is_running
                    yield record if is_clear else evolve(record, running=is_running)
            cursor = page.cursor or ""


class AwaitableClient:
    """Makes the blocking client's methods awaitable.  They still run in the calling thread.

    Exports and imports are coroutines, so that tests can run them in the simulator.  The CLI does
    not run them in the client's event loop, because pipe I/O could block that loop and Ctrl-C would
    have no effect.  It uses this adapter to run them without an event loop instead.
    """

    def __init__(self, client: Client) -> None:
        self._client = client

    def __getattr__(self, name: str) -> Callable[..., Awaitable[Any]]:
        async def call(*arguments: Any, **options: Any) -> Any:
            return getattr(self._client, name)(*arguments, **options)

        return call


def complete(work: Coroutine[Any, Any, None]) -> None:
    """Run a coroutine that awaits only an :class:`AwaitableClient`, and so never suspends."""
    with suppress(StopIteration):
        work.send(None)
        raise RuntimeError("the coroutine waits for an event loop")


@click.command()
@click.argument("prefix", default="", type=KEY_PREFIX)
@include_running_option
@with_client
def export(client: Client, settings: Settings, prefix: str, include_running: bool) -> None:
    """Export all keys, or those that start with PREFIX, for "uring import".

    Each output line is a JSON object with "key", "value" and, for leased keys, a "ttl" in seconds.
    Non-UTF-8 bytes are printed as {"base64": "..."}.  The short-lived keys of active locks,
    elections and workers are skipped.

    Changes made during the export may be missed.  For an exact copy, use "uring backup".
    """
    exporting = Export(cast(BaseClient, AwaitableClient(client)), include_running)
    complete(_print(exporting.records(prefix)))
    if exporting.left_out:
        click.echo(LEFT_OUT.format(count=exporting.left_out) + HOW_TO_INCLUDE, err=True)


async def _print(records: AsyncIterator[KeyRecord]) -> None:
    is_terminal = sys.stdout.isatty()
    with progress_bar("exporting", None, "keys", hidden=is_terminal) as advance:
        async for record in records:
            if is_terminal:
                show_json(record.json())
            else:  # Use buffered writes to avoid a system call per line.
                sys.stdout.buffer.write(msgspec.json.encode(record.json()) + b"\n")
            advance(1)
        sys.stdout.buffer.flush()
