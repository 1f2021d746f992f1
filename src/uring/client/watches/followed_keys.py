"""A local copy of the keys under a prefix, kept up to date by a watch."""

from collections.abc import Iterable
from typing import Self

from uring.client.calls.keys import read_pages
from uring.client.context import Context
from uring.client.errors import RETRY_SECONDS
from uring.client.results import Item
from uring.client.watches.recipe_watch import Raises, RecipeWatch
from uring.client.watches.watch import Change
from uring.errors import UringError
from uring.utils.runtime.base import Condition


class FollowedKeys:
    """Yields a dictionary of the keys under ``prefix``, along with the names of those that changed.

    For example::

        async with FollowedKeys(context, "config/") as changes:
            async for keys, changed in changes:
                ...

    The first result contains the existing keys.  After that, there is one result per transaction.
    The same dictionary is updated in place until the keys have to be reloaded.  If ``start`` is
    given, only keys changed at or after that revision are included.  For ``raises``, see
    RecipeWatch.
    """

    def __init__(
        self, context: Context, prefix: str, start: int | None = None, raises: Raises = "at_start"
    ) -> None:
        self.watch = RecipeWatch(context, prefix, start, raises=raises)
        self.revision = 0
        """The revision that the most recently yielded keys reflect."""
        self.is_filled = start is not None
        """False while the keys are being loaded or reloaded."""
        self.has_gone_back = False
        """Whether a reload has brought back a version of a key that was already superseded.

        That happens if etcd is restored with a higher revision, but keeps its cluster ID.
        """
        self._start = start or 0
        self._transaction: list[Change] = []
        self._keys: dict[str, Item] = {}
        self._snapshot: dict[str, Item] = {}
        self._context = context
        self._advanced = Condition(context.runtime)
        self._caught_up_in = 0
        """The value of ``watch._subscriptions`` when the keys were last known to be up to date.
        That counter increases each time the watch reconnects."""

    @property
    def is_current(self) -> bool:
        """Whether the watch is connected and the keys are up to date; see :meth:`confirm`."""
        watch = self.watch
        return self.is_filled and watch.is_connected and self._caught_up_in == watch._subscriptions

    async def confirm(self) -> None:
        """Set :attr:`is_current` again once the keys have caught up after a reconnection.

        Runs until cancelled.  A resumed watch does not signal when it has caught up, and its node
        may be lagging.  This method therefore compares the local keys with the result of a
        linearizable read.
        """
        watch = self.watch
        while True:
            await watch._state_changed.until(
                lambda: self.is_filled and watch.is_connected and not self.is_current
            )
            subscription = watch._subscriptions
            try:
                await self._catch_up()
            except UringError:
                await self._context.runtime.sleep(RETRY_SECONDS)
            else:
                self._caught_up_in = max(self._caught_up_in, subscription)

    async def _catch_up(self) -> None:
        revision = 0
        present: dict[str, int] = {}
        async for page in read_pages(self._context.calls, self.watch.prefix):
            revision = revision or page.revision
            present |= _revisions(page.items)
        newest = max(present.values(), default=0)

        def has_same_keys() -> bool:
            # This runs for each missed change, so compare all keys only if they can be the same.
            may_be_same = self.revision >= newest and len(self._keys) == len(present)
            return may_be_same and _revisions(self._keys.values()) == present

        await self._advanced.until(lambda: self.revision >= revision or has_same_keys())

    async def __aenter__(self) -> Self:
        await self.watch.__aenter__()
        return self

    async def __aexit__(self, *raised: object) -> None:
        await self.watch.__aexit__(*raised)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> tuple[dict[str, Item], Iterable[str]]:
        result = await self._read()
        self._advanced.notify()
        return result

    async def _read(self) -> tuple[dict[str, Item], Iterable[str]]:
        while True:
            news = await anext(self.watch)
            if isinstance(news, Change):
                if news.kind == "conflict":
                    continue
                self._transaction.append(news)
                if self.watch.next == news.revision:  # the transaction has more changes to come
                    continue
                changes = self._transaction
                self._transaction = []
                self.revision = news.revision
                return self._keys, [_apply(self._keys, each) for each in changes]
            if news.begins:
                self._snapshot = {}
                self._transaction = []
                self.is_filled = False
            self._snapshot |= {item.key: item for item in news.keys}
            if news.ends:
                # Remove duplicates with a dictionary, because a set's order is not deterministic.
                changed = dict.fromkeys((*self._keys, *self._snapshot))
                self.has_gone_back |= any(map(self._is_superseded, self._snapshot.values()))
                self._keys = self._snapshot
                self.revision = news.revision
                self.is_filled = True
                self._caught_up_in = self.watch._subscriptions
                return self._keys, changed

    def _is_superseded(self, item: Item) -> bool:
        """Return whether the watch has passed ``item``'s revision, yet has another version."""
        known = self._keys.get(item.key)
        is_known = known is not None and known.revision == item.revision
        return self._start <= item.revision <= self.revision and not is_known


def _revisions(items: Iterable[Item]) -> dict[str, int]:
    return {item.key: item.revision for item in items}


def _apply(keys: dict[str, Item], change: Change) -> str:
    """Apply ``change`` to ``keys``, and return the key that changed."""
    key = change.key
    if (value := change.value) is None:
        keys.pop(key, None)
    else:
        created = keys[key].created if key in keys else change.revision
        keys[key] = Item(key, value, created, change.revision, change._fields.get("lease", 0))
    return key
