"""Builds a cluster's history by merging the events that its nodes report."""

import time
from collections.abc import Iterable, Iterator
from typing import Any

from attrs import define, field, frozen

from uring.cli.node_probe import gather, probe_client
from uring.cli.output import fields
from uring.cli.settings import Settings
from uring.core.diagnosis.cluster_view import ClusterView, ProbeResult
from uring.core.diagnosis.findings import Finding
from uring.errors import UringError
from uring.utils.runtime import threaded

SAME_SECONDS = 5.0
"""Identical events from different nodes are merged if they are at most this far apart."""
LEVELS = {"warn": "warning", "error": "error", "critical": "error"}
"""Maps the event kinds that are log levels to their display names."""


@define
class Event:
    """One event.  ``time`` is a Unix timestamp according to this machine's clock."""

    time: float
    kind: str
    """An event kind from GET /cluster/timeline, or a log level from LEVELS."""
    text: str
    node: int | None
    """The node that the event is about, or that logged it; None for elections."""
    reported_by: list[int]
    details: dict[str, Any] = field(factory=dict)


@frozen
class Source:
    name: str
    id: int
    problem: str = ""
    """Why the node did not respond; empty if it did."""
    clock_ahead: float = 0.0
    """How many seconds the node's clock is ahead of this machine's clock."""
    remembers_since: float = 0.0
    """The Unix timestamp from which the node's event history is complete."""


@define
class IncidentReport:
    """The events between the Unix timestamps ``began`` and ``ended``, and the current problems."""

    title: str
    began: float
    ended: float
    sources: list[Source]
    events: list[Event]
    """The merged events, oldest first."""
    findings: list[Finding]
    leader: int | None = None
    """The leader's node ID at the end of the period."""

    def json(self) -> dict[str, Any]:
        return {
            "cluster": self.title,
            "from": self.began,
            "to": self.ended,
            "nodes": [
                {
                    "node": each.name,
                    "answered": not each.problem,
                    **fields(each, "problem", "clock_ahead", "remembers_since"),
                }
                for each in self.sources
            ],
            "events": [
                {**fields(each, "time", "kind", "text"), "told_by": each.reported_by}
                for each in self.events
            ],
            "findings": [each.json() for each in self.findings],
        }


def make_report(
    settings: Settings, view: ClusterView, findings: list[Finding], last: int
) -> IncidentReport:
    """Build a report of the past ``last`` seconds by querying every node in ``view``."""
    results = [each for cluster in view.named for each in cluster.results]
    answers = threaded.run(gather(*(_ask(settings, result, last) for result in results)))
    sources = [source for source, _ in answers]
    known = {source.id for source in sources}
    for member in (member for cluster in view.named for member in cluster.members.values()):
        if member.id not in known:
            detail = member.probe.detail if member.probe is not None else ""
            sources.append(Source(member.name, member.id, detail or "it did not answer"))
    names = [str(result.status.get("cluster_name") or "") for result in results]
    leaders = [cluster.leader.id for cluster in view.named if cluster.leader is not None]
    now = time.time()
    return IncidentReport(
        next(filter(None, names), ", ".join(each.name for each in view.named)),
        now - last,
        now,
        sorted(sources, key=lambda source: source.id),
        merge(event for _, events in answers for event in events),
        findings,
        leaders[0] if leaders else None,
    )


async def _ask(settings: Settings, result: ProbeResult, last: int) -> tuple[Source, list[Event]]:
    """Fetch one node's events.

    The node reports how long ago each event happened, so the times are right even if its clock is
    not.
    """
    name = f"node {result.id} ({result.advertised})"
    try:
        async with probe_client(settings, result.address, retry=True) as client:
            before = time.time()
            timeline, warnings = await gather(client.timeline(last), client.warnings(last))
            now = (before + time.time()) / 2
    except UringError as error:
        return Source(name, result.id, str(error)), []
    own = [result.id]
    events = [
        Event(now - each["ago"], each["kind"], each["text"], each.get("node"), [*own], each)
        for each in timeline["events"]
    ]
    for each in warnings["warnings"]:
        count = f" ({each['count']} times)" if each["count"] > 1 else ""
        text = f"{each['system']}: {each['text']}{count}"
        events.append(Event(now - each["ago"], each["level"], text, result.id, [*own]))
    since = now - min(timeline["since"], warnings["since"])
    ahead = round(result.clock[0], 3) if result.clock is not None else 0.0
    return Source(name, result.id, "", ahead, since), events


def merge(events: Iterable[Event]) -> list[Event]:
    """Sort events by time, and merge duplicates from different nodes into the earliest one."""
    found: list[Event] = []
    latest: dict[tuple[str, str], Event] = {}
    for event in sorted(events, key=lambda each: each.time):
        same = latest.get((event.kind, event.text))
        if (
            same is None
            or event.time - same.time > SAME_SECONDS
            or event.reported_by[0] in same.reported_by
        ):
            latest[event.kind, event.text] = event
            found.append(event)
        else:
            same.reported_by = sorted((*same.reported_by, *event.reported_by))
    return found


@frozen
class Span:
    """A period during which a node was in one state."""

    kind: str
    began: float
    ended: float


def spans(report: IncidentReport, node: int) -> Iterator[Span]:
    """Yield the periods in which a node was leader, unresponsive or faulty.

    The periods are based only on events that a majority of the other nodes confirm.
    """
    events = [each for each in report.events if _is_confirmed(report, each)]
    own = [each for each in events if each.node == node]
    elections = [each for each in events if each.kind == "leader"]
    # For each state, list (time, True) when the node entered it and (time, False) when it left.
    states = {
        "away": [(e.time, e.kind == "silent") for e in own if e.kind in ("silent", "heard")],
        "fault": [(e.time, e.kind == "fault") for e in own if e.kind in ("fault", "mended")],
        "leads": [
            (e.time, e.details["leader"] == node)
            for e in elections
            if node in (e.details["leader"], e.details["was"])
        ],
    }
    for kind, changes in states.items():
        # If the first recorded change is an exit from the state, the node must have been in that
        # state since the start of the report.
        began = report.began if changes and not changes[0][1] else None
        for time_, begins in changes:
            if begins:
                began = time_ if began is None else began
            elif began is not None:
                yield Span(kind, began, time_)
                began = None
        if began is not None:
            yield Span(kind, began, report.ended)
    if not elections and report.leader == node:
        yield Span("leads", report.began, report.ended)


def _is_confirmed(report: IncidentReport, event: Event) -> bool:
    """Return whether a majority of the nodes, excluding ``event.node``, reported ``event``.

    Only nodes whose history covers the event's time are counted.  A single report is not enough,
    because an isolated node sees all the other nodes as down.
    """
    witnesses = [
        source.id
        for source in report.sources
        if not source.problem and source.remembers_since <= event.time and source.id != event.node
    ]
    reported_by = set(event.reported_by) - {event.node}
    return not witnesses or 2 * len(reported_by) > len(witnesses)
