"""Items that come, change and go, and the workers that serve them."""

import json
from contextlib import suppress
from itertools import count

from twisted.internet.defer import CancelledError

from tests.long.sim.jobs.attempts import JobFailed
from tests.long.sim.jobs.workload import TTL, Workload
from uring.errors import DiskFull, OutcomeUnknown, Unavailable

NAMES = ("a", "b", "c", "d", "e")


class AssignmentWorkload(Workload):
    needs_keepers = True
    calls_a_second = 0.8

    def __init__(self, world):
        super().__init__(world)
        self.grace = self.random.choice((0.0, 1.0))
        self._sets = {}
        self._serving = {}
        self._leases = {}
        self._versions = count(1)
        self._stored = {}
        """The data of each item."""
        self._written = {}
        """The last token that has written for each item."""

    def items(self, process):
        if process not in self._sets:
            self._sets[process] = process.client.assignments("set", 2, ttl=TTL, grace=self.grace)
        return self._sets[process]

    def leases(self, process):
        membership = self.items(process).partitions._membership
        return [] if membership is None else [membership._lease.id]

    async def serve(self, process):
        async def work(item):
            self._serving[item] = process
            self._leases[item] = self.leases(process)[0]
            try:
                await self._work(process, item)
            finally:
                del self._serving[item]

        await self.items(process).run(work)

    def stop(self, process):
        self.items(process).stop()

    async def _work(self, process, item):
        process.note(f"serves {item.name} with token {item.token}")
        self.count("items served")
        random = process.random
        try:
            while True:
                self._check_owner(process, item)
                await process.sleep(random.uniform(0.1, 2.0))
                if self.world.faults.active and random.random() < 0.1:
                    raise JobFailed
                with suppress(Unavailable, OutcomeUnknown, DiskFull):
                    await item.put(f"work/{item.name}", json.dumps([item.token, item.data]))
        except CancelledError:
            if random.random() < 0.3:
                await process.sleep(random.uniform(0.0, 1.0))
            raise

    def _owners(self, name):
        return [
            item
            for item, process in self._serving.items()
            if item.name == name and item.is_held and not process.has_ended
        ]

    def _check_owner(self, process, item):
        owners = self._owners(item.name)
        unaware = any(self._leases[each] in self.world.revoked for each in owners)
        self.require(len(owners) <= 1 or unaware, f"{item.name} has {len(owners)} owners")

    def changed(self, revision, values):
        for key, value in values.items():
            name = key.rpartition("/")[2]
            if key.startswith("assignments/set/item"):
                self._stored[name] = value and json.loads(value)["data"]
            elif key.startswith("work/"):
                token, data = json.loads(value)
                self.require(token >= self._written.get(name, 0), f"{name}: token {token} is old")
                self.require(data == self._stored.get(name), f"{name}: stale work has written")
                self._written[name] = token

    async def act(self, process):
        name = process.random.choice(NAMES)
        items = self.items(process)
        action = process.random.choice(("add", "add", "add", "remove", "get", "list", "owner"))
        self.count(action)
        process.note(f"{action} {name}")
        if action == "add":
            await items.add(name, next(self._versions))
        elif action == "list":
            await items.list()
        else:
            await getattr(items, action)(name)

    async def settle(self, process):
        def wrong():
            return [
                name
                for name in NAMES
                if [each.data for each in self._owners(name)]
                != [each for each in [self._stored.get(name)] if each]
            ]

        await self.until(process, "items do not have one owner", wrong)
        for name in NAMES:
            await self.items(process).remove(name)
        await self.until(process, "removed items are served", wrong)

    def is_permanent(self, key):
        return key.startswith(("work/", "partitions/")) and "/worker/" not in key
