"""Workers that run a schedule, on a simulated clock."""

from tests.client.base import TTL, MemoryClusterTestCase
from uring.client import put_op


class SchedulesTestCase(MemoryClusterTestCase):
    def setUp(self):
        super().setUp()
        self.clock.advance(0.5)
        self.runs = []
        """(name, due, attempt, process, time of the start) for each call of a job."""

    def process(self, process, names=("job",), seconds=0, **options):
        """Return a client that runs a job of some ``seconds`` for each of the ``names``."""
        client = self.cluster.client()

        async def job(run):
            now = round(self.clock.seconds(), 1)
            self.runs.append((run.name, run.due.timestamp(), run.attempt, process, now))
            await run.wait_lost(seconds)

        for name in names:
            client.schedule(name, ttl=TTL, **options).start(job)
        self.clock.advance(0)  # its watch begins
        self.addCleanup(lambda: (self.start(client.close()), self.pass_time(2 * TTL)))
        return client

    def put(self, key, value):
        self.done(self.client.txn(then=[put_op(key, value)]))

    def dues(self):
        return [each[1] for each in self.runs]
