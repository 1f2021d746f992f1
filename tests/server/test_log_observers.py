"""The warnings that a node keeps in memory."""

from typing import Any

from twisted.internet.task import Clock
from twisted.logger import Logger
from twisted.trial.unittest import SynchronousTestCase

from uring.server.log_observers import TEXT_MAX, WARNINGS_MAX, RecentWarnings


class RecentWarningsTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.warnings = RecentWarnings(self.clock.seconds)
        self.log = Logger(namespace="uring.test", observer=self.warnings)

    def shown(self, last: float = 3600) -> list[dict[str, Any]]:
        return list(self.warnings.shown(last)["warnings"])

    def test_levels(self) -> None:
        """Warnings and errors are kept, and what is less than that is not."""
        self.log.info("nothing")
        self.log.warn("node {node} is away", node=3)
        self.clock.advance(5)
        self.log.error("worse")
        self.assertEqual(
            [(each["ago"], each["level"], each["system"], each["text"]) for each in self.shown()],
            [(5.0, "warn", "uring.test", "node 3 is away"), (0.0, "error", "uring.test", "worse")],
        )

    def test_failure(self) -> None:
        """An error is shown with its type and its message, without a traceback."""
        try:
            raise ValueError("no such thing")
        except ValueError:
            self.log.failure("it failed")
        self.assertEqual(self.shown()[0]["text"], "it failed: ValueError: no such thing")

    def test_repeated(self) -> None:
        """A warning that is logged again and again takes one place, with its last time."""
        for _ in range(3):
            self.clock.advance(1)
            self.log.warn("again")
        self.clock.advance(1)
        (found,) = self.shown()
        self.assertEqual((found["count"], found["ago"]), (3, 1.0))

    def test_last(self) -> None:
        """Only the last seconds are shown if no more is wanted."""
        self.log.warn("old")
        self.clock.advance(10)
        self.log.warn("new")
        self.assertEqual([each["text"] for each in self.shown(5)], ["new"])
        self.assertEqual(self.warnings.shown(5)["since"], 5)
        self.assertEqual(self.warnings.shown(60)["since"], 10)

    def test_bounds(self) -> None:
        """So many are kept, of a bounded length, and it is told since when."""
        for number in range(WARNINGS_MAX + 5):
            self.clock.advance(1)
            self.log.warn(f"{number} " + "x" * 2 * TEXT_MAX)
        found = self.warnings.shown(10_000)
        self.assertEqual(len(found["warnings"]), WARNINGS_MAX)
        self.assertEqual(found["since"], WARNINGS_MAX)
        self.assertEqual(len(found["warnings"][0]["text"]), TEXT_MAX)
