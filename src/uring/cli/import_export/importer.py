"""Stores the records for ``uring import``, batched into transactions."""

from collections.abc import Callable, Iterable, Mapping, Sequence

from attrs import define, field

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.import_export.bulk_leases import BulkLeases
from uring.cli.import_export.file_format import KeyRecord
from uring.cli.import_export.timer_importer import DeferredCalls, TimerImport, is_pause
from uring.client import Item, compare, get_op, put_op
from uring.client.base import BaseClient
from uring.core.keyspace.limits import TXN_OPERATIONS_MAX
from uring.core.recipes import ephemeral_keys, partitions, routers
from uring.core.recipes.jobs import divergence
from uring.core.recipes.jobs.schedules import state as schedule_state
from uring.core.recipes.jobs.schedules.keys import CRASHES
from uring.core.recipes.values import key_bytes, key_to_json
from uring.errors import BadRequest, Conflict, Forbidden, NotFound, UringError
from uring.utils.batching import batched_by_size
from uring.utils.inputs.files import InputError

BATCH_BYTES_MAX = 256 * 1024
"""The maximum data size per transaction.

It is small enough to fit in a request even if JSON escaping makes the data six times larger.
"""
GROUP_RECORDS_MAX = 1024
GROUP_BYTES_MAX = 4 * BATCH_BYTES_MAX
"""The maximum data size of a group.  A group is a set of records that are buffered together.

Within a group, records with the same TTL share a lease.  One lease per key would be slow, and a
cluster can have only LEASES_MAX leases.
"""


