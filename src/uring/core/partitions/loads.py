"""The loads of partitions, as the workers report them and the keeper notes them.

The report of a worker ends with its lease, just when its partitions must be placed.  The keeper
therefore copies all loads into ``keeper/loads`` whenever they have changed noticeably.  The keys
``keeper/samples/N`` have the recent loads of the workers, for people only.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from statistics import fmean

from attrs import frozen
from msgspec import Struct
from msgspec.json import Decoder

from uring.core.keyspace.commands import Put
from uring.core.partitions.model import Load, Partitions, elapsed
from uring.core.placement.by_load import best_level
from uring.core.recipes.partitions import WEIGHT_MAX

IDLE_SHARE = 0.01
"""The part of the mean load that each partition counts in addition, so that idle ones spread."""
MEASURING_SECONDS = 20.0
"""The time in which a worker reports the load of a new partition."""
NOTICEABLE = 0.1
"""The sum of all changes, relative to the whole load, after which the loads are noted again."""
TOO_HEAVY = 1.2
"""The fullness that a worker would have with one partition, above which that is reported."""
SAMPLES, SAMPLE_SECONDS = 60, 15.0
"""The number of samples that are kept, and the shortest time between two of them."""


class Noted(Struct, frozen=True):
    """The value of the key ``keeper/loads``."""

    loads: list[Load | None] = []
    unsettled_at: float = 0.0
    """The wall-clock time when the loads became known, or were last found very uneven."""


class Sample(Struct, frozen=True):
    """The value of a key ``keeper/samples/N``."""

    at: float
    workers: dict[str, Load]


_NOTED = Decoder(Noted)
_SAMPLE = Decoder(Sample)


@frozen
class Loads:
    """The known loads of the partitions with one name."""

    measured: list[float | None]
    """The load of each partition; None if no worker reports it."""
    mean: float
    """The mean of the measured loads, with which the others count."""
    noted: Noted
    is_complete: bool
    """False while workers are measuring partitions for the first time."""

    def of(self, part: int) -> float:
        load = self.measured[part]
        return self.mean if load is None else load

    def for_placement(self, part: int) -> float:
        """Return a positive load, even if all partitions are idle."""
        return self.of(part) / self.mean + IDLE_SHARE if self.mean else 1.0

    def by_worker(self, served: Mapping[int, list[int]]) -> dict[int, float]:
        return {worker: sum(map(self.of, parts)) for worker, parts in served.items()}

    def has_changed(self) -> bool:
        """Tell whether the loads differ noticeably from those that are noted."""
        if len(self.noted.loads) != len(self.measured):
            return True
        pairs = zip(self.measured, self.noted.loads, strict=True)
        change = sum(abs((new or 0.0) - (old or 0.0)) for new, old in pairs)
        return change > NOTICEABLE * self.mean * len(self.measured)


def read_loads(found: Partitions, now: float) -> Loads | None:
    """Return the loads; None if partitions are balanced by their number, or none is measured."""
    if not found.is_by_load:
        return None
    noted = found.note("loads", _NOTED) or Noted()
    measured: list[float | None] = [None] * found.count
    if noted.loads and not found.count % len(noted.loads):
        pieces = found.count // len(noted.loads)  # more than 1 after a resize
        measured = [each and each / pieces for each in noted.loads] * pieces
    is_complete = True
    for each in found.owned:
        if each.ownership.count != found.count:
            continue
        about = found.workers.get(each.worker)
        report = found.reports.get(each.worker)
        load = each.ownership.load
        if about is not None and about.balance != "load":
            measured[each.number] = None
        elif report is not None and each.number in report.loads and each.token <= report.seen:
            measured[each.number] = report.loads[each.number]
        elif about is not None and load is not None:
            measured[each.number] = load
        elif measured[each.number] is None and about is not None:
            is_complete &= each.ownership.age(now) >= MEASURING_SECONDS
    known = [each for each in measured if each is not None]
    return Loads(measured, fmean(known), noted, is_complete) if known else None


@frozen
class Evenness:
    """How the load is distributed among the workers."""

    totals: dict[int, float]
    """The load of each running worker."""
    fullness: dict[int, float]
    """The load of each worker that can get partitions, relative to its share of the whole."""
    imbalance: float | None
    """The load of the fullest worker, relative to the best that is possible."""
    too_heavy: dict[int, float]
    """The partitions that overload any worker, each with the fullness that it causes."""


def evenness(found: Partitions, loads: Loads) -> Evenness:
    served = found.served()
    totals = loads.by_worker(served)
    weights = {
        id_: min(it.weight, WEIGHT_MAX) for id_, it in found.workers.items() if it.weight > 0
    }
    parts = {part: loads.of(part) for worker in weights for part in served[worker]}
    if not any(parts.values()):
        return Evenness(totals, {}, None, {})
    mean = sum(parts.values()) / sum(weights.values())
    fullness = {worker: totals[worker] / weight / mean for worker, weight in weights.items()}
    imbalance = max(fullness.values()) * mean / best_level(parts.values(), weights.values())
    share = mean * max(weights.values())
    # With more workers than partitions, even an ordinary partition is more than a share.
    limit = TOO_HEAVY * max(share, loads.mean)
    too_heavy = {part: load / share for part, load in sorted(parts.items()) if load > limit}
    return Evenness(totals, fullness, imbalance, too_heavy)


def rounded(load: float) -> float:
    """Return three significant digits, which keep keys and replies short."""
    return float(f"{load:.3g}")


def read_samples(found: Partitions) -> list[Sample]:
    """Return the samples, the oldest first."""
    return list(filter(None, (found.note(name, _SAMPLE) for name in _sample_names(found))))


def _sample_names(found: Partitions) -> list[str]:
    return sorted((it for it in found.notes if it.startswith("samples/")), key=found.note_revision)


def next_sample(found: Partitions, totals: Mapping[int, float], now: float) -> Put | float | None:
    """Return how to store the workers' loads, or the seconds until then; None without a change."""
    workers = {found.worker_name(id_) or "": rounded(total) for id_, total in totals.items()}
    names = _sample_names(found)
    last = found.note(names[-1], _SAMPLE) if names else None
    if last is not None and last.workers == workers:
        return None
    if last is not None and elapsed(last.at, now) < SAMPLE_SECONDS:
        return SAMPLE_SECONDS - elapsed(last.at, now)
    name = names[0] if len(names) >= SAMPLES else next(_unused_names(found))
    return found.put_note(name, Sample(round(now, 1), workers))


def _unused_names(found: Partitions) -> Iterator[str]:
    return (name for each in range(SAMPLES) if (name := f"samples/{each}") not in found.notes)
