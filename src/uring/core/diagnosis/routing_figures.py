"""The figures that operators see of all three routers: those of each worker, and their total."""

from collections.abc import Iterable, Mapping
from typing import Any, TypedDict

from uring.core.recipes.worker_reports import ROUTES, WorkerReport, busiest_keys, slowest_keys

FEW_WORKERS = 100
"""The figures of more workers than this are computed in a thread."""


class Figures(TypedDict):
    """The fields are those of ``RoutingReport``, but no route is left out."""

    requests: dict[str, int]
    rates: dict[str, float]
    interrupted: int
    lost_sessions: int
    stall: float
    busiest: list[tuple[str, int]]
    slowest: list[tuple[str, float]]


class WorkerFigures(Figures):
    age: float
    """The seconds since the figures last changed."""
    notices: list[dict[str, str]]


class TotalFigures(Figures):
    unknown: int
    """The number of running workers that are left out, because they have no report."""


def worker_figures(found: WorkerReport | None, now: float) -> WorkerFigures | None:
    """Return a worker's figures at a Unix time, or None if they are unknown."""
    if found is None or found.routing is None:
        return None
    report = found.routing.at(now)
    return {
        "age": round(max(0.0, now - report.reported_at), 1),
        "requests": {route: report.requests.get(route, 0) for route in ROUTES},
        "rates": {route: report.rates.get(route, 0.0) for route in ROUTES},
        "interrupted": report.interrupted,
        "lost_sessions": report.lost_sessions,
        "stall": report.stall,
        "busiest": list(report.busiest),
        "slowest": list(report.slowest),
        "notices": [{"kind": each.kind, "text": each.text} for each in report.notices],
    }


def by_worker(summary: Mapping[str, Any]) -> list[tuple[str, WorkerFigures | None]]:
    """Return the name and figures of each running worker in a router's or a ring's summary."""
    return [
        (each["process"] if "process" in each else each["name"], each.get("routing"))
        for each in summary["workers"]
        if each.get("alive", True)
    ]


def total_figures(summary: Mapping[str, Any]) -> TotalFigures | None:
    """Combine the workers' figures.  Return None if none of them is known."""
    workers = by_worker(summary)
    known = [figures for _, figures in workers if figures is not None]
    return {**combine(known), "unknown": len(workers) - len(known)} if known else None


def combine(figures: Iterable[Figures]) -> Figures:
    known = list(figures)
    return {
        "requests": {route: sum(it["requests"][route] for it in known) for route in ROUTES},
        "rates": {route: round(sum(it["rates"][route] for it in known), 3) for route in ROUTES},
        "interrupted": sum(each["interrupted"] for each in known),
        "lost_sessions": sum(each["lost_sessions"] for each in known),
        "stall": max(each["stall"] for each in known),
        # Keys move, and each entry times its own requests, so workers can report the same key.
        "busiest": busiest_keys(pair for each in known for pair in each["busiest"]),
        "slowest": slowest_keys(pair for each in known for pair in each["slowest"]),
    }
