"""The tables of results."""

from twisted.trial.unittest import SynchronousTestCase

from bench.report import report, spread


class ReportTests(SynchronousTestCase):
    def test_spread(self) -> None:
        """The median is followed by the range, if there is one."""
        self.assertEqual(spread([3.0, 1.0, 1234.4]), "3 (1 to 1,234)")
        self.assertEqual(spread([0.123456]), "0.123")

    def test_ratios(self) -> None:
        """Ratios compare the systems within a round, also if the last round is incomplete."""
        results = {
            "uring": {"put": [{"rate": 200.0}, {"rate": 900.0}, {"rate": 5.0}]},
            "etcd": {"put": [{"rate": 100.0}, {"rate": 300.0}]},
        }
        row = "| put | 200 (5 to 900) | 200 (100 to 300) | 2.5 (2 to 3) |"
        self.assertIn(row, report(results).splitlines())

    def test_better_peer(self) -> None:
        """The better peer has the higher rate, or the lower cost, in each round."""
        rounds = {"ours": (8.0, 8.0), "a": (2.0, 1.0), "b": (1.0, 4.0)}
        results = {
            name: {"put": [{"rate": each, "client_mb": each} for each in values]}
            for name, values in rounds.items()
        }
        rows = [line for line in report(results, ("a", "b")).splitlines() if "put" in line]
        self.assertEqual([row.split(" | ")[-1] for row in rows], ["3 (2 to 4) |", "8 |"])

    def test_nothing(self) -> None:
        """There are no tables of metrics that were not measured or are always 0."""
        self.assertEqual(report({"uring": {"put": [{"elections": 0.0}]}, "etcd": {}}), "")
