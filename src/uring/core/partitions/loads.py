"""The measured loads of partitions, as reported by workers and saved by the keeper.

A worker's report is deleted with its lease, which is exactly when the keeper needs the loads to
reassign that worker's partitions.  The keeper therefore copies all loads to ``keeper/loads``
whenever they change noticeably.  The keys ``keeper/samples/N`` hold a history of each worker's
load, which is used only for display.

A worker's *fullness* is its load divided by its fair share of the total load.
"""

from collections.abc import Iterator, Mapping
from statistics import fmean

from attrs import frozen
from msgspec import Struct
from msgspec.json import Decoder

from uring.core.keyspace.commands import Put
from uring.core.partitions.model import Load, Partitions, elapsed
from uring.core.placement.by_load import best_level
from uring.core.recipes.assignments import holds_items
from uring.core.recipes.partitions import WEIGHT_MAX

IDLE_SHARE = 0.01
"""A base load added to every partition, as a fraction of the mean load.

It ensures that idle partitions are spread over the workers too.
"""
MEASURING_SECONDS = 20.0
"""How long the keeper waits for a worker to report the load of a new partition."""
NOTICEABLE = 0.1
"""The partition keeper saves the loads again once they change by this fraction of the total."""
TOO_HEAVY = 1.2
"""A partition is reported as too heavy if its load exceeds this multiple of a worker's share."""
SAMPLES = 60
"""The number of load samples to keep."""
SAMPLE_SECONDS = 15.0
"""The minimum interval between two load samples."""


class Noted(Struct, frozen=True):
    """The keeper's saved copy of the loads, stored in the key ``keeper/loads``."""

    loads: list[Load | None] = []
    unsettled_at: float = 0.0
    """The wall-clock time of the latest severe imbalance, or of the first measurement if there has
    been none.  Balancing is stricter for a while after this time."""


class Sample(Struct, frozen=True):
    """The load of each worker at one point in time, stored in a key ``keeper/samples/N``."""

    at: float
    workers: dict[str, Load]


_NOTED = Decoder(Noted)
_SAMPLE = Decoder(Sample)


@frozen
class Loads:
    """The known loads of one partition set."""

    measured: list[float | None]
    """The load of each partition; None if no worker reports it."""
    mean: float
    """The mean of the measured loads, which is also assumed for unmeasured partitions."""
    noted: Noted
    is_complete: bool
    """False while the first measurement of some partition's load is still pending."""

    def of(self, part: int) -> float:
        load = self.measured[part]
        return self.mean if load is None else load

    def for_placement(self, part: int) -> float:
        """Return the partition's load relative to the mean.

        The result is greater than zero even if the partition is idle.
        """
        return self.of(part) / self.mean + IDLE_SHARE if self.mean else 1.0

    def by_worker(self, served: Mapping[int, list[int]]) -> dict[int, float]:
        return {worker: sum(map(self.of, parts)) for worker, parts in served.items()}

    def has_changed(self) -> bool:
        """Return whether the loads differ noticeably from the copy in ``keeper/loads``."""
        if len(self.noted.loads) != len(self.measured):
            return True
        pairs = zip(self.measured, self.noted.loads, strict=True)
        change = sum(abs((new or 0.0) - (old or 0.0)) for new, old in pairs)
        return change > NOTICEABLE * self.mean * len(self.measured)


def read_loads(found: Partitions, now: float) -> Loads | None:
    """Return the set's loads, or None if it is balanced by count or nothing is measured yet."""
    if not found.is_by_load:
        return None
    noted = found.note("loads", _NOTED) or Noted()
    measured: list[float | None] = [None] * found.count
    if noted.loads and not found.count % len(noted.loads):
        pieces = found.count // len(noted.loads)  # more than 1 if a resize has split the partitions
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
    """For each worker with a positive weight, its load divided by its fair share."""
    imbalance: float | None
    """The load of the most loaded worker, divided by what it would be with ideal balancing."""
    too_heavy: dict[int, float]
    """The partitions that are too heavy for any worker.  Each maps to its load divided by the
    largest worker's fair share."""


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
    if holds_items(found.name):  # in a small set, even a single item would be too heavy
        return Evenness(totals, fullness, imbalance, {})
    share = mean * max(weights.values())
    # If there are more workers than partitions, even an average partition exceeds a worker's fair
    # share.  To be too heavy, a partition must therefore also exceed the mean partition load.
    limit = TOO_HEAVY * max(share, loads.mean)
    too_heavy = {part: load / share for part, load in sorted(parts.items()) if load > limit}
    return Evenness(totals, fullness, imbalance, too_heavy)


def rounded(load: float) -> float:
    """Round a load to three significant digits, to keep stored values and responses short."""
    return float(f"{load:.3g}")


def read_samples(found: Partitions) -> list[Sample]:
    """Return the stored load samples, oldest first."""
    return list(filter(None, (found.note(name, _SAMPLE) for name in _sample_names(found))))


def _sample_names(found: Partitions) -> list[str]:
    return sorted((it for it in found.notes if it.startswith("samples/")), key=found.note_revision)


def next_sample(found: Partitions, totals: Mapping[int, float], now: float) -> Put | float | None:
    """Return the operation that stores a new sample of the workers' loads.

    If the previous sample is too recent, return the seconds to wait instead.  If the loads have not
    changed, return None.
    """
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