@define
class Import:
    """Stores records in order, without disturbing processes that are using the cluster."""

    _client: BaseClient
    _includes_running: bool = False
    _name: str = ""
    """The input file's name, for error messages."""
    _advance: Callable[[int], None] = lambda keys: None
    stored: int = field(default=0, init=False)
    left_out: int = field(default=0, init=False)
    kept_timers: int = field(default=0, init=False)
    """The number of timers that were skipped because they already exist in the cluster."""
    _timers: TimerImport = field(factory=TimerImport, init=False)
    _calls: DeferredCalls = field(factory=DeferredCalls, init=False)
    _group: dict[str, KeyRecord] = field(factory=dict, init=False)
    _size: int = field(default=0, init=False)
    _sending: Sequence[KeyRecord] = field(default=(), init=False)
    """The records in the request that is in flight."""
    _leases: BulkLeases = field(init=False)
    _finds_leases: bool = field(default=False, init=False)
    """Whether the last lookup found that some keys already had a lease in the cluster.

    If so, the next batch probably has such keys too.  It then looks up the leases first, instead of
    trying an optimistic write that would fail.
    """

    def __attrs_post_init__(self) -> None:
        self._leases = BulkLeases(self._client)

    async def run(self, records: Iterable[KeyRecord]) -> None:
        """Import ``records``.

        On failure, raises Stop with a message that gives the position in the file, the cause, and
        the number of keys stored so far.
        """
        try:
            try:
                for record in records:
                    await self._add(record)
            except InputError as problem:
                await self._send_group()
                raise self._stop(exit_codes.BAD_USE, problem) from None
            await self._send_group()
            await self._send_calls()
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

    async def _add(self, record: KeyRecord) -> None:
        if record.is_running():
            if self._includes_running:
                await self._send_group()
            self._count(self._includes_running and await self._store_running(record))
        elif record.key.startswith((CRASHES, divergence.ALARMS)):
            pass  # Skip crash records and alarms, which describe the exported cluster.
        elif self._calls.take(record):
            pass
        elif self._timers.take(record):
            if self._timers.is_full:
                await self._send_timers()
        elif (progress := _progress(record.key, record.value)) is not None:
            self._count(await self._store_progress(record, progress))
        elif (used := await self._used_by_workers(record)) is not None:
            self._count(used.value == record.value)
        else:
            self._group[record.key] = record
            self._size += _size(record)
            is_full = self._size >= GROUP_BYTES_MAX or len(self._group) == GROUP_RECORDS_MAX
            # If this record marks a timer set as paused, store it immediately.  Otherwise, the
            # set's timers, which follow it in the file, could be stored first and start running.
            if is_full or is_pause(record):
                await self._send_group()

    def _count(self, is_stored: bool, keys: int = 1) -> None:
        self.stored += keys * is_stored
        self.left_out += keys * (not is_stored)
        self._sending = ()
        self._advance(keys * is_stored)

    async def _used_by_workers(self, record: KeyRecord) -> Item | None:
        """Return the cluster's copy of the record's key if running partition workers depend on it.

        Otherwise, return None.
        """
        if not isinstance(key_to_json(record.key), str):  # Partition keys are always UTF-8.
            return None
        workers = partitions.workers_that_use(record.key.encode())
        if workers is None or not (await self._client.page(workers.decode(), limit=1)).items:
            return None
        return await self._client.get(record.key, detail=True)

    async def _store_running(self, record: KeyRecord) -> bool:
        """Store a key that belongs to a running process, and return whether it was stored.

        The key is skipped if it already exists, or if it belongs to a partition worker that is
        already registered in the cluster.  A router's worker is always skipped, because the others
        would forward requests to it.  So is a worker's report.
        """
        if routers.kind_of(key_bytes(record.key), record.ttl is not None) in ("worker", "report"):
            return False
        self._sending = [record]
        worker = partitions.worker_of(key_bytes(record.key)).decode(errors="surrogateescape")
        keys = dict.fromkeys((record.key, worker))
        lease = 0 if record.ttl is None else await self._client.grant(record.ttl)
        absent = [compare(key, "created", 0) for key in keys]
        return (await self._client.txn(absent, [put_op(record.key, record.value, lease)])).succeeded

    async def _store_progress(self, record: KeyRecord, progress: tuple[int, ...]) -> bool:
        """Store a schedule's state or a counter, unless the cluster has a more recent one.

        Return whether the key was stored.
        """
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
            if present and (_progress(present.key, present.value) or ()) > progress:
                return False
            revision = present.revision if present else 0

    async def _send_timers(self) -> None:
        self._sending = self._timers.records
        keys, kept = await self._timers.store(self._client)
        self._count(True, keys)
        self.kept_timers += kept

    async def _send_calls(self) -> None:
        for record in self._calls.records():
            self._timers.take(record)
            if self._timers.is_full:
                await self._send_timers()
        await self._send_timers()

    async def _send_group(self) -> None:
        await self._send_timers()
        records = list(self._group.values())
        self._group = {}
        self._size = 0
        new: dict[float, int] = {}
        for batch in batched_by_size(records, _size, BATCH_BYTES_MAX, TXN_OPERATIONS_MAX):
            await self._send(batch, new)

    async def _send(self, batch: Sequence[KeyRecord], new: dict[float, int]) -> None:
        """Store a batch.  ``new`` maps TTLs to leases granted for earlier batches, for reuse."""
        try:
            await self._store(batch, new)
        # A lease has just expired or has reached its key limit, so retry with fresh leases.
        except NotFound, Conflict:
            new.clear()
            await self._store(batch, new, keeps_leases=False)
        except BadRequest, Forbidden:
            if len(batch) == 1:
                raise
            # Retry one by one, to identify the rejected record and store the ones before it.
            for record in batch:
                await self._send([record], new)

    async def _store(
        self, batch: Sequence[KeyRecord], new: dict[float, int], keeps_leases: bool = True
    ) -> None:
        self._sending = batch
        timed = [each for each in batch if each.ttl is not None]
        if timed and not (self._finds_leases or _size(batch[0]) > BATCH_BYTES_MAX):
            # Usually none of the keys has a lease in the cluster yet.  Optimistically write them in
            # a transaction that checks this, to avoid reading the keys first.
            unleased = [compare(each.key, "lease", 0) for each in timed]
            puts = await self._puts(batch, {}, new)
            if (await self._client.txn(unleased, [put_op(*each) for each in puts])).succeeded:
                self._count(True, len(batch))
                return
        present = await self._present_leases(timed)
        locks = {key for key in present if ephemeral_keys.is_running(key_bytes(key), present[key])}
        # If a key already has a lease with the same TTL, keep that lease.  A process may be
        # renewing it, and the key would expire if it were moved to a new lease.
        ttls = await self._leases.ttls(present.values()) if keeps_leases else {}
        kept = {
            each.key: present[each.key]
            for each in timed
            if ttls.get(present.get(each.key, 0)) == each.ttl
        }
        puts = await self._puts([each for each in batch if each.key not in locks], kept, new)
        # Do not send a very large value as a JSON string, because escaping could push it over the
        # request size limit.  Such a record is always alone in its batch.
        if puts and _size(batch[0]) > BATCH_BYTES_MAX:
            ((key, value, lease),) = puts
            if isinstance(key_to_json(key), str):
                await self._client.put(key, value, lease=lease)
            # store() cannot send a non-UTF-8 key, so use a transaction.  Pass the value as bytes,
            # because bytes are sent as base64, which stays within the request size limit.
            else:
                data = value.encode() if isinstance(value, str) else value
                await self._client.txn(then=[put_op(key, data, lease)])
        elif puts:
            await self._client.txn(then=[put_op(*each) for each in puts])
        self._count(True, len(puts))
        self._count(False, len(locks))

    async def _present_leases(self, records: Sequence[KeyRecord]) -> dict[str, int]:
        """Return the current lease ID of each record's key, for the keys that have a lease."""
        if not records:
            return {}
        found = await self._client.txn(then=[get_op(each.key) for each in records], repeatable=True)
        leases = {item.key: item.lease for item in found.results if item and item.lease}
        self._finds_leases = bool(leases)
        return leases

    async def _puts(
        self, batch: Sequence[KeyRecord], kept: Mapping[str, int], new: dict[float, int]
    ) -> list[tuple[str, str | bytes, int]]:
        """Return (key, value, lease ID) for each record, granting new leases as needed."""
        ttls = [each.ttl for each in batch if each.ttl is not None and each.key not in kept]
        new |= await self._leases.grant(ttl for ttl in ttls if ttl not in new)
        return [
            (each.key, each.value, 0 if each.ttl is None else kept.get(each.key) or new[each.ttl])
            for each in batch
        ]


def _progress(key: str, value: str | bytes) -> tuple[int, ...] | None:
    return schedule_state.progress(key, value) or divergence.progress(key, value)


def _size(record: KeyRecord) -> int:
    """Estimate a record's size in a request.

    The key counts twice, because a transaction may contain it in both a comparison and a put.
    """
    return 2 * len(record.key) + len(record.value)
