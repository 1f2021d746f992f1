"""Notices about all three routers.  Strangers can cause them, so they are never findings."""

from collections.abc import Iterator, Mapping
from typing import Any

from uring.core.diagnosis.findings import Finding, Kind
from uring.core.diagnosis.routing_figures import by_worker
from uring.core.recipes.routers import TROUBLESHOOTING

_KINDS_MAX = 10
_OTHERS_MAX = 4


def routing_notices(noun: str, summary: Mapping[str, Any]) -> Iterator[Finding]:
    """Yield one notice for each kind that the workers of a "router" or a "ring" report."""
    by_kind: dict[str, list[tuple[str, str]]] = {}
    for worker, figures in by_worker(summary):
        for notice in figures["notices"] if figures else ():
            by_kind.setdefault(notice["kind"], []).append((worker, notice["text"]))
    for kind in sorted(by_kind)[:_KINDS_MAX]:
        (worker, text), *others = by_kind[kind]
        evidence = [
            f"also reported by {other}" + ("" if own == text else f": {own}")
            for other, own in others[:_OTHERS_MAX]
        ]
        if len(others) > _OTHERS_MAX:
            evidence.append(f"and by {len(others) - _OTHERS_MAX} more")
        yield Finding(
            Kind.NOTICE,
            f"{noun} {summary['name']!r} ({kind})",
            f"the worker {worker} {text}",
            evidence,
            [f"see {TROUBLESHOOTING}"],
        )


def unread_notices(reasons: list[str]) -> Iterator[Finding]:
    """Yield one notice if there is any reason why reports were not read."""
    if evidence := list(dict.fromkeys(filter(None, reasons))):
        text = "their notices may be missing, because not all workers' reports could be read"
        yield Finding(Kind.NOTICE, "routers", text, evidence[:_OTHERS_MAX])
