"""Adds the workers' reports to the summaries from nodes up to 0.12.0, which ignore them."""

from __future__ import annotations

import time
from typing import Any

from uring.client.base import BaseClient
from uring.client.internal import context_of
from uring.client.named_rings.calls import RingCalls
from uring.core.diagnosis.routers import routing_notices
from uring.core.diagnosis.routing_figures import total_figures, worker_figures
from uring.core.recipes.routers import reports_prefix, ring_reports_prefix
from uring.core.recipes.worker_reports import TOO_MANY, WorkerReport, decode_reports
from uring.errors import UringError

_REPORTS_MAX = 1000


async def complete_router(client: BaseClient, router: dict[str, Any]) -> None:
    if "routing" in router:
        return
    reports = await _read_reports(client, reports_prefix(router["name"]), router)
    for worker in router["workers"]:
        worker["routing"] = worker_figures(reports.get(worker["lease"]), time.time())
        if worker["keys"] and worker["lease"] in reports:
            worker["keys"] -= 1  # the node has counted the report
    _add_total("router", router)


async def complete_ring(client: BaseClient, ring: dict[str, Any]) -> None:
    if "routing" in ring:
        return
    reports = await _read_reports(client, ring_reports_prefix(ring["name"]), ring)
    by_name = {}
    if any(each.routing for each in reports.values()):
        try:
            state = await RingCalls(context_of(client), ring["name"]).read()
            by_name = {name: reports.get(each.lease) for name, each in state.processes.items()}
        except UringError as error:
            ring.update(routing_unchecked=str(error))
    for worker in ring["workers"]:
        worker["routing"] = worker_figures(by_name.get(worker["name"]), time.time())
    _add_total("ring", ring)


async def _read_reports(
    client: BaseClient, prefix: str, summary: dict[str, Any]
) -> dict[int, WorkerReport]:
    """Return the reports by lease, and note in ``summary`` why some may be missing."""
    try:
        page = await client.page(prefix, limit=_REPORTS_MAX)
    except UringError as error:
        summary["routing_unchecked"] = str(error)
        return {}
    summary["routing_unchecked"] = TOO_MANY if page.cursor else ""
    return decode_reports(prefix, page.items)


def _add_total(noun: str, summary: dict[str, Any]) -> None:
    summary["routing"] = total_figures(summary)
    summary.setdefault("notices", []).extend(it.json() for it in routing_notices(noun, summary))
