"""The commands ``uring export`` and ``uring import``: keys and values as lines of JSON."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import suppress
from typing import Any, BinaryIO

import click
import msgspec
from attrs import define, field, frozen

from uring.cli import exit_codes
from uring.cli.run import Settings, Stop, show, show_json, with_blocking_client
from uring.client.keyspace import Item, Value, compare, from_json, put_op, to_json
from uring.client.rest import RestClient
from uring.errors import Conflict, NotFound
from uring.recipes import running_keys

OPERATIONS_MAX = 128
"""The limit of a transaction."""
BATCH_BYTES_MAX = 256 * 1024
"""As JSON, a text can be six times as long, and the limit of a request is 2 MiB."""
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


@frozen
class Record:
    """One line of an export."""

    key: str
    value: Value
    ttl: float | None = None
    running: bool | None = None
    """Whether the key stands for a process; None if its name and its TTL tell that."""

    def is_running(self) -> bool:
        key = self.key.encode()
        if self.running is not None:
            return self.running
        is_lock = self.ttl is not None and running_keys.resembles_lock_key(key, bool(self.value))
        return is_lock or running_keys.is_running(key, 0)

    def json(self) -> dict[str, Any]:
        optional = {"ttl": self.ttl, "running": self.running}
        given = {name: value for name, value in optional.items() if value is not None}
        return {"key": self.key, "value": to_json(self.value), **given}


@define
class Export:
    _client: RestClient
    _includes_running: bool = False
    left_out: int = field(default=0, init=False)

    async def records(self, prefix: str) -> AsyncIterator[Record]:
        times: dict[int, float | None] = {0: None}
        async for item in self._client.keys(prefix):
            is_running = running_keys.is_running(item.key.encode(), item.lease)
            if is_running and not self._includes_running:
                self.left_out += 1
                continue
            if item.lease not in times:
                try:
                    times[item.lease] = await self._client.lease_ttl(item.lease)
                except NotFound:
                    continue  # the lease has just ended, and so has the key
            record = Record(item.key, item.value, times[item.lease])
            is_clear = record.is_running() == is_running
            yield record if is_clear else Record(record.key, record.value, record.ttl, is_running)


@define
class Import:
    """Stores records, and never disturbs a process that runs in the cluster."""

    _client: RestClient
    _includes_running: bool = False
    stored: int = field(default=0, init=False)
    left_out: int = field(default=0, init=False)
    _batch: dict[str, Value] = field(factory=dict, init=False)
    _size: int = field(default=0, init=False)

    async def run(self, records: Iterable[Record]) -> None:
        try:
            for record in records:
                await self._add(record)
        except Stop as stop:
            await self._send()
            message = f"{stop.message}; {self.stored} keys before it were stored"
            raise Stop(stop.exit_code, message) from None
        await self._send()

    async def _add(self, record: Record) -> None:
        added = len(record.key) + len(record.value)
        if record.is_running():
            self._count(self._includes_running and await self._store_running(record))
        elif (used := await self._used_by_workers(record.key)) is not None:
            self._count(used.value == record.value)
        elif record.ttl is not None:
            await self._send()
            self._count(await self._store_leased(record, record.ttl))
        elif added > BATCH_BYTES_MAX:
            await self._send()
            await self._store(record, 0)
            self.stored += 1
        else:
            if self._size + added > BATCH_BYTES_MAX or len(self._batch) == OPERATIONS_MAX:
                await self._send()
            self._batch[record.key] = record.value
            self._size += added

    def _count(self, is_stored: bool) -> None:
        self.stored += is_stored
        self.left_out += not is_stored

    async def _send(self) -> None:
        if self._batch:
            await self._client.txn(then=[put_op(*each) for each in self._batch.items()])
        self.stored += len(self._batch)
        self._batch, self._size = {}, 0

    async def _used_by_workers(self, key: str) -> Item | None:
        """Return the present key if running workers depend on its value."""
        workers = running_keys.workers_that_use(key.encode())
        if workers is None or not (await self._client.page(workers.decode(), limit=1)).items:
            return None
        return await self._client.look(key)

    async def _store_running(self, record: Record) -> bool:
        """Store the key of a process unless it, or its worker, is there; tell whether it was."""
        keys = dict.fromkeys((record.key, running_keys.worker_of(record.key.encode()).decode()))
        lease = 0 if record.ttl is None else await self._client.grant(record.ttl)
        absent = [compare(key, "created", 0) for key in keys]
        return (await self._client.txn(absent, [put_op(record.key, record.value, lease)])).succeeded

    async def _store_leased(self, record: Record, ttl: float) -> bool:
        """Store a key with a lease, unless it is that of a lock now; tell whether it was."""
        present = await self._client.look(record.key)
        if present is not None and present.lease:
            if running_keys.is_running(present.key.encode(), present.lease):
                return False
            # A process may be renewing this lease.  With a new one, it would lose the key.
            with suppress(NotFound, Conflict):  # the lease has just ended
                if await self._client.lease_ttl(present.lease) == ttl:
                    await self._store(record, present.lease)
                    return True
        await self._store(record, await self._client.grant(ttl))
        return True

    async def _store(self, record: Record, lease: int) -> None:
        if len(record.value) > BATCH_BYTES_MAX:  # as JSON, it might not fit into a request
            await self._client.store(record.key, record.value, lease=lease)
        else:
            await self._client.txn(then=[put_op(record.key, record.value, lease)])


@click.command("export")
@click.argument("prefix", default="")
@_include_running
@with_blocking_client
async def export(
    client: RestClient, settings: Settings, prefix: str, include_running: bool
) -> None:
    """Print all keys that begin with PREFIX, or all keys, for "uring import".

    Each line is one JSON object with "key" and "value".  Bytes that are not UTF-8 are printed as
    {"base64": "..."}.  A key that a lease will delete has a "ttl" as well, in seconds.  The keys of
    running locks, elections and workers are left out, because they are true only at this moment.

    Changes that happen during an export may or may not be included.  For an exact copy of the whole
    cluster, use "uring backup".
    """
    exporting = Export(client, include_running)
    async for record in exporting.records(prefix):
        show_json(record.json())
    if exporting.left_out:
        click.echo(LEFT_OUT.format(count=exporting.left_out) + HOW_TO_INCLUDE, err=True)


@click.command("import")
@click.argument("file", type=click.File("rb"), default="-")
@_include_running
@with_blocking_client
async def import_(
    client: RestClient, settings: Settings, file: BinaryIO, include_running: bool
) -> None:
    """Store the keys in FILE, or from the standard input, as "uring export" prints them.

    Existing keys are replaced.  Keys that are not in FILE remain.  The keys of running locks,
    elections and workers are left out.  With --include-running, they are stored if they do not
    exist, and block locks and partitions until their time to live is over.

    An import does not raise the revision: in another cluster, fencing tokens begin anew.
    """
    importing = Import(client, include_running)
    await importing.run(parse_records(file))
    stored, left_out = importing.stored, importing.left_out
    result = {"stored": stored} | ({"left_out": left_out} if left_out else {})
    show(settings, result, f"{stored} keys stored")
    if left_out:
        reason = ": they are in use" if include_running else HOW_TO_INCLUDE + " unless in use"
        click.echo(LEFT_OUT.format(count=left_out) + reason, err=True)
    click.echo(TOKENS, err=True)


def parse_records(lines: Iterable[bytes]) -> Iterator[Record]:
    """Yield the record in each line.  Raises Stop at the first line that is not valid."""
    for number, line in enumerate(lines, 1):
        if not line.strip():
            continue
        try:
            record = msgspec.json.decode(line)
            key, value, ttl = record["key"], record["value"], record.get("ttl")
            if not isinstance(key, str) or not isinstance(value, str | dict):
                raise TypeError('"key" and "value" are texts')
            running = record.get("running")
            if not isinstance(running, bool | None):
                raise TypeError('"running" is true or false')
            yield Record(key, from_json(value), None if ttl is None else float(ttl), running)
        except (AttributeError, KeyError, TypeError, ValueError) as problem:
            why = f"{problem} is missing" if isinstance(problem, KeyError) else problem
            raise Stop(exit_codes.BAD_USE, f"line {number} is not valid: {why}") from None
