"""The Run and TimerRun classes, which represent one attempt to run a scheduled job or timer."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, Literal, NamedTuple, NoReturn, Protocol

from attrs import define, field

from uring.client.calls.keys import KeyCalls
from uring.client.data_types import UNTYPED, DataType
from uring.client.errors import InvalidValue
from uring.client.jobs.log_filter import log_fields
from uring.client.leases.fencing import FencedKey
from uring.client.leases.renewal import HeldLease
from uring.client.results import TxnResult
from uring.core.recipes.values import Data
from uring.utils.runtime.base import Condition, Runtime
from uring.utils.runtime.thread_pool import InThread

if TYPE_CHECKING:
    from uring.client.context import Context
    from uring.client.workers.tracing import Spans
    from uring.core.recipes.jobs.timers import Record

RUN = "{run} (ID {uring_run_id}, attempt {uring_attempt})"
"""The format string that names a run in log messages.  The run's ``_log_fields`` fill it in."""


type Phase = Literal["preparing", "running", "committing"]
"""The phase of an attempt.  A database integration is "preparing" before it calls the user's
function, and "committing" afterwards.  A fault in those two phases, such as a database outage, does
not count as a failure of the job."""


class Executing(Protocol):
    """The part of :class:`~uring.client.jobs.execution.Execution` that a Run uses."""

    phase: Phase
    began: float
    heard_at: float
    is_skipped: bool
    is_duplicate: bool
    is_disconnected: bool
    in_thread: InThread | None
    spans: Spans | None
    vacated: Record | None
    has_successor: bool

    @property
    def has_ended(self) -> bool: ...
    @property
    def has_time_left(self) -> bool: ...
    @property
    def excuses_disconnect(self) -> bool: ...
    def abandon(self) -> None: ...
    def restart_clock(self) -> None: ...
    def check(self) -> None: ...
    def wait_for_space(self) -> bool: ...
    def on_loss(self) -> None: ...
    def hand_over(self) -> None: ...


class GiveUpCall(NamedTuple):
    """Identifies a call of ``on_give_up``, whose Run has the attributes of the given-up run."""

    key: str
    """The key that exists for as long as the call can be retried."""
    id: str
    error: str


