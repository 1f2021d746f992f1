"""The report of an incident, from what several nodes remember."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from uring.cli.incident.formats import page, text
from uring.cli.incident.report import Event, IncidentReport, Source, Span, merge, spans
from uring.core.diagnosis.findings import Finding, Kind

EVIL = "<script>alert(1)</script>\x1b[2J"


def told(by: int, time: float, kind: str, node: int | None = None, **about: Any) -> Event:
    """Return an event as one node reports it."""
    text = about.pop("text", f"{kind} {node or about}")
    return Event(time, kind, text, node, [by], about)


class ReportTests(SynchronousTestCase):
    def report(self, *events: Event, sources: list[Source] | None = None) -> IncidentReport:
        asked = [Source(f"node {each}", each, remembers_since=0.0) for each in (1, 2, 3)]
        return IncidentReport("shop", 100.0, 200.0, sources or asked, merge(events), [], leader=2)

    def test_merge(self) -> None:
        """Events that several nodes report are merged, and sorted by time."""
        found = merge(
            [
                told(1, 120.2, "silent", 3),
                told(1, 110.0, "heard", 3),
                told(2, 120.0, "silent", 3),
                told(2, 140.0, "silent", 3),
                told(2, 141.0, "silent", 3),
            ]
        )
        self.assertEqual(
            [(each.time, each.kind, each.reported_by) for each in found],
            [
                (110.0, "heard", [1]),
                (120.0, "silent", [1, 2]),
                (140.0, "silent", [2]),
                (141.0, "silent", [2]),
            ],
        )

    def test_spans(self) -> None:
        """A member leads, is away or has a fault from one event to the next."""
        events = [
            told(by, time, *rest, **about)
            for by in (1, 2, 3)
            for time, rest, about in (
                (110.0, ("leader",), {"leader": None, "was": 1}),
                (111.0, ("leader",), {"leader": 2, "was": None}),
                (120.0, ("heard", 1), {}),
                (130.0, ("silent", 1), {}),
                (150.0, ("fault", 3), {"fault": "slow"}),
                (160.0, ("mended", 3), {"fault": "slow"}),
            )
        ]
        report = self.report(*events)
        self.assertEqual(
            [list(spans(report, node)) for node in (1, 2, 3)],
            [
                [Span("away", 100, 120), Span("away", 130, 200), Span("leads", 100, 110)],
                [Span("leads", 111, 200)],
                [Span("fault", 150, 160)],
            ],
        )

    def test_nothing_changed(self) -> None:
        """A leader without any event led all the time."""
        report = self.report()
        self.assertEqual(list(spans(report, 2)), [Span("leads", 100, 200)])
        self.assertEqual(list(spans(report, 1)), [])

    def test_cut_off(self) -> None:
        """An isolated node reports that all others are down, which does not count."""
        cut = [told(3, 120.0, "silent", each) for each in (1, 2)]
        report = self.report(*cut, *(told(each, 120.0, "silent", 3) for each in (1, 2)))
        self.assertEqual([len(list(spans(report, each))) for each in (1, 3)], [0, 1])

    def test_short_memory(self) -> None:
        """Nodes that were restarted since do not contradict the one that remembers."""
        sources = [Source(f"node {each}", each, remembers_since=150.0) for each in (1, 2)]
        report = self.report(told(3, 120.0, "silent", 1), sources=[*sources, Source("node 3", 3)])
        self.assertEqual(list(spans(report, 1)), [Span("away", 120, 200)])

    def test_text(self) -> None:
        """Members that did not answer are named, and clocks that are off."""
        sources = [
            Source("node 1", 1, problem="connection refused"),
            Source("node 2", 2, clock_ahead=-3.0),
            Source("node 3", 3, remembers_since=150.0),
        ]
        report = self.report(told(2, 120.0, "warn", 2, text=EVIL), sources=sources)
        shown = text(report)
        self.assertIn("shop, from 1970-01-01 00:01:40 to 1970-01-01 00:03:20 UTC", shown)
        self.assertIn("node 1: did not answer: connection refused", shown)
        self.assertIn("node 2: its clock, and so its log, is 3.0 s behind", shown)
        self.assertIn("node 3: has no events from before 00:02:30.0", shown)
        self.assertIn("00:02:00.0  warn <script>", shown)
        self.assertIn("[node 2]", shown)
        self.assertNotIn("\x1b", shown)
        self.assertIn("Nothing happened.", text(self.report()))

    def test_page(self) -> None:
        """The page holds everything that it needs, and markup of others stays a text."""
        report = self.report(told(2, 120.0, "warn", 2, text=EVIL))
        report.findings.append(
            Finding(Kind.MEMBER_DOWN, "node 1", "it does not run", next=("start it",))
        )
        shown = page(report)
        self.assertNotIn("<script", shown)
        self.assertIn("&lt;script&gt;", shown)
        self.assertNotIn("\x1b", shown)
        self.assertIn("start it", shown)
        for needed in ("src=", "href=", "url(", "@import"):
            self.assertNotIn(needed, shown)

    def test_json(self) -> None:
        """The report is available as JSON."""
        shown = self.report(told(2, 120.0, "silent", 3)).json()
        self.assertEqual([each["time"] for each in shown["events"]], [120.0])
        self.assertEqual([each["answered"] for each in shown["nodes"]], [True] * 3)
