"""The items that should exist, and checks of what the workers do with them."""

import json
import signal
from itertools import count

from twisted.internet.defer import Deferred, gatherResults

from tests.long.partitions.journal import Journals
from tests.long.partitions.workers import PATIENCE_SECONDS
from tests.support.waiting import until
from uring.client import Client

WORKERS, WRITERS = 8, 32


class ItemJournals(Journals):
    """Also finds holders that share a token, which would otherwise count as one."""

    def __init__(self, directory):
        super().__init__(directory)
        self.shared_tokens = set()

    def add(self, item, found):
        known = self.tenures[item].get(found.token, found)
        if (known.worker, known.begin) != (found.worker, found.begin):
            self.shared_tokens.add(f"item {item} had two holders with the token {found.token}")
        super().add(item, found)

    def violations(self):
        self.read()
        return [*self.shared_tokens, *self.overlaps()]


class Items:
    def __init__(self, workers):
        self.workers, self.expected = workers, {}
        self.journals = workers.journals = ItemJournals(workers.directory)
        self.client = Client(*workers.endpoints)
        self._bots = self.client.assignments("bots")
        self._names = (f"w{number}" for number in count())

    async def begin(self, number):
        await self.workers.begin([])
        names = map(str, range(number))

        async def add():
            for name in names:
                await self.change(name, 0)

        await gatherResults(Deferred.fromCoroutine(add()) for _ in range(WRITERS))
        for _ in range(WORKERS):
            await self.start_worker()
        await self.until_served(is_balanced=True)

    async def start_worker(self):
        """Each worker has its own command line, so that the keeper puts none on probation."""
        name = next(self._names)
        await self.workers.start(name, argument=name)
        return name

    async def change(self, name, data):
        """Add or change an item; remove it if ``data`` is None."""

        async def is_changed():
            await (self._bots.remove(name) if data is None else self._bots.add(name, data))
            return True

        await until(is_changed, f"a change of the item {name}", interval=0.1)
        self.expected[name] = data

    async def states(self):
        """Ask each worker for the items that it holds, and for the number of its requests."""
        paths = {name: self.workers.directory / f"{name}.state" for name in self.workers.pids}
        for path in paths.values():
            path.unlink(missing_ok=True)

        def have_answered():
            missing = [name for name, path in paths.items() if not path.exists()]
            for name in missing:
                self.workers.signal(name, signal.SIGUSR1)
            return not missing

        await until(have_answered, "the workers' answers", PATIENCE_SECONDS, interval=0.2)
        return [json.loads(path.read_text()) for path in paths.values()]

    async def until_served(self, is_balanced=False):
        """Wait until exactly the expected items are held, once each, and with their latest data."""
        expected = sorted([name, data] for name, data in self.expected.items() if data is not None)

        async def is_served():
            if is_balanced:
                found = next(
                    iter(await self.client.all_partitions()), {"workers": [], "stopping": []}
                )
                loads = [each["load"] for each in found["workers"]]
                is_even = len(loads) == len(self.workers.pids) and max(loads) <= min(loads) + 1
                if found["stopping"] or not is_even:
                    return False
            return sorted(it for each in await self.states() for it in each["items"]) == expected

        await self.workers.sleep(1)
        await until(is_served, "one holder for each item", 2 * PATIENCE_SECONDS, interval=0.5)
        self.journals.read()
