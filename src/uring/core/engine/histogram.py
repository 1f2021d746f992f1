"""A histogram with fixed buckets, for metrics."""

from bisect import bisect_left

from attrs import define, field


@define
class Histogram:
    """Counts values in buckets with the upper limits ``bounds``, plus one overflow bucket."""

    bounds: tuple[float, ...]
    counts: list[int] = field(init=False)
    total: float = field(default=0.0, init=False)
    """The sum of all values."""

    def __attrs_post_init__(self) -> None:
        self.counts = [0] * (len(self.bounds) + 1)

    def observe(self, value: float) -> None:
        self.counts[bisect_left(self.bounds, value)] += 1
        self.total += value
