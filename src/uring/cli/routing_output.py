"""Prints the figures and notices of a router's workers, for ``routers show`` and ``ring show``."""

import textwrap
from collections.abc import Mapping
from typing import Any

from uring.cli.output import one_line, show_table, show_text
from uring.cli.progress import warn
from uring.core.diagnosis.routers import routing_notices
from uring.core.diagnosis.routing_figures import Figures, TotalFigures, by_worker
from uring.core.recipes.worker_reports import ROUTES

_WIDTH = 100
_EVENTS = ("interrupted", "lost sessions", "stall", "last change")


def show_routing(noun: str, summary: Mapping[str, Any]) -> None:
    """Print the figures of a "router" or a "ring", of which at least one worker has a report."""
    _show_counts(summary)
    _show_keys(summary["routing"])
    for notice in routing_notices(noun, summary):
        show_text("")
        show_text(_wrapped(f"notice: {notice.text}", ""))
        for line in (*notice.evidence, *notice.next):
            show_text(_wrapped(line, "  "))


def warn_if_unread(summary: Mapping[str, Any]) -> None:
    if reason := summary.get("routing_unchecked"):
        warn(f"not all of the workers' reports could be read: {reason}")


def _show_counts(summary: Mapping[str, Any]) -> None:
    total: TotalFigures = summary["routing"]
    workers = by_worker(summary)
    rows: list[tuple[str, Figures, str]] = [
        (name, figures, f"{figures['age']:.0f} s ago") for name, figures in workers if figures
    ]
    if len(rows) > 1:
        rows.append(("total of these" if total["unknown"] else "total", total, ""))
    # One table would be too wide with host names such as those of Kubernetes.
    show_text("")
    show_table(((name, *_requests(each)) for name, each, _ in rows), "worker", "requests", *ROUTES)
    for name, figures in workers:
        if figures is None:
            show_text(one_line(f"{name}: unknown, because it has no readable report"))
    show_text("")
    show_table(((name, *_events(each), age) for name, each, age in rows), "worker", *_EVENTS)


def _requests(figures: Figures) -> list[int]:
    counts = [figures["requests"][route] for route in ROUTES]
    return [sum(counts), *counts]


def _events(figures: Figures) -> tuple[int, int, str]:
    return figures["interrupted"], figures["lost_sessions"], f"{figures['stall']:.1f} s"


def _show_keys(total: Figures) -> None:
    if busiest := [(count, repr(key)) for key, count in total["busiest"]]:
        show_text("")
        show_table(busiest, "requests", "busiest keys of the last minute")
    if slowest := [(f"{seconds:.3f} s", repr(key)) for key, seconds in total["slowest"]]:
        show_text("")
        show_table(slowest, "wait", "slowest keys of the last minute")


def _wrapped(text: str, indent: str) -> str:
    return textwrap.fill(
        one_line(text),
        _WIDTH,
        initial_indent=indent,
        subsequent_indent=indent + "  ",
        break_on_hyphens=False,
    )
