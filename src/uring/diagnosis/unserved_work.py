"""Findings about partitions and vnodes that no process serves."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from uring.diagnosis.cluster_view import ProbeResult
from uring.diagnosis.findings import Finding, Kind
from uring.diagnosis.schedules import check_schedules

STOP_SECONDS = 10.0
"""The time after which work that should stop, but has not ended, is reported."""
_WHY_IDLE = {
    "not_begun": "has not begun them: its event loop is blocked, or it gets no changes",
    "failing": "fails on them again and again: its log has the errors",
    "foreign_key": "has a key that it has not stored itself: it was imported or copied",
}


def check_work(results: Sequence[ProbeResult]) -> Iterator[Finding]:
    """Yield the findings about work."""
    for result in results:
        yield from check_schedules(result.schedules)
        for each in result.partitions:
            yield from _check_partitions(each)
            yield from _check_owners(each)
        for node in result.ring_nodes:
            if node["vnodes"] and not node["alive"]:
                yield _check_ring(node["node"], node["vnodes"])


def _check_partitions(found: Mapping[str, Any]) -> Iterator[Finding]:
    name, awaited = found["name"], found["waits_for"]
    count, (subject, look) = _count(found["unserved"]), _subject(name)
    if count:
        if awaited:
            reason = f"they wait for {', '.join(awaited)} to start again"
            advice = "start it again; when its grace time is over, other workers get them"
        elif found["workers"]:
            reason, advice = "their owners have just ended", "look again: they are being assigned"
        else:
            reason = "no worker is running"
            advice = f"start the program that calls client.partitions({name!r})"
        text = f"{count} of {found['count']} are not served: {reason}"
        yield Finding(Kind.UNSERVED, subject, text, next=[f"{look}  # {advice}"])
    late = [each for each in found["stopping"] if each["seconds"] >= STOP_SECONDS]
    if late:
        yield Finding(
            Kind.NOT_STOPPING,
            subject,
            f"{len(late)} should move to another worker, but their work has not ended",
            [
                f"partition {each['partition']}: {each['worker']} was told to stop"
                f" {each['seconds']:.0f} s ago"
                for each in late[:10]
            ],
            [f"{look}  # restart them; run(work, stop_within=20) kills them in time"],
        )


def _check_owners(found: Mapping[str, Any]) -> Iterator[Finding]:
    subject, look = _subject(found["name"])
    if idle := found.get("idle"):  # nodes of older releases do not tell
        count = sum(_count(each["ranges"]) for each in idle)
        yield Finding(
            Kind.IDLE,
            subject,
            f"{count} of {found['count']} have an owner that does not work on them",
            [
                f"worker {each['worker']} owns {_count(each['ranges'])}, and "
                + _WHY_IDLE.get(each["reason"], each["reason"])
                for each in idle[:10]
            ],
            [f"{look}  # repair or restart these workers; if one ends, others get its partitions"],
        )
    if conflicts := found.get("conflicts"):
        yield Finding(
            Kind.SEVERAL_OWNERS,
            subject,
            f"{_count(conflicts)} of {found['count']} have several owners: their keys were changed",
            next=[f"{look}  # they are assigned anew when all of these owners have stopped"],
        )


def _subject(name: str) -> tuple[str, str]:
    """Return the subject of the findings about partitions, and the command that shows them."""
    return f"partitions {name!r}", f"uring partitions show {shlex.quote(name)}"


def _count(ranges: Sequence[Sequence[int]]) -> int:
    return sum(last - first + 1 for first, last in ranges)


def _check_ring(node: str, vnodes: int) -> Finding:
    return Finding(
        Kind.UNSERVED,
        f"ring node {node}",
        f"its {vnodes} vnodes are not served: its process has ended, and has their data",
        next=[
            "uring ring  # start it again",
            f"uring ring abandon {shlex.quote(node)}  # only if its data is lost",
        ],
    )
