"""The distribution of response times."""

from __future__ import annotations

from collections import Counter

from attrs import define, field

PERCENTILES = (50.0, 90.0, 99.0, 99.9)


@define
class Latencies:
    """The latencies of requests, rounded so that a long run needs little memory."""

    count: int = 0
    total: float = 0.0
    longest: float = 0.0
    _rounded: Counter[float] = field(factory=Counter)

    def add(self, seconds: float, count: int = 1) -> None:
        """Count requests with the same latency."""
        self.count += count
        self.total += seconds * count
        self.longest = max(self.longest, seconds)
        self._rounded[float(f"{seconds:.3g}")] += count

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
