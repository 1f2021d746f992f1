"""Watches the items in one partition, and keeps a runner going for each item."""

from functools import partial

from uring.client.assignments.error_store import ErrorStore
from uring.client.assignments.runner import Runner, Work
from uring.client.context import Context
from uring.client.errors import RETRY_SECONDS
from uring.client.partitions.partition import Partition
from uring.client.results import Item
from uring.client.watches.followed_keys import FollowedKeys
from uring.core.recipes.assignments import AssignmentKeys, group
from uring.core.recipes.partitions import partition_number
from uring.errors import UringError
from uring.utils.runtime.base import Cancellable, Condition

LOAD_SECONDS = 15.0
"""How long a partition's items may take to load before that is reported as a problem.  The watch
itself raises no error while it waits for a node with spare capacity."""


class Follower:
    def __init__(self, context: Context, keys: AssignmentKeys, work: Work, part: Partition) -> None:
        self._context = context
        self._runtime = context.runtime
        self._keys = keys
        self._work = work
        self._part = part
        self._errors = ErrorStore(keys, part)
        self._items: dict[str, Item] = {}
        self._runners: dict[str, Runner] = {}
        """The runners by item name.  A changed item restarts only after its old runner exits."""
        self._is_stopping = False
        self._loading: Cancellable | None = None
        self._changed = Condition(self._runtime)

    async def serve(self) -> None:
        """Run each item's work function until cancelled, and then wait for all of them to stop."""
        report = partial(self._part._set_failing, "its items have not arrived")
        self._loading = self._runtime.call_later(LOAD_SECONDS, report)
        try:
            await self._follow()
        # Exclude GeneratorExit, because a coroutine that is being closed cannot await.
        except (Exception, self._runtime.Cancelled) as error:
            if isinstance(error, UringError):
                self._part._set_failing(f"its items cannot be watched: {error}")
            await self._stop()
            raise
        else:
            await self._stop()
        finally:
            if self._loading is not None:
                self._loading.cancel()
            self._errors.stop()

    def _note_loaded(self) -> None:
        if self._loading is not None:
            self._loading.cancel()
            self._loading = None
            self._part._set_failing(None)

    async def _follow(self) -> None:
        prefix = self._keys.items + group(self._part.number, self._part.count)
        while True:
            # After a refusal, the partition restarts, or moves to a worker that can watch it.
            async with FollowedKeys(self._context, prefix, raises="always") as changes:
                async for found, changed in changes:
                    # Reconnect if the node is lagging.  It could show items that the previous owner
                    # already saw removed or changed.  Once the node caught up, the changed items
                    # would restart without a higher fencing token.
                    if changes.revision < self._part.token:
                        break
                    if changes.has_gone_back:
                        # An item's token could fall, so get the partition again with a higher one.
                        self._part.stop(None, "the cluster has gone back in time")
                        return
                    self._note_loaded()
                    for key in changed:
                        self._update(key, found.get(key))
                    self._part._on_item_count(self._part.number, len(self._items))
                else:
                    return  # the client was closed
            await self._runtime.sleep(RETRY_SECONDS)

    def _update(self, key: str, item: Item | None) -> None:
        name = self._keys.name_in(key)
        if name is None or partition_number(name, self._part.count) != self._part.number:
            return
        before = self._items.pop(name, None)
        if item is not None:
            self._items[name] = item
            if before is not None and before.revision == item.revision:
                return  # the item is unchanged; the watch only reloaded its keys
        if name in self._runners:
            self._runners[name].item._lose("it was removed" if item is None else "it has changed")
        elif item is not None:
            self._start(name, item)

    def _start(self, name: str, item: Item) -> None:
        self._errors.start()  # started lazily, because many partitions have no items
        runner = Runner(self._work, self._part, name, item, partial(self._report, name))
        self._runners[name] = runner
        self._runtime.start(runner.serve(), partial(self._finished, name))

    def _finished(self, name: str) -> None:
        runner = self._runners.pop(name)
        item = self._items.get(name)
        runner.close()
        if item is not None and item.revision != runner.stored.revision and not self._is_stopping:
            self._start(name, item)
        self._changed.notify()

    def _report(self, name: str, error: str | None) -> None:
        if name in self._items:
            self._errors.report(name, self._items[name], error)

    async def _stop(self) -> None:
        """Stop the work on all items, and wait for it to finish, even if this task is cancelled.

        The wait is essential, because the partition can move to another worker afterwards.
        """
        self._is_stopping = True
        reason = str(self._part._loss or "its changes cannot be watched")
        for runner in list(self._runners.values()):
            runner.item._lose(reason)
        await self._runtime.start(self._changed.until(lambda: not self._runners)).finish()
