"""The busiest keys, the slowest keys and the longest stall of about the last minute."""

from collections import Counter, deque

from attrs import Factory, define

from uring.core.recipes.worker_reports import (
    KEY_LENGTH,
    RECENT_SECONDS,
    busiest_keys,
    slowest_keys,
    top_keys,
)

PERIOD_SECONDS = 10.0
KEYS_MAX = 512
KEYS_KEPT = 64
"""How many of the busiest and of the slowest keys the statistics keep when they are trimmed.
Clients can invent any number of keys, so the statistics cannot keep them all."""


@define
class _Period:
    began: float
    requests: Counter[str] = Factory(Counter)
    seconds: dict[str, float] = Factory(dict)
    stall: float = 0.0

    def shrink(self) -> None:
        self.requests = Counter(dict(top_keys(self.requests, KEYS_KEPT)))
        self.seconds = dict(top_keys(self.seconds, KEYS_KEPT))


class Recent:
    """The last minute's statistics: the busiest keys, the slowest keys and the longest stall."""

    def __init__(self, now: float) -> None:
        self.calls: list[str] = []  # for speed, a request only appends to this or to ``waits``
        """The key of each request that this worker has run as the owner.  Only the owner sees all
        of a key's requests, so only it can tell that the key is busy."""
        self.waits: list[tuple[str, float]] = []
        """The key of each request that this worker has received as the entry, and the seconds until
        its response.  The entry also sees the requests that never reach an owner."""
        self.call_count = 0
        """How many requests this worker has run as their key's owner."""
        self._periods = deque([_Period(now)])

    def advance(self, now: float) -> None:
        """Add the latest requests to the statistics, and drop old ones.  Call it often."""
        self._collect()
        periods = self._periods
        if now >= periods[-1].began + PERIOD_SECONDS:
            periods[-1].shrink()
            periods.append(_Period(now))
        # A period lasts until the next one begins, which a stall can delay.
        while len(periods) > 1 and periods[1].began <= now - RECENT_SECONDS:
            periods.popleft()

    def _collect(self) -> None:
        period = self._periods[-1]
        self.call_count += len(self.calls)
        period.requests.update(self.calls)
        for key, seconds in self.waits:
            if seconds > period.seconds.get(key, 0.0):
                period.seconds[key] = seconds
        self.calls.clear()
        self.waits.clear()
        if max(len(period.requests), len(period.seconds)) >= KEYS_MAX:
            period.shrink()

    def note_stall(self, seconds: float) -> None:
        period = self._periods[-1]
        period.stall = max(period.stall, seconds)

    def longest_stall(self) -> float:
        return max(period.stall for period in self._periods)

    def busiest(self) -> tuple[tuple[str, int], ...]:
        requests = (pair for period in self._periods for pair in period.requests.items())
        return _shortened(busiest_keys(requests))

    def slowest(self) -> tuple[tuple[str, float], ...]:
        waits = (pair for period in self._periods for pair in period.seconds.items())
        return _shortened([(key, round(seconds, 3)) for key, seconds in slowest_keys(waits)])


def _shortened[N: (int, float)](ranking: list[tuple[str, N]]) -> tuple[tuple[str, N], ...]:
    """Return (key, figure) pairs for a report, with the long keys truncated."""
    # msgspec cannot encode a ``SecretKey``, so this also makes the keys plain strings.
    return tuple(
        (str(key) if len(key) <= KEY_LENGTH else key[: KEY_LENGTH - 1] + "…", figure)
        for key, figure in ranking
    )
