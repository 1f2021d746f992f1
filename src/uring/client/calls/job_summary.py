"""Asks a node for a new summary of all jobs, and waits until it has counted them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, TypeAlias

from uring.client.errors import field
from uring.errors import NotFound, Unavailable, UringError

Do: TypeAlias = Callable[..., Awaitable[Any]]
"""Runs a REST operation, and returns the response's data."""

REQUESTS_MAX = 300
"""How often to ask for the summary.  The node holds each request for up to a second."""

_LISTS = {"schedules": "GetSchedules", "timers": "GetAllTimers", "assignments": "GetAllAssignments"}
"""The operations that replace GET /jobs on nodes up to 0.6."""
_OLD_SETS_MAX = 1000
"""Nodes up to 0.6 list only this many sets, and do not say so."""


async def read_summary(do: Do, kind: str | None = None, stale: bool = False) -> dict[str, Any]:
    """Return the response of GET /jobs, for a pass that began after this call."""
    fields: dict[str, Any] = {"fresh": True, "kind": kind} if kind else {"fresh": True}
    for _ in range(REQUESTS_MAX):
        try:
            found: dict[str, Any] = await do("GetJobs", fields, stale=stale)
        except NotFound:
            return await _from_lists(do, kind, stale)
        if field(found, "age") is not None:
            return found
        fields = {**fields, "since": field(found, "asked")}
    raise Unavailable(f"the node has not counted the jobs within {REQUESTS_MAX} s")


async def recent_names(do: Do, kind: str) -> list[str]:
    """Return the names of the sets that the node has counted so far, without a long wait."""
    try:
        found = await do("GetJobs", {"kind": kind})
    except NotFound:
        found = await _from_lists(do, kind, stale=False)
    return [each["name"] for each in field(found, kind)]


async def read_sets(do: Do, kind: str, stale: bool) -> list[dict[str, Any]]:
    """Return the sets that the token may read.  Raises UringError if one could not be counted."""
    found = await read_summary(do, kind, stale)
    sets: list[dict[str, Any]] = field(found, kind)
    for each in field(found, "left_out"):
        if each["name"] is not None:
            raise Unavailable(f"the set {each['name']!r} was not counted: {each['reason']}")
    return sets


def omissions(summary: dict[str, Any]) -> list[tuple[str, str]]:
    """Return what a summary leaves out, as (subject, reason) pairs."""
    return [
        (it["kind"] if it["name"] is None else f"{it['kind']} {it['name']!r}", it["reason"])
        for it in summary["left_out"]
    ]


async def _from_lists(do: Do, wanted: str | None, stale: bool) -> dict[str, Any]:
    summary: dict[str, Any] = {"age": 0.0, "left_out": []}

    def leave_out(kind: str, code: str, reason: str) -> None:
        summary["left_out"].append({"kind": kind, "name": None, "code": code, "reason": reason})

    for kind in [wanted] if wanted else _LISTS:
        summary[kind] = []
        try:
            summary[kind] = await do(_LISTS[kind], stale=stale)
        except UringError as error:
            if isinstance(error, NotFound):
                error = NotFound(f"this node has an older release, which cannot count {kind}")
            if wanted:
                raise error from None
            leave_out(kind, error.code, str(error))
        if kind != "schedules" and len(summary[kind]) >= _OLD_SETS_MAX:
            reason = f"this node has an older release, which lists only {_OLD_SETS_MAX} sets"
            leave_out(kind, "truncated", reason)
    return summary
