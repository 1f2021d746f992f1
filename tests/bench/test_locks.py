"""The comparison with the locks of Redis and PostgreSQL."""

from twisted.trial.unittest import SynchronousTestCase

from bench.clients.locks import table


class TableTests(SynchronousTestCase):
    def test_ratios(self):
        """Each ratio is computed within a round, and no system is compared with a later one."""
        rows = table([[100, 200, 1000, 4000], [200, 400, 4000, 8000]]).splitlines()[2:]
        self.assertEqual(
            rows,
            [
                "| uring, three nodes | 150 (100 to 200) |  |  |",
                "| uring, one node | 300 (200 to 400) | 2 |  |",
                "| Redis | 2,500 (1,000 to 4,000) | 15 (10 to 20) | 7.5 (5 to 10) |",
                "| PostgreSQL | 6,000 (4,000 to 8,000) | 40 | 20 |",
            ],
        )
