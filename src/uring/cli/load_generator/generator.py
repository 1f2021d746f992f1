"""A closed-loop load generator: each client keeps a fixed number of requests in flight."""

import math
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from itertools import islice

from attrs import define, field

from uring.cli.load_generator.connection import Kind, LoadConnection, Request, Sample
from uring.errors import OutcomeUnknown, UringError
from uring.utils.runtime.base import Condition, Runtime

PAUSE_SECONDS = 0.1
"""How long a client waits after an error or a lost connection."""
PROGRESS_STEPS = 1000

type Connect = Callable[[float], Awaitable[LoadConnection]]
"""Opens a connection with the given timeout.  Each call tries the client's next endpoint."""
PERCENTILES = (50.0, 90.0, 99.0, 99.9)


@define
class Latencies:
    """A latency histogram.  Latencies are rounded to three significant digits to save memory."""

    count: int = 0
    total: float = 0.0
    longest: float = 0.0
    _rounded: Counter[float] = field(factory=Counter)

    def add(self, seconds: float, count: int = 1) -> None:
        """Record ``count`` requests with the same latency."""
        self.count += count
        self.total += seconds * count
        self.longest = max(self.longest, seconds)
        self._rounded[float(f"{seconds:.3g}")] += count

    def percentile(self, percent: float) -> float:
        """Return the latency at the given percentile, in seconds, or 0 if there are no samples."""
        wanted = self.count * percent / 100
        seen = 0
        for seconds, count in sorted(self._rounded.items()):
            seen += count
            if seen >= wanted:
                return min(self.longest, seconds)
        return 0.0

    def json(self) -> dict[str, float]:
        """Return the request count and latency statistics, in milliseconds."""
        figures = {f"p{percent:g}_ms": self.percentile(percent) for percent in PERCENTILES}
        figures["mean_ms"] = self.total / max(1, self.count)
        figures["max_ms"] = self.longest
        return {"count": self.count, **{k: round(1000 * v, 3) for k, v in figures.items()}}


@define(eq=False)
class _Window:
    """Tracks one connection's requests in flight."""

    connection: LoadConnection
    changed: Condition
    heard_at: float
    waiting: int = 0
    lost: UringError | None = None


