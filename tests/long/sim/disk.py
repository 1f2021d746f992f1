"""A disk thread whose jobs take simulated time, stall, and end where the process ends."""

from collections import deque
from collections.abc import Callable
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any

from attrs import define, field
from twisted.internet.defer import Deferred, succeed
from twisted.python.failure import Failure

if TYPE_CHECKING:
    from tests.long.sim.process import Life

LONG_SHARE = 0.1
"""The share of queries that take long, until the faults end; what is read after them must wait."""
LONG_SECONDS_MAX = 3.0
Job = tuple[Callable[[], Any], Callable[[Any], None]]


@define(eq=False)
class SimDisk:
    """Has the interface of ``uring.raft_node.store.disk_thread.DiskThread``."""

    life: Life
    name: str
    random: Random
    last_duration: float = 0.0
    _jobs: deque[Job] = field(factory=deque)
    _since: float | None = None
    """By the node's clock, when the running job began."""
    _seconds: float = 0.0
    """The duration of the running job."""

    def submit(self, fn: Callable[[], Any], done: Callable[[Any], None]) -> None:
        """Queue a job."""
        self._jobs.append((fn, done))
        if len(self._jobs) == 1:
            self._begin()

    @property
    def pending(self) -> int:
        """Jobs that were not reported yet."""
        return len(self._jobs)

    def wait(self, seconds: float) -> None:
        """End the job that was just submitted, if it does not take longer than ``seconds``."""
        assert len(self._jobs) == 1
        if self._seconds <= seconds:
            self._report(self._call())

    def busy_since(self) -> float | None:
        """Return when the running job began, or None."""
        return self._since

    def stop(self) -> Deferred[None]:
        """Nothing to do: the life ends with the process."""
        return succeed(None)

    def _duration(self) -> float:
        faults = self.life.world.faults
        seconds = self.random.expovariate(1 / 0.002)
        if faults.active and self.name == "reader" and self.random.random() < LONG_SHARE:
            seconds += self.random.uniform(0.0, LONG_SECONDS_MAX)
        return seconds + faults.disk_delay(self.life, self.random)

    def _begin(self) -> None:
        self._since = self.life.clock.seconds()
        seconds = self._seconds = self._duration()
        written = seconds * self.random.random()
        run = partial(self._run, self._jobs[0], seconds - written)
        self.life.later(written, f"disk {self.name}: write", run)

    def _run(self, job: Job, remaining: float) -> None:
        """Do the job; between this and the report the process may end."""
        if self._jobs and self._jobs[0] is job:  # otherwise the node has waited for it
            report = partial(self._report, self._call())
            self.life.later(remaining, f"disk {self.name}: report", report)

    def _call(self) -> Any:
        try:
            return self._jobs[0][0]()
        except Exception:
            return Failure()

    def _report(self, result: Any) -> None:
        done = self._jobs.popleft()[1]
        self._since = None
        if self._jobs:
            self._begin()
        done(result)
