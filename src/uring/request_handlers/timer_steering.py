"""Operator actions on a whole timer set: pause, resume and bulk cancellation."""

from __future__ import annotations

import time
from contextlib import suppress
from functools import partial
from typing import Annotated

from msgspec import Meta
from msgspec.structs import replace

from uring.core.engine.interface import Engine
from uring.core.engine.requests import compute, read, write
from uring.core.keyspace.commands import Compare, DeleteRange, Put, RangeResult, Txn
from uring.core.keyspace.records import CLIENT
from uring.core.recipes.keyed_timers import CONCURRENCY_KEY_BYTES_MAX
from uring.core.recipes.timers import Keys, Pause, ignoring_pause
from uring.request_handlers.arguments import PAGE_BYTES, Arguments, ChangingTask, Outcome
from uring.request_handlers.keyed_timer_counts import FEW_KEYS
from uring.request_handlers.named_sets import prefix_range
from uring.request_handlers.timer_actions import NAMES_PER_TXN, Cancellation, writable
from uring.request_handlers.timer_search import PAGE_TIMERS_MAX, SCANNED_MAX, Cursor, NamePart
from uring.request_handlers.timer_sets import require_set
from uring.utils.batching import batched


class PauseTimers(ChangingTask, frozen=True):
    name: str
    caller: str

    async def run(self, engine: Engine) -> Outcome:
        keys = writable(engine, self.name)
        await require_set(engine, self.name)
        key = CLIENT + keys.paused.encode()
        pause = Pause(since=int(time.time() * 1000), by=self.caller)
        await write(
            engine, Txn((Compare(key, "mod", "=", 0),), (Put(key, pause.encode().encode()),))
        )
        (workers,) = await read(engine, prefix_range(keys.worker))
        return 200, {"ignored_by": ignoring_pause(workers.items)}, None


class ResumeTimers(ChangingTask, frozen=True):
    name: str

    async def run(self, engine: Engine) -> Outcome:
        keys = writable(engine, self.name)
        await require_set(engine, self.name)
        await write(engine, Txn((), (DeleteRange(CLIENT + keys.paused.encode()),)))
        return 200, {"name": self.name}, None


class ChosenTimers(Arguments, frozen=True):
    prefix: NamePart
    """The name prefix to match.  It is required, so that an empty body cannot cancel everything."""
    concurrency_key: (
        Annotated[str, Meta(min_length=1, max_length=CONCURRENCY_KEY_BYTES_MAX)] | None
    ) = None
    cursor: Cursor = ""
    dry_run: bool = False


class CancelTimers(ChangingTask, frozen=True):
    """Cancel one page of matching timers, or only count them in a dry run."""

    name: str
    chosen: ChosenTimers
    caller: str

    async def run(self, engine: Engine) -> Outcome:
        keys = writable(engine, self.name)
        # Only the first request checks that the set exists.  By the time of a later page, the
        # cancellations may have removed all of the set's keys.
        if not self.chosen.cursor:
            await require_set(engine, self.name)
        cancellation = Cancellation(keys, self.caller, self.chosen.concurrency_key)
        page = await self._read_page(engine, keys)
        select = partial(self._select, cancellation, page)
        names, cursor = await compute(engine, select, len(page.items) > FEW_KEYS)
        if self.chosen.dry_run:
            return 200, {"count": len(names), "cursor": cursor}, None
        count = 0
        for batch in batched(names, NAMES_PER_TXN):
            count += await cancellation.commit(engine, batch)
        return 200, {"count": count, "cursor": cursor}, None

    async def _read_page(self, engine: Engine, keys: Keys) -> RangeResult:
        chosen = self.chosen
        query = prefix_range(keys.timer + chosen.prefix)
        if chosen.cursor:
            start = CLIENT + keys.timer.encode() + bytes.fromhex(chosen.cursor) + b"\0"
            query = replace(query, key=min(max(query.key, start), query.end))
        if chosen.concurrency_key is None:
            limit = SCANNED_MAX if chosen.dry_run else PAGE_TIMERS_MAX
            query = replace(query, limit=limit, keys_only=True)
        # To filter by concurrency key, read the timers' values.  The concurrency key indexes cannot
        # be used, because they omit timers that are running or have been given up.
        else:
            query = replace(query, limit=SCANNED_MAX, size=PAGE_BYTES)
        (page,) = await read(engine, query)
        found: RangeResult = page
        return found

    def _select(
        self, cancellation: Cancellation, page: RangeResult
    ) -> tuple[list[str], str | None]:
        """Return the matching timer names in ``page``, and the cursor to continue from."""
        prefix = cancellation.keys.timer.encode()
        names = []
        for item in filter(cancellation.applies_to, page.items):
            with suppress(UnicodeError):  # Skip keys that uring did not write.
                names.append(item.key.removeprefix(prefix).decode())
        if len(names) > PAGE_TIMERS_MAX and not self.chosen.dry_run:
            del names[PAGE_TIMERS_MAX:]
            return names, names[-1].encode().hex()
        return names, page.items[-1].key.removeprefix(prefix).hex() if page.more else None
