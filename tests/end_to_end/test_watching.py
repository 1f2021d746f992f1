"""Watches over real processes: nothing is missed, and nothing told twice."""

import random

from tests.end_to_end.base import ProcessTestCase
from tests.selection import slow
from tests.support.disturbed_watch import Trial
from tests.support.nodes import FROM_REVISION_1


@slow
class WatchingTests(ProcessTestCase):
    async def test_lost_connections_and_killed_nodes(self) -> None:
        """A subscriber that is thrown out again and again sees each change exactly once."""
        cluster = await self.formed(3, FROM_REVISION_1)
        trial = Trial(cluster, self.reactor, 2000, 15, 2, random.Random(7))
        await trial.run()
        self.assertEqual(trial.mistakes(), [])
        self.assertEqual((trial.killed, len(trial.seen)), (2, 2000))
        self.assertGreaterEqual(trial.dropped, 10)
