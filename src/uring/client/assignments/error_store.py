"""Stores the last error of each item in a partition, so that other processes can see it."""

from typing import Any

from uring.client.errors import is_transient
from uring.client.partitions.partition import Partition
from uring.client.results import Item
from uring.core.recipes.assignments import AssignmentKeys, Failure, group
from uring.core.recipes.items import item_fences
from uring.core.recipes.transactions import delete_op, put_op
from uring.errors import UringError
from uring.utils.runtime.base import Cancellable, Condition

RETRY_SECONDS = 1.0


class ErrorStore:
    """Writes item errors one at a time, so that a flood of errors cannot delay lease renewals."""

    def __init__(self, keys: AssignmentKeys, part: Partition) -> None:
        self._keys = keys
        self._part = part
        self._calls = part._calls
        self._runtime = part._runtime
        self._pending: dict[str, tuple[Item, str | None]] = {}
        self._stored: set[str] | None = None
        """The error keys that may exist, including any from previous owners; None until read."""
        self._changed = Condition(self._runtime)
        self._writing: Cancellable | None = None

    def report(self, name: str, item: Item, error: str | None) -> None:
        """Store ``error`` for ``item``, or clear the stored error if ``error`` is None.

        Nothing is written if the item has changed in the meantime.
        """
        self._pending[self._keys.error(name)] = item, error
        self._changed.notify()

    def start(self) -> None:
        if self._writing is None:
            self._writing = self._runtime.spawn(self._keep_writing())

    def stop(self) -> None:
        if self._writing is not None:
            self._writing.cancel()

    async def _keep_writing(self) -> None:
        was_refused = False
        while True:
            try:
                await self._write_next()
                was_refused = False
            except UringError as error:
                log = self._runtime.log
                (log.info if is_transient(error) or was_refused else log.warn)(
                    "could not store the errors of {part}: {error}",
                    part=self._part.title,
                    error=error,
                )
                was_refused |= not is_transient(error)
                await self._runtime.sleep(RETRY_SECONDS)

    async def _write_next(self) -> None:
        if self._stored is None:
            prefix = self._keys.errors + group(self._part.number, self._part.count)
            self._stored = {each.key async for each in self._calls.keys(prefix)}
        await self._changed.until(lambda: self._pending)
        key, (item, error) = next(iter(self._pending.items()))
        if error is not None:
            self._stored.add(key)
            await self._write(item, put_op(key, Failure(error).encode()))
        elif key in self._stored and await self._write(item, delete_op(key)):
            self._stored.discard(key)
        if self._pending[key] == (item, error):  # keep a newer error that arrived during the write
            del self._pending[key]

    async def _write(self, item: Item, operation: dict[str, Any]) -> bool:
        fences = item_fences(self._part.fence, item.key, item.revision)
        return (await self._calls.txn(fences, [operation], repeatable=True)).succeeded
