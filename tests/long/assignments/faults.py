"""Items are added, changed and removed, while workers and the leader are killed and paused."""

from collections import Counter
from itertools import count, cycle
from random import Random

from twisted.internet.defer import Deferred, gatherResults

from tests.long.assignments.items import Items
from tests.long.partitions.journal import now
from tests.support.programs import paused
from tests.support.waiting import TimedOut

TTL = 3.0
WRITERS, CHANGE_SECONDS = 4, 0.04
HOT_ITEMS = 40
"""Half of all changes go to so few items that they often meet work that is still stopping."""


class Run:
    def __init__(self, workers, asked):
        self.workers, self.items, self._asked = workers, Items(workers), asked
        self.changes, self.faults = Counter(), Counter()
        self._random, self._versions, self._end = Random(asked.seed), count(1), 0.0

    async def disturb(self):
        self._end = now() + self._asked.seconds
        works = [self._change_items(writer) for writer in range(WRITERS)]
        works.append(self._inject(1.0, self.kill_worker, self.pause_worker, self.pause_worker))
        works.append(self._inject(8.0, self.kill_leader, self.pause_leader))
        await gatherResults(map(Deferred.fromCoroutine, works))

    async def _change_items(self, writer):
        """Each writer has its own items, so that their latest data is known."""
        random = self._random
        while now() < self._end:
            limit = random.choice([HOT_ITEMS, int(self._asked.items * 1.1)])
            name = str(random.randrange(writer, limit, WRITERS))
            kind = "added"
            if self.items.expected.get(name) is not None:
                kind = random.choice(["changed", "removed"])
            await self.items.change(name, None if kind == "removed" else next(self._versions))
            self.changes[kind] += 1
            await self.workers.sleep(random.uniform(0, 2 * CHANGE_SECONDS))

    async def _inject(self, interval, *faults):
        for fault in cycle(faults):
            await self.workers.sleep(self._random.uniform(0, 2 * interval))
            if now() > self._end:
                return
            self.faults[fault.__name__] += 1
            await fault()

    async def kill_worker(self):
        self.workers.kill(self._random.choice([*self.workers.pids]))
        await self.items.start_worker()

    async def pause_worker(self):
        await self._pause(self._random.choice([*self.workers.pids.values()]))

    async def kill_leader(self):
        await self.workers.kill_leader(self._random.uniform(0, 1))

    async def pause_leader(self):
        if leader := await self.workers.leader():
            await self._pause(leader.pid())

    async def _pause(self, pid):
        with paused(pid):
            await self.workers.sleep(self._random.uniform(0.5, 2 * TTL))


async def run(workers, asked):
    scenario, wrong = Run(workers, asked), []
    items = scenario.items
    async with items.client:
        await items.begin(asked.items)
        await scenario.disturb()
        ended = now()
        try:
            await items.until_served()
        except TimedOut as error:
            wrong.append(str(error))
    late = Counter((workers.directory / "late-writes").read_text().split())
    wrong += [f"{late['accepted']} late writes were accepted"] if late["accepted"] else []
    wrong += [] if late["refused"] else ["no write was late, so the fence was not tested"]
    wrong += items.journals.violations()
    holders = sum(map(len, items.journals.tenures.values()))
    figures = [
        f"{asked.seconds:g} s (seed {asked.seed}): {dict(scenario.changes)}",
        f"faults: {dict(scenario.faults)}; all items were served {now() - ended:.1f} s later",
        f"{holders} holders, {len(wrong)} violations; late writes: {dict(late)}",
    ]
    return figures, wrong
