"""Workers that serve items, on a simulated clock."""

from collections import defaultdict
from functools import partial

from twisted.internet.defer import Deferred
from twisted.logger import formatEvent, globalLogPublisher

from tests.client.base import MemoryClusterTestCase
from uring.core.partitions.keeper import SETTLE_SECONDS, Keeper

TTL = 3.0
SETTLED = SETTLE_SECONDS + 0.3


class AssignmentsTestCase(MemoryClusterTestCase):
    """Fails if an item has two holders, or if a new holder's token is not greater."""

    def setUp(self):
        super().setUp()
        keeper = Keeper(self.cluster.engine, self.clock, lambda: True, self.clock.seconds)
        keeper.start()
        self.addCleanup(keeper.stop)
        self.logged = []
        observer = lambda event: self.logged.append(formatEvent(event))  # noqa: E731
        globalLogPublisher.addObserver(observer)
        self.addCleanup(globalLogPublisher.removeObserver, observer)
        self.bots = self.client.assignments("bots")
        self.holders, self.owners, self.starts = {}, {}, defaultdict(list)
        self.behaviours, self.workers, self.violations = {}, {}, []

    def tearDown(self):
        super().tearDown()
        self.assertEqual(self.violations, [])

    def begin(self, worker, client=None, count=4, settle=SETTLED, named=False, **options):
        bots = (client or self.cluster.client()).assignments(
            "bots", count, ttl=TTL, value=worker, worker=worker if named else None
        )
        self.workers[worker] = bots, self.start(bots.run(partial(self.serve, worker), **options))
        self.pass_time(settle)
        return bots

    def stop(self, worker):
        bots, running = self.workers.pop(worker)
        bots.stop()
        self.pass_time(0.3)
        self.successResultOf(running)

    def add(self, *names, data=None):
        for name in names:
            self.done(self.bots.add(name, data))
        self.pass_time(0.1)

    def error_of(self, name):
        return self.done(self.bots.get(name)).error

    async def serve(self, worker, item):
        self.check_start(item)
        self.starts[item.name].append(item)
        self.holders[item.name], self.owners[item.name] = item, worker
        try:
            await self.behaviours.get(item.name, lambda item: Deferred())(item)
        finally:
            if self.holders.get(item.name) is item:
                del self.holders[item.name], self.owners[item.name]

    def check_start(self, item):
        if item.name in self.holders and not self.may_overlap(self.holders[item.name]):
            self.violations.append(f"{item.name} has two holders")
        previous = self.starts[item.name][-1:]
        if previous and previous[0] is not item and previous[0].token >= item.token:
            self.violations.append(f"{item.name} has {item.token} after {previous[0].token}")

    def may_overlap(self, previous):
        return False

    def ignore_loss(self, name):
        """Let the next work on an item finish only when the returned Deferred fires."""
        finished = Deferred()

        async def linger(item):
            del self.behaviours[name]
            try:
                await Deferred()
            finally:
                await finished

        self.behaviours[name] = linger
        return finished


def raising(error):
    async def work(item):
        raise error

    return work
