"""The part of Timers that its ``on_give_up`` callback's worker needs too."""

from uring.client.calls.keys import KeyCalls
from uring.client.context import Context
from uring.client.data_types import DataType
from uring.client.jobs.lifecycle import Service
from uring.client.jobs.time_travel import now_ms
from uring.client.jobs.timers.worker import TimerWorker
from uring.core.recipes.jobs.keyed_timers import PERIOD_MS
from uring.core.recipes.jobs.timers import TimerKeys


class TimerService(Service):
    def __init__(self, context: Context, name: str, ttl: float, data_type: DataType) -> None:
        super().__init__(context)
        self.name = name
        self._keys = TimerKeys(name)
        self._ttl = ttl
        self._data_type = data_type
        self._worker: TimerWorker | None = None

    async def _is_idle(self, calls: KeyCalls) -> bool:
        keys = self._keys
        now = now_ms(self._context)
        index = await calls.page(keys.due, None, 1)
        running = await calls.page(keys.run, None, 1, index.revision)
        if await calls.get(keys.paused) is not None:
            return not running.items
        if running.items or any(each.key < keys.due_before(now + 1) for each in index.items):
            return False
        async for item in calls.keys(keys.keyed.by_time, revision=index.revision):
            if item.key > keys.keyed.period_of(now + PERIOD_MS):
                break
            if keys.keyed.parse_entry(item.key).time <= now:
                return False
        return True

    def _wake(self) -> None:
        if self._worker is not None:
            self._worker.wake()
