"""Partitions as JSON, for the API."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import Any

from uring.keyspace.records import KeyValue
from uring.partitions.model import Owned, Partitions, load, name_of

BEGIN_SECONDS = 10
"""The time in which a worker should have reported a new partition."""


def view_all(items: Iterable[KeyValue], now: float) -> list[dict[str, Any]]:
    """Return the partitions of all names; ``now`` is the wall clock."""
    found = (load(name, each) for name, each in groupby(items, lambda item: name_of(item.name)))
    return [view(each, now) for each in found if each.count]


def view(found: Partitions, now: float) -> dict[str, Any]:
    """Return the workers and the partitions of each, and the partitions that nobody serves."""
    parts = found.served()
    served = {part for each in parts.values() for part in each}
    return {
        "name": found.name,
        "count": found.count,
        "workers": [
            {
                "id": worker,
                "name": found.worker_name(worker),
                "weight": about.weight,
                "zone": about.zone or None,
                "value": about.value,
                "load": len(parts[worker]),
                "ranges": ranges(sorted(parts[worker])),
            }
            for worker, about in found.workers.items()
        ],
        "unserved": ranges([part for part in range(found.count) if part not in served]),
        "waits_for": sorted({*found.stopped.values()} - {*map(found.worker_name, found.workers)}),
        "stopping": list(_stopping(found, now)),
        "idle": list(_idle(found, now)),
        "conflicts": ranges(sorted({p for each in found.conflicts() for p in found.parts(each)})),
    }


def _idle(found: Partitions, now: float) -> Iterator[dict[str, Any]]:
    """Yield the workers that own partitions and do not work on them, with the reason."""
    idle: defaultdict[tuple[int, str], list[int]] = defaultdict(list)
    for each in filter(found.is_served, found.owned):
        if reason := _why_idle(found, each, now):
            idle[each.worker, reason] += found.parts(each)
    for (worker, reason), parts in idle.items():
        name = found.worker_name(worker)
        yield {"worker": name, "reason": reason, "ranges": ranges(sorted(parts))}


def _why_idle(found: Partitions, owned: Owned, now: float) -> str | None:
    if found.worker_keys[owned.worker].lease != owned.worker:
        return "foreign_key"
    report = found.reports.get(owned.worker)
    if report is None or owned.ownership.next is not None:
        return None
    if owned.token > report.seen:
        assigned_at = owned.ownership.assigned_at  # 0 if an older release has assigned it
        return "not_begun" if 0 < assigned_at <= now - BEGIN_SECONDS else None
    return "failing" if owned.number in report.failing else None


def _stopping(found: Partitions, now: float) -> Iterator[dict[str, Any]]:
    """Yield the partitions whose owners have been told to stop, and have not done so yet."""
    for each in found.owned:
        present = each.ownership
        if found.is_served(each) and present.next is not None:
            yield {
                "partition": each.number,
                "worker": found.worker_name(each.worker),
                "next": present.next,
                "seconds": max(0, int(now) - present.told_at),
            }


def ranges(numbers: Sequence[int]) -> list[list[int]]:
    """Return the ranges in ascending ``numbers``, each as its first and last number."""
    found: list[list[int]] = []
    for number in numbers:
        if found and number == found[-1][1] + 1:
            found[-1][1] = number
        else:
            found.append([number, number])
    return found
