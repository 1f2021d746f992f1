"""The state that the parts of one timer worker share."""

from typing import Any

from attrs import define, field

from uring.client.context import Context
from uring.client.data_types import DataType
from uring.client.jobs.batching import Exchange
from uring.client.jobs.job import Job
from uring.client.jobs.log_filter import log_fields
from uring.client.jobs.session import JobSession
from uring.client.jobs.timers.attempts.traceback_budget import TracebackBudget
from uring.client.jobs.timers.pausing import PauseFollower
from uring.client.jobs.timers.queues.unusable_timers import UnusableTimers
from uring.client.jobs.timers.selection import Selection
from uring.core.recipes.jobs.timers import TimerKeys
from uring.utils.runtime.thread_pool import InThread


@define(eq=False, kw_only=True)
class WorkerState:
    context: Context
    name: str
    keys: TimerKeys
    job: Job
    session: JobSession
    selection: Selection
    exchange: Exchange
    in_thread: InThread
    data_type: DataType
    pause: PauseFollower
    unusable: UnusableTimers
    tracebacks: TracebackBudget
    keep: int | None = None
    """How many milliseconds timer history is kept, or None until the set's options are read."""
    has_callback: bool = False
    """Whether giving a run up stores a call of ``on_give_up``."""
    has_added_history: bool = False
    """Whether the history has grown since its size was last checked."""
    busy: int = 0
    """The number of timers that are being claimed, or whose job is running."""
    registration_check: dict[str, Any] = field(factory=dict)
    """The transaction condition that this worker is still registered under its current lease."""

    def log_error(self, timer: str, text: str) -> None:
        message = "the timer {uring_timer!r} of {uring_job!r} {text}"
        fields = log_fields(self.name, timer, None, None)
        self.context.runtime.log.error(message, text=text, **fields)