@define(eq=False)
class Run(FencedKey):
    """One attempt to run a scheduled job or timer, passed to the job as its argument.

    An attempt can be cut short, for example if it exceeds its time limit or the worker's lease
    expires.  A long job should check :attr:`is_held`, and stop once it is False.

    With ``on_stuck="kill"``, the job then has half a second to stop after its time limit, and a
    twentieth of ``ttl`` after a lost lease.

    If a job raises SystemExit or KeyboardInterrupt, the worker's ``run()`` waits for the other
    jobs, and then raises that exception.  A worker from ``start()`` keeps running, except in
    asyncio.  ``sys.exit(0)`` counts as success, except in an atomic job, which is rolled back.
    """

    _context: Context
    _lease: HeldLease | None
    """The worker's lease, or None for a ``local_run()``, which does not use the cluster."""
    _key: str
    name: str
    """The name of the schedule or timer set."""
    id: str
    """The run's unique ID, shared by all its attempts.  Use it as an idempotency key.

    The ID has up to 64 characters.  Each due time, each trigger, and each call to ``set`` that
    creates or replaces the timer produces a new ID.
    """
    due: datetime
    """The time the run was scheduled for, which is the same for all of its attempts.

    It can be earlier than the previous run's, because a missed run can execute after a manually
    triggered one.
    """
    attempt: int
    """The attempt number, starting at 1.  It increases after each failure or interruption."""
    token: int
    """The fencing token, which increases with each attempt of this schedule or timer.

    Runs of different schedules can have the same token, so do not use it as an ID.
    """
    timer: str | None = None
    """The name of the timer, or None if the run belongs to a schedule."""
    data: Any = None
    """The ``data`` with which the timer was set, or None for a schedule."""
    is_last_attempt: bool = True
    """Whether this is the last attempt.  If True, the run will not be retried if it fails."""
    concurrency_key: str | None = None
    """The ``concurrency_key`` with which the timer was set, or None."""
    _execution: Executing | None = field(default=None, init=False)
    """The Execution that calls the job, or None for a ``local_run()``."""
    _give_up_call: GiveUpCall | None = field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        self._runtime: Runtime = self._context.runtime
        self._changed = Condition(self._runtime)
        if self._lease is not None:
            self._calls: KeyCalls = self._lease.calls

    @property
    def key(self) -> str:
        """The key that marks this attempt as running.

        It identifies the schedule or timer, so you can use it with :attr:`token` for fencing.
        """
        return self._key

    @property
    def title(self) -> str:
        """A description of the run, for use in log and error messages."""
        timer = "" if self.timer is None else f"the timer {self.timer!r} of "
        call = "" if self._give_up_call is None else "the on_give_up call for "
        return f"{call}the run of {timer}{self.name!r} for {self.due}"

    @property
    def _log_fields(self) -> dict[str, Any]:
        return {"run": self.title, **log_fields(self.name, self.timer, self.id, self.attempt)}

    @property
    def is_held(self) -> bool:
        """Whether this attempt may continue.

        The value becomes False before another attempt can start.  You can read it from any thread.
        """
        execution = self._execution
        if execution is not None and (execution.has_ended or not execution.has_time_left):
            return False
        if self._loss is not None:
            return False
        return self._lease is None or self._lease.seconds_left > 0

    @property
    def _exclusive_until(self) -> float:
        return min(self._lease.valid_until, self._removed_at) if self._lease else self._removed_at

    @property
    def _is_outdated(self) -> bool:
        return self._lease is not None and self._lease.is_outdated

    async def txn(
        self,
        compare: Sequence[Mapping[str, Any]] = (),
        then: Sequence[Mapping[str, Any]] = (),
    ) -> TxnResult:
        """Run a transaction only if this attempt's fencing token is still valid.

        The operations in ``then`` run if all conditions in ``compare`` are met.  Returns a
        :class:`TxnResult`.  If the token is no longer valid, nothing is written and LockLost is
        raised.
        """
        if self._lease is None:
            return await self._context.calls.txn(compare, then)
        if self._execution is not None and not self._execution.has_time_left:
            self._raise_loss()  # check locally, because the run's key outlives the time limit
        return await super().txn(compare, then)

    def _prepare(self, function: Callable[[Any], Any]) -> Callable[[Any], Any]:
        """Return the callable to run as the job.  Subclasses can replace ``function``.

        This method is called in the job's own thread or task.
        """
        return function

    def _is_written_off(self) -> bool:
        return self._execution is not None and self._execution.has_ended

    def _start_thread(self, work: Callable[[], None]) -> None:
        in_thread = self._execution and self._execution.in_thread
        (in_thread or super()._start_thread)(work)

    def _check(self) -> None:
        if self._execution is not None:
            self._execution.check()

    def _lose(self, reason: str) -> None:
        if self._loss is None:
            super()._lose(reason)
            if self._execution is not None:
                self._execution.on_loss()


class TimerRun(Run, Generic[Data]):
    """The :class:`Run` of a timer.

    Annotate a job's argument as ``TimerRun[T]``, where ``T`` is the ``data_type`` of the timer set.
    """

    timer: str
    """The name of the timer."""
    data: Data
    """The ``data`` with which the timer was set."""
    _data_type: DataType = UNTYPED

    def _prepare(self, function: Callable[[Any], Any]) -> Callable[[Any], Any]:
        try:
            self.data = self._data_type.from_json(self.data)
        except InvalidValue as error:
            # Raise it later, inside the hooks that report failures.  A callback gets plain JSON.
            return partial(_fail, error) if self._give_up_call is None else function
        return function


current_run: ContextVar[Run | None] = ContextVar("uring_run", default=None)


def calling_run() -> Run | None:
    """Return the run whose job is making the current call, or None.

    Call this function before the first ``await``, while a blocking call is in its caller's thread.
    """
    run = current_run.get()
    # A task that the job has started inherits the variable, and can outlive the job.
    return run if run is not None and run.is_held else None


def _fail(error: InvalidValue, run: object) -> NoReturn:
    raise error
