"""Watches a worker's event loop, and keeps the worker's report up to date."""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress

from uring.client.context import Context
from uring.client.routers.counting.mistakes import CookieCheck, Notices, PatternCheck
from uring.client.routers.counting.traffic import Traffic
from uring.client.routers.counting.watchdog import watching
from uring.client.routers.owners import Owners
from uring.core.recipes.worker_reports import REPORT_SECONDS, Route, RoutingReport
from uring.errors import UringError

TICK_SECONDS = 0.1
REVIEW_SECONDS = 0.5
BLOCKED_SECONDS = 5.0
NOTABLE_STALL_SECONDS = 1.0
"""How long the event loop must be blocked for that alone to update the worker's report."""


class Monitor:
    """Measures the event loop's stalls, and publishes the worker's report whenever it changes.

    :param silent_peers: Returns the workers that accept connections, but do not answer.
    """

    def __init__(
        self, context: Context, owners: Owners, silent_peers: Callable[[], Sequence[str]]
    ) -> None:
        runtime = context.runtime
        self._notices = Notices(runtime.log, owners.subject)
        self.traffic = Traffic(runtime.seconds)
        self.pattern = PatternCheck(self._notices)
        self.cookies = CookieCheck(self._notices, runtime.seconds)
        self._runtime = runtime
        self._owners = owners
        self._silent_peers = silent_peers
        self._notable_stalls = 0
        self._ticked_at = runtime.seconds()
        self._blocker = ""
        """The function, file and line that are blocking the event loop now, or ""."""
        self._samples: deque[tuple[float, dict[Route, int]]] = deque()
        """Recent (time, request counts) pairs, from which the request rates are computed."""
        self._report = RoutingReport(0)
        self._reported: object = None

    @contextmanager
    def running(self) -> Iterator[None]:
        # Separate tasks, so that waiting for the cluster is not mistaken for a stall.
        loops = self._watch_loop(), self._keep_reporting(), self._check_pattern()
        tasks = [self._runtime.spawn(each) for each in loops]
        try:
            with watching(lambda: self._ticked_at, self._note_blocker):
                yield
        finally:
            for task in tasks:
                task.cancel()

    async def _watch_loop(self) -> None:
        recent = self.traffic.recent
        while True:
            due = self._runtime.seconds() + TICK_SECONDS
            await self._runtime.sleep(TICK_SECONDS)
            now = self._runtime.seconds()
            recent.advance(now)
            recent.note_stall(now - due)
            if now - due >= NOTABLE_STALL_SECONDS:
                self._notable_stalls += 1
            self._review_notices(now - due)
            self._ticked_at = now
            self._blocker = ""

    def _note_blocker(self, position: str) -> None:
        """Note the code that blocks the loop.  Runs in a thread, as the loop may never resume."""
        stall = self._runtime.seconds() - self._ticked_at
        # Handlers can block one after another, without a tick in between.
        if self._blocker not in ("", position) and stall >= BLOCKED_SECONDS:
            self._add_blocked(stall, self._blocker)
        self._blocker = position
        if stall >= 2 * BLOCKED_SECONDS:
            self._add_blocked(stall, position)

    def _add_blocked(self, stall: float, position: str = "") -> None:
        self._notices.add(
            "blocked",
            f"has had its event loop blocked for {stall:.0f} s, and served nothing meanwhile. Move "
            "blocking calls out of `async def` code, for example with asyncio.to_thread.",
            position and f"The loop was running {position}.",
            culprit=position,
        )

    def _review_notices(self, latest_stall: float) -> None:
        notices = self._notices
        threshold = BLOCKED_SECONDS - TICK_SECONDS  # a stall can have begun a whole tick earlier
        if latest_stall >= threshold:
            self._add_blocked(latest_stall, self._blocker)
        stall = self.traffic.recent.longest_stall()
        if stall >= threshold:
            self._add_blocked(stall)
        else:
            notices.remove("blocked")
        if peers := self._silent_peers():
            notices.add(
                "silent",
                f"finds that the worker {peers[0]!r:.200} does not answer, although it accepts "
                "connections. A handler is probably blocking that worker's event loop.",
                culprit=peers[0],
            )
        else:
            notices.remove("silent")
        self.cookies.review()
        if self._owners.table.keys:  # such as a claimed or a forwarded one
            self.pattern.note_key()

    async def _check_pattern(self) -> None:
        while self.pattern.is_collecting:
            await self._runtime.sleep(REVIEW_SECONDS)
        while self.pattern.is_suspicious:
            # Another worker's first key can take this long to appear in its report.
            await self._runtime.sleep(REPORT_SECONDS + 2 * REVIEW_SECONDS)
            with suppress(UringError):
                reports = (await self._owners.reports.read_all()).values()
                has_had_key = any(it.routing and it.routing.has_had_key for it in reports)
                if has_had_key or await self._owners.has_recorded_keys():
                    self.pattern.note_key()
                else:
                    self.pattern.confirm()

    async def _keep_reporting(self) -> None:
        while True:
            report = self._current_report()
            if (lease := self._owners.lease) is not None:
                await self._owners.reports.publish(lease, routing=report)
            await self._runtime.sleep(REVIEW_SECONDS)

    def _current_report(self) -> RoutingReport:
        traffic = self.traffic
        traffic.recent.advance(self._runtime.seconds())
        requests = dict(traffic.requests)
        rates = self._sample(requests)
        interrupted = self._owners.table.shared.interruptions.calls
        notices = tuple(self._notices.current.values())
        has_had_key = self.pattern.has_had_key
        calls = traffic.recent.call_count
        counts = requests, calls, interrupted, traffic.lost_sessions, self._notable_stalls
        if self._reported != (counts, notices, has_had_key):
            self._reported = counts, notices, has_had_key
            self._report = RoutingReport(
                reported_at=round(self._runtime.wall_time(), 1),
                requests={route: count for route, count in requests.items() if count},
                rates=rates,
                interrupted=interrupted,
                lost_sessions=traffic.lost_sessions,
                stall=round(traffic.recent.longest_stall(), 2),
                busiest=traffic.recent.busiest(),
                slowest=traffic.recent.slowest(),
                notices=notices,
                has_had_key=has_had_key,
            )
        return self._report

    def _sample(self, requests: dict[Route, int]) -> dict[str, float]:
        """Record the total request counts, and return the recent rates, per second."""
        now = self._runtime.seconds()
        samples = self._samples
        samples.append((now, requests))
        while len(samples) > 1 and samples[1][0] <= now - REPORT_SECONDS:
            samples.popleft()
        since, before = samples[0]
        seconds = max(now - since, REPORT_SECONDS)
        return {
            route: round((count - before[route]) / seconds, 2)
            for route, count in requests.items()
            if count > before[route]
        }
