"""Renders an incident report as text or as a self-contained HTML file."""

import html
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from importlib.resources import files
from string import Template

from uring.cli.incident.report import LEVELS, Event, IncidentReport, Source, spans
from uring.cli.output import one_line
from uring.utils.inputs.escaping import printable

_SIGNS = {"leader": "★", "silent": "◌", "heard": "●", "fault": "▲", "mended": "●", "stalled": "▲"}
_STATES = {"leads": "leads", "away": "no response", "fault": "fault"}


def _date(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%d %H:%M:%S")


def _time(report: IncidentReport, seconds: float) -> str:
    """Format a time to tenths of a second.  Include the date if the report spans several days."""
    shown = datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%d %H:%M:%S.%f")[:-5]
    return shown if _date(report.began)[:10] != _date(report.ended)[:10] else shown[11:]


def _describe(report: IncidentReport, source: Source) -> str:
    """Describe any caveats about a node's data: no response, missing history, or clock skew."""
    if source.problem:
        return f"did not answer: {source.problem}"
    parts = []
    if source.remembers_since > report.began + 1:
        since = _time(report, source.remembers_since)
        parts.append(f"has no events from before {since}: see its log")
    if abs(source.clock_ahead) >= 0.5:
        ahead = "ahead" if source.clock_ahead > 0 else "behind"
        parts.append(f"its clock, and so its log, is {abs(source.clock_ahead):.1f} s {ahead}")
    return "; ".join(parts) or "answered"


def _reporters(report: IncidentReport, event: Event) -> str:
    """Return a label that lists the nodes that reported ``event``, such as "nodes 1, 3".

    The label is empty if every responding node reported the event.  Log messages always get a
    label.
    """
    answered = {source.id for source in report.sources if not source.problem}
    if set(event.reported_by) == answered and event.kind not in LEVELS:
        return ""
    return f"node{'s' * (len(event.reported_by) > 1)} {', '.join(map(str, event.reported_by))}"


def text(report: IncidentReport) -> str:
    """Return the report as text, with control characters escaped."""
    return "\n".join(map(one_line, _lines(report)))


def _lines(report: IncidentReport) -> Iterator[str]:
    yield f"{report.title}, from {_date(report.began)} to {_date(report.ended)} UTC"
    yield ""
    for source in report.sources:
        yield f"{source.name}: {_describe(report, source)}"
    yield ""
    for event in report.events:
        level = f"{event.kind} " if event.kind in LEVELS else ""
        nodes = f"  [{names}]" if (names := _reporters(report, event)) else ""
        yield f"{_time(report, event.time)}  {level}{event.text}{nodes}"
    if not report.events:
        yield "Nothing happened."
    if report.findings:
        yield ""
        yield "Current problems (uring doctor suggests fixes):"
        yield from (f"{each.kind}: {each.subject}: {each.text}" for each in report.findings)


def page(report: IncidentReport) -> str:
    marks = [report.began + (report.ended - report.began) * part / 4 for part in range(5)]
    findings = [
        _row([each.kind, f"{each.subject}: {each.text}", "; ".join(each.next)])
        for each in report.findings
    ]
    template = files("uring.cli.incident").joinpath("page.html").read_text("utf-8")
    return Template(template).substitute(
        title=_escape(report.title),
        day=_date(report.ended)[:10],
        period=f"From {_date(report.began)} to {_date(report.ended)}",
        lanes="\n".join(_lane(report, source.id) for source in report.sources),
        axis="".join(f"<span>{_time(report, mark)[:-2]}</span>" for mark in marks),
        legend="".join(f'<span class="key {kind}"></span>{text}' for kind, text in _STATES.items()),
        sources="\n".join(
            _row([source.name, _describe(report, source)], "problem" if source.problem else "")
            for source in report.sources
        ),
        events="\n".join(_event(report, event) for event in report.events)
        or _row(["", "Nothing happened.", ""]),
        findings="\n".join(findings),
        hidden="" if findings else "hidden",
    )


def _escape(text: str) -> str:
    return html.escape(printable(text))


def _row(cells: Iterable[str], kind: str = "") -> str:
    shown = "".join(f"<td>{_escape(cell)}</td>" for cell in cells)
    return f'<tr class="{kind}">{shown}</tr>'


def _event(report: IncidentReport, event: Event) -> str:
    kind = LEVELS.get(event.kind, "")
    sign = f"{kind}: " if kind else f"{_SIGNS.get(event.kind, '○')} "
    cells = [_time(report, event.time), sign + event.text]
    return _row([*cells, _reporters(report, event) or "all"], kind)


def _lane(report: IncidentReport, node: int) -> str:
    """Render a node's states over time as an HTML timeline bar."""
    length = report.ended - report.began
    parts = []
    for span in spans(report, node):
        began = max(span.began, report.began)
        left = 100 * (began - report.began) / length
        width = 100 * (span.ended - began) / length
        title = f"from {_date(span.began)[11:]} to {_date(span.ended)[11:]}"
        parts.append(
            f'<i class="{span.kind}" style="left:{left:.3f}%;width:{width:.3f}%" '
            f'title="{_STATES[span.kind]} {title}"></i>'
        )
    return f'<div class="lane"><span>node {node}</span><div>{"".join(parts)}</div></div>'
