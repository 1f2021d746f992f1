"""Judges how a row grows, and formats it as Markdown."""

from typing import NamedTuple

from bench.growth.rows import FACTOR, Row

TOLERANCE = 2
"""How many times as fast as its work a row may grow, because a machine's speed varies."""
NOISE_SECONDS = 0.1


class Growth(NamedTuple):
    size: int
    usual: Row
    large: Row

    @property
    def work(self) -> int:
        return 1 if self.usual.is_constant else FACTOR

    @property
    def is_too_fast(self) -> bool:
        """Judge the node and the client separately, so that neither hides the other's growth."""
        usual, large, most = self.usual, self.large, TOLERANCE * self.work
        excess = max(
            large.node_seconds - most * usual.node_seconds,
            large.client_seconds - most * usual.client_seconds,
        )
        return excess > NOISE_SECONDS


def head(has_baseline: bool) -> str:
    figures = ["node + client", "at ten times the size", "growth"]
    compared = [f"baseline: {each}" for each in figures] if has_baseline else []
    titles = ["row", "size", "work's growth", *figures, *compared]
    return f"CPU seconds\n\n{_join(titles)}\n{'|---' * len(titles)}|"


def line(scenario: str, own: Growth, *others: Growth | None) -> str:
    figures = [cell for each in (own, *others) for cell in _figures(each)]
    return _join([f"{scenario}: {own.usual.name}", f"{own.size:,}", str(own.work), *figures])


def _figures(growth: Growth | None) -> list[str]:
    if growth is None:
        return ["failed", "", ""]
    _, usual, large = growth
    times = (f"{each.node_seconds:.3f} + {each.client_seconds:.3f}" for each in (usual, large))
    return [*times, f"{large.seconds / usual.seconds:.1f}{' **!**' if growth.is_too_fast else ''}"]


def _join(cells: list[str]) -> str:
    return f"| {' | '.join(cells)} |"
