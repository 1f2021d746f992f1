"""A limited load over WebSockets, and its latencies."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from random import random, randrange
from typing import Any, NoReturn, cast

from attrs import define, field
from twisted.internet.defer import Deferred, gatherResults
from twisted.internet.task import deferLater

from uring.client import Client, WebSocketSession
from uring.client.websocket import first_error
from uring.errors import Unavailable, UringError

PAUSE_SECONDS = 0.1
"""The pause after an error, or after the loss of a connection."""
PROGRESS_STEPS = 1000
PERCENTILES = (50.0, 90.0, 99.0, 99.9)


@define
class Latencies:
    """The latencies of requests, rounded so that a long run needs little memory."""

    count: int = 0
    total: float = 0.0
    longest: float = 0.0
    _rounded: Counter[float] = field(factory=Counter)

    def add(self, seconds: float) -> None:
        """Count one request."""
        self.count += 1
        self.total += seconds
        self.longest = max(self.longest, seconds)
        self._rounded[float(f"{seconds:.3g}")] += 1

    def percentile(self, percent: float) -> float:
        """Return the time within which ``percent`` of the requests were answered; 0 for none."""
        wanted, seen = self.count * percent / 100, 0
        for seconds, count in sorted(self._rounded.items()):
            seen += count
            if seen >= wanted:
                return min(self.longest, seconds)
        return 0.0

    def json(self) -> dict[str, float]:
        """Return the number of requests, and their latencies in milliseconds."""
        figures = {f"p{percent:g}_ms": self.percentile(percent) for percent in PERCENTILES}
        figures["mean_ms"] = self.total / max(1, self.count)
        figures["max_ms"] = self.longest
        return {"count": self.count, **{k: round(1000 * v, 3) for k, v in figures.items()}}


@define
class Load:
    """At most ``count`` requests for at most ``seconds``, with keys below ``prefix``."""

    reactor: Any
    prefix: str
    window: int
    size: int
    reads: float
    """The share of reads, from 0 to 1."""
    keys: int
    count: int | None
    seconds: float | None
    patience: float
    reading: Latencies = field(factory=Latencies, init=False)
    writing: Latencies = field(factory=Latencies, init=False)
    errors: Counter[str] = field(factory=Counter, init=False)
    took: float = field(default=0.0, init=False)
    advance: Callable[[int], None] = field(default=lambda steps: None, init=False)
    """Called with steps of progress; PROGRESS_STEPS are the whole load."""
    _steps: int = field(default=0, init=False)
    _begun: int = field(default=0, init=False)
    _done: int = field(default=0, init=False)
    _stopped: bool = field(default=False, init=False)
    _began: float = field(default=0.0, init=False)
    _last: float = field(default=0.0, init=False)
    """The time of the last successful answer."""

    def _show_progress(self) -> None:
        by_count = self._done / self.count if self.count else 0.0
        by_time = (self._last - self._began) / self.seconds if self.seconds else 0.0
        steps = int(PROGRESS_STEPS * min(1.0, max(by_count, by_time)))
        self.advance(steps - self._steps)
        self._steps = steps

    async def run(self, clients: list[Client]) -> None:
        """Send everything.  Raises UringError when no node has served for ``patience`` seconds."""
        self._began = self._last = self.reactor.seconds()
        try:
            work = [Deferred.fromCoroutine(self._client(each)) for each in clients]
            await gatherResults(work, consumeErrors=True).addErrback(first_error)
        finally:
            self._stopped = True
            self.took = self.reactor.seconds() - self._began

    def _is_over(self) -> bool:
        is_late = self.seconds and self.reactor.seconds() - self._began >= self.seconds
        return self._stopped or bool(is_late or (self.count and self._begun >= self.count))

    def _gives_up(self) -> bool:
        """Stop the load if no node has served for too long, and tell whether that is so."""
        is_late = self.reactor.seconds() - self._last > self.patience
        self._stopped = self._stopped or is_late
        return is_late

    async def _client(self, client: Client) -> None:
        while not self._is_over():
            try:
                connecting = Deferred.fromCoroutine(client.connect_websocket())
                # Leave time for other endpoints if this node is suspended.
                socket = await connecting.addTimeout(self.patience / 3, self.reactor, _too_late)
                await socket.select("KV")
            except UringError as error:
                self.errors[type(error).__name__] += 1
                if self._gives_up():
                    raise
                client.move_on()
                await deferLater(self.reactor, PAUSE_SECONDS)
                continue
            lanes = [Deferred.fromCoroutine(self._lane(socket)) for _ in range(self.window)]
            await gatherResults(lanes, consumeErrors=True).addErrback(first_error)
            await socket.close()
            client.move_on()

    async def _lane(self, socket: WebSocketSession) -> None:
        """Send one request after the other, each after the answer to the last one."""
        value, closed = "x" * self.size, cast("Deferred[None]", socket.closed)
        while not self._is_over() and not closed.called:
            self._begun += 1
            key, is_read = f"{self.prefix}{randrange(self.keys)}", random() < self.reads
            began = self.reactor.seconds()
            try:
                if is_read:
                    reply = await socket.request("Get", key=key)
                else:
                    reply = await socket.request("Put", key=key, store=value)
            except UringError as error:
                self.errors[type(error).__name__] += 1
                continue
            self._done += 1
            if reply.code in (200, 201) or (is_read and reply.code == 404):
                self._last = self.reactor.seconds()
                (self.reading if is_read else self.writing).add(self._last - began)
                self._show_progress()
            else:
                self.errors[str(reply.code)] += 1
                if self._gives_up():
                    reply.expect(200, 201)
                await deferLater(self.reactor, PAUSE_SECONDS)


def _too_late(result: object, seconds: float) -> NoReturn:
    raise Unavailable(f"no answer in {seconds:.3g} s")
