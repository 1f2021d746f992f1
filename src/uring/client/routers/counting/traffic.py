"""Counts each request once, in the worker whose server has received it."""

from collections.abc import Callable

from uring.client.routers.counting.recent import Recent
from uring.core.recipes.worker_reports import ROUTES, Route

SESSIONS_REMEMBERED = 1000


class Traffic:
    """A worker's counts of requests and of lost sessions, since its start."""

    def __init__(self, seconds: Callable[[], float]) -> None:
        self.seconds = seconds
        self.requests: dict[Route, int] = dict.fromkeys(ROUTES, 0)
        self.recent = Recent(seconds())
        self.lost_sessions = 0
        self._last_lost: dict[str, None] = {}

    def note_lost_session(self, key: str) -> None:
        """Count a session whose process is gone, once, however often its client comes back."""
        if key not in self._last_lost:
            self.lost_sessions += 1
            self._last_lost[key] = None
            if len(self._last_lost) > SESSIONS_REMEMBERED:
                del self._last_lost[next(iter(self._last_lost))]


class Tally:
    """Adds one request to the worker's statistics, once its response begins or it fails.

    :param key: The key under which its response time is recorded, or None for a session.
    """

    __slots__ = ("_key", "_traffic", "began", "is_counted", "local_route", "on_status", "route")

    def __init__(self, traffic: Traffic, key: str | None) -> None:
        self.began = traffic.seconds()
        self.route: Route = "failed"
        """The category, such as "local" or "forwarded", under which the request is counted."""
        self.local_route: Route = "local"
        """The category under which the request is counted if it runs in this worker."""
        self.on_status: Callable[[int], None] | None = None
        """Called with the status of the application's response."""
        self.is_counted = False
        self._traffic = traffic
        self._key = key

    def count(self, status: int | None = None) -> None:
        # Before its response, a request could still fail.  And a stream can end days later.
        if self.is_counted:
            return
        self.is_counted = True
        traffic = self._traffic
        traffic.requests[self.route] += 1
        if self._key is not None:
            traffic.recent.waits.append((self._key, traffic.seconds() - self.began))
        if self.on_status is not None and status is not None:
            self.on_status(status)