@define(eq=False)
class Load:
    """One benchmark run: at most ``count`` requests, for at most ``seconds`` after the warm-up.

    The run fails with the latest error once no request has succeeded for ``patience`` seconds.  If
    ``is_strict`` is true, the run fails on the first error.
    """

    runtime: Runtime
    requests: Iterator[Request]
    window: int
    count: float = math.inf
    seconds: float = math.inf
    patience: float = 10.0
    warm_up: float = 0.0
    """The initial period, in seconds, during which responses are not counted."""
    is_strict: bool = False
    advance: Callable[[int], None] | None = None
    """A progress callback, called with the number of steps completed since its last call.

    The whole run has PROGRESS_STEPS steps.
    """
    latencies: dict[Kind, Latencies] = field(init=False)
    errors: Counter[str] = field(factory=Counter, init=False)
    """Error counts, by HTTP status for rejected requests and by exception class for other
    errors."""
    sent: int = field(default=0, init=False)
    took: float = field(default=0.0, init=False)
    _ended: int = field(default=0, init=False)
    _steps: int = field(default=0, init=False)
    _begins_at: float = field(default=0.0, init=False)
    _ends_at: float = field(default=math.inf, init=False)
    _served_at: float = field(default=0.0, init=False)
    _failure: UringError | None = field(default=None, init=False)
    _changed: Condition = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.latencies = {"read": Latencies(), "write": Latencies()}
        self._changed = Condition(self.runtime)

    @property
    def answered(self) -> int:
        return sum(each.count for each in self.latencies.values())

    @property
    def rate(self) -> float:
        return self.answered / self.took if self.took > 0 else 0.0

    async def run(self, clients: Sequence[Connect]) -> None:
        """Send the requests and wait for their responses.  If the run fails, raise its error."""
        self._served_at = self.runtime.seconds()
        self._begins_at = self._served_at + self.warm_up
        self._ends_at = self._begins_at + self.seconds
        tasks = [self.runtime.start(self._client(each), self._changed.notify) for each in clients]
        try:
            await self._changed.until(lambda: self._failure or all(each.is_done for each in tasks))
        finally:
            self.took = self.runtime.seconds() - self._begins_at
            for task in tasks:
                task.cancel()
        if self._failure is not None:
            raise self._failure
        for task in tasks:
            task.result()

    def stop(self) -> None:
        """Stop sending requests.  Safe to call from a signal handler."""
        self._ends_at = -math.inf

    def _is_over(self, now: float) -> bool:
        return now >= self._ends_at or self.sent >= self.count

    async def _client(self, connect: Connect) -> None:
        while not self._is_over(self.runtime.seconds()):
            try:
                # Use a short timeout, to leave time for other endpoints if this node hangs.
                connection = await connect(self.patience / 3)
            except UringError as error:
                self._count_error(type(error).__name__, error, 1)
            else:
                if await self._use(connection):
                    return
            await self.runtime.sleep(PAUSE_SECONDS)

    async def _use(self, connection: LoadConnection) -> bool:
        """Keep ``self.window`` requests in flight on ``connection`` until the run ends.

        Return False if the connection is lost before then.
        """
        window = _Window(connection, Condition(self.runtime), self.runtime.seconds())
        connection.on_samples = partial(self._received, window)
        connection.on_lost = partial(self._lose, window)
        try:
            self._send(window, self.window)
            while window.lost is None:
                now = self.runtime.seconds()
                if not window.waiting and self._is_over(now):
                    break
                left = window.heard_at + self.patience * 2 / 3 - now
                if left <= 0:
                    self._lose(window, OutcomeUnknown(f"no answer from {connection.endpoint}"))
                else:
                    await window.changed.wait(left)
            if window.lost is not None and window.waiting:
                self._count_error(type(window.lost).__name__, window.lost, window.waiting)
            return window.lost is None
        finally:
            connection.on_samples = lambda samples: None
            connection.on_lost = lambda error: None
            connection.close()

    def _send(self, window: _Window, count: int) -> None:
        now = self.runtime.seconds()
        if window.lost is None and not self._is_over(now):
            requests = list(islice(self.requests, int(min(count, self.count - self.sent))))
            self.sent += len(requests)
            window.waiting += len(requests)
            window.connection.send(requests, now)
        elif not window.waiting:
            window.changed.notify()

    def _lose(self, window: _Window, error: UringError) -> None:
        window.lost = window.lost or error
        window.changed.notify()

    def _received(self, window: _Window, samples: list[Sample]) -> None:
        now = self.runtime.seconds()
        served = 0
        for outcome, seconds, count in samples:
            window.heard_at = now
            window.waiting -= count
            self._ended += count
            if not isinstance(outcome, str):
                self._count_error(str(outcome.status), outcome, count)
                self.runtime.call_later(PAUSE_SECONDS, partial(self._send, window, count))
                continue
            served += count
            if now >= self._begins_at:
                self.latencies[outcome].add(seconds, count)
        if served:
            self._served_at = now
            if self.advance is not None:
                self._show_progress(self.advance, now)
            self._send(window, served)

    def _count_error(self, name: str, error: UringError, count: int) -> None:
        self.errors[name] += count
        is_late = self.runtime.seconds() - self._served_at > self.patience
        if (is_late or self.is_strict) and self._failure is None:
            self._failure = error
            self.stop()
            self._changed.notify()

    def _show_progress(self, advance: Callable[[int], None], now: float) -> None:
        share = max(self._ended / self.count, (now - self._begins_at) / self.seconds)
        steps = int(PROGRESS_STEPS * min(1.0, share))
        advance(steps - self._steps)
        self._steps = steps
