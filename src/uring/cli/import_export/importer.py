"""Stores the records of ``uring import``, many in each transaction."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from attrs import define, field

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.import_export.bulk_leases import BulkLeases
from uring.cli.import_export.file_format import Record
from uring.cli.import_export.timer_importer import TimerImport, is_pause
from uring.client.base import BaseClient
from uring.client.results import Item
from uring.client.transactions import compare, get_op, put_op
from uring.client.values import key_bytes, key_to_json
from uring.core.keyspace.limits import TXN_OPERATIONS_MAX
from uring.core.recipes import ephemeral_keys, partitions
from uring.core.recipes.schedules import state as schedule_state
from uring.core.recipes.schedules.keys import CRASHES
from uring.errors import BadRequest, Conflict, Forbidden, NotFound, UringError
from uring.utils.inputs.files import InputError

BATCH_BYTES_MAX = 256 * 1024
"""As JSON, a text can be six times as long, and must still fit into a request."""
GROUP_RECORDS_MAX = 1024
GROUP_BYTES_MAX = 4 * BATCH_BYTES_MAX
"""The records of a group that have the same TTL share one lease.  A lease for each key would be
slow, and a cluster has at most LEASES_MAX."""


@define
class Import:
    """Stores records in their order, and never disturbs a process that runs in the cluster."""

    _client: BaseClient
    _includes_running: bool = False
    _name: str = ""
    """The file, for messages."""
    _advance: Callable[[int], None] = lambda keys: None
    stored: int = field(default=0, init=False)
    left_out: int = field(default=0, init=False)
    kept_timers: int = field(default=0, init=False)
    """The number of timers that were not stored, because the cluster has them."""
    _timers: TimerImport = field(factory=TimerImport, init=False)
    _group: dict[str, Record] = field(factory=dict, init=False)
    _size: int = field(default=0, init=False)
    _sending: Sequence[Record] = field(default=(), init=False)
    """The records of the present request."""
    _leases: BulkLeases = field(init=False)
    _finds_leases: bool = field(default=False, init=False)
    """Whether the last keys with a TTL existed with a lease, so that the next ones probably do."""

    def __attrs_post_init__(self) -> None:
        self._leases = BulkLeases(self._client)

    async def run(self, records: Iterable[Record]) -> None:
        """Raises Stop with the place, the cause, and the number of keys that were stored."""
        try:
            try:
                for record in records:
                    await self._add(record)
            except InputError as problem:
                await self._send_group()
                raise self._stop(exit_codes.BAD_USE, problem) from None
            await self._send_group()
        except UringError as error:
            place = self._sending[0].place if self._sending else (0, 0)
            cause = InputError(self._name, str(error), *place)
            raise self._stop(exit_codes.code_of(error), cause, not error.definite) from None
        except KeyboardInterrupt:
            raise self._stop(exit_codes.INTERRUPTED, "interrupted", is_unsure=True) from None

    def _stop(self, code: int, cause: object, is_unsure: bool = False) -> Stop:
        count = "1 key was" if self.stored == 1 else f"{self.stored} keys were"
        more = f", and perhaps {len(self._sending)} more" if is_unsure and self._sending else ""
        return Stop(code, f"{cause}; {count} stored before{more}")

    async def _add(self, record: Record) -> None:
        if record.is_running():
            if self._includes_running:
                await self._send_group()
            self._count(self._includes_running and await self._store_running(record))
        elif record.key.startswith(CRASHES):
            pass  # the crashes of other processes say nothing about the present ones
        elif self._timers.take(record):
            if self._timers.is_full:
                await self._send_timers()
        elif (progress := schedule_state.progress(record.key, record.value)) is not None:
            self._count(await self._store_progress(record, progress))
        elif (used := await self._used_by_workers(record)) is not None:
            self._count(used.value == record.value)
        else:
            self._group[record.key] = record
            self._size += _size(record)
            is_full = self._size >= GROUP_BYTES_MAX or len(self._group) == GROUP_RECORDS_MAX
            if is_full or is_pause(record):  # the set's timers follow, and must not start
                await self._send_group()

    def _count(self, is_stored: bool, keys: int = 1) -> None:
        self.stored += keys * is_stored
        self.left_out += keys * (not is_stored)
        self._sending = ()
        self._advance(keys * is_stored)

    async def _used_by_workers(self, record: Record) -> Item | None:
        """Return the present key if running workers depend on its value."""
        if not isinstance(key_to_json(record.key), str):  # the names of partitions are texts
            return None
        workers = partitions.workers_that_use(record.key.encode())
        if workers is None or not (await self._client.page(workers.decode(), limit=1)).items:
            return None
        return await self._client.look(record.key)

    async def _store_running(self, record: Record) -> bool:
        """Store the key of a process unless it, or its worker, is there; tell whether it was."""
        self._sending = [record]
        worker = partitions.worker_of(key_bytes(record.key)).decode(errors="surrogateescape")
        keys = dict.fromkeys((record.key, worker))
        lease = 0 if record.ttl is None else await self._client.grant(record.ttl)
        absent = [compare(key, "created", 0) for key in keys]
        return (await self._client.txn(absent, [put_op(record.key, record.value, lease)])).succeeded

    async def _store_progress(self, record: Record, progress: tuple[int, ...]) -> bool:
        """Store a key of a schedule unless that has come further; tell whether it was."""
        self._sending = [record]
        revision = 0
        while True:
            unchanged = compare(record.key, "revision", revision)
            put = put_op(record.key, record.value)
            get = get_op(record.key)
            done = await self._client.txn([unchanged], [put], [get])
            if done.succeeded:
                return True
            present = done.results[0]
            if present and (schedule_state.progress(present.key, present.value) or ()) > progress:
                return False
            revision = present.revision if present else 0

    async def _send_timers(self) -> None:
        self._sending = self._timers.records
        keys, kept = await self._timers.store(self._client)
        self._count(True, keys)
        self.kept_timers += kept

    async def _send_group(self) -> None:
        await self._send_timers()
        records = list(self._group.values())
        self._group = {}
        self._size = 0
        new: dict[float, int] = {}
        for batch in _batches(records):
            await self._send(batch, new)

    async def _send(self, batch: Sequence[Record], new: dict[float, int]) -> None:
        """Store a batch.  ``new`` has the leases that were created for its group, by their TTL."""
        try:
            await self._store(batch, new)
        except (NotFound, Conflict):  # a lease has just ended, or can have no more keys
            new.clear()
            await self._store(batch, new, keeps_leases=False)
        except (BadRequest, Forbidden):
            if len(batch) == 1:
                raise
            for record in batch:  # to name the one that is refused, and to store those before it
                await self._send([record], new)

    async def _store(
        self, batch: Sequence[Record], new: dict[float, int], keeps_leases: bool = True
    ) -> None:
        self._sending = batch
        timed = [each for each in batch if each.ttl is not None]
        if timed and not (self._finds_leases or _size(batch[0]) > BATCH_BYTES_MAX):
            # Usually none of the keys has a lease.  A comparison finds that out without a request.
            unleased = [compare(each.key, "lease", 0) for each in timed]
            puts = await self._puts(batch, {}, new)
            if (await self._client.txn(unleased, [put_op(*each) for each in puts])).succeeded:
                self._count(True, len(batch))
                return
        present = await self._present_leases(timed)
        locks = {key for key in present if ephemeral_keys.is_running(key_bytes(key), present[key])}
        # A process may be renewing the lease of a key.  With a new one, it would lose the key.
        ttls = await self._leases.ttls(present.values()) if keeps_leases else {}
        kept = {
            each.key: present[each.key]
            for each in timed
            if ttls.get(present.get(each.key, 0)) == each.ttl
        }
        puts = await self._puts([each for each in batch if each.key not in locks], kept, new)
        if puts and _size(batch[0]) > BATCH_BYTES_MAX:  # as JSON, it might not fit into a request
            ((key, value, lease),) = puts
            if isinstance(key_to_json(key), str):
                await self._client.store(key, value, lease=lease)
            else:  # only a transaction takes this key; in base64, the value fits
                data = value.encode() if isinstance(value, str) else value
                await self._client.txn(then=[put_op(key, data, lease)])
        elif puts:
            await self._client.txn(then=[put_op(*each) for each in puts])
        self._count(True, len(puts))
        self._count(False, len(locks))

    async def _present_leases(self, records: Sequence[Record]) -> dict[str, int]:
        """Return the leases of those keys that exist with one."""
        if not records:
            return {}
        found = await self._client.txn(then=[get_op(each.key) for each in records], repeatable=True)
        leases = {item.key: item.lease for item in found.results if item and item.lease}
        self._finds_leases = bool(leases)
        return leases

    async def _puts(
        self, batch: Sequence[Record], kept: Mapping[str, int], new: dict[float, int]
    ) -> list[tuple[str, str | bytes, int]]:
        """Return the key, the value and the lease of each record, and create missing leases."""
        ttls = [each.ttl for each in batch if each.ttl is not None and each.key not in kept]
        new |= await self._leases.grant(ttl for ttl in ttls if ttl not in new)
        return [
            (each.key, each.value, 0 if each.ttl is None else kept.get(each.key) or new[each.ttl])
            for each in batch
        ]


def _size(record: Record) -> int:
    """Return the characters of a record.  Its key can also be in a comparison."""
    return 2 * len(record.key) + len(record.value)


def _batches(records: Iterable[Record]) -> Iterator[list[Record]]:
    """Divide records into transactions.  One that is too large for a transaction stays alone."""
    batch: list[Record] = []
    size = 0
    for record in records:
        if batch and (size + _size(record) > BATCH_BYTES_MAX or len(batch) == TXN_OPERATIONS_MAX):
            yield batch
            batch = []
            size = 0
        batch.append(record)
        size += _size(record)
    if batch:
        yield batch
