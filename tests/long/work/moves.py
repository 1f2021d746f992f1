"""Measures graceful moves between two workers of one language, and lets the languages alternate.

A move lasts from the drain or SIGTERM until the other worker has read the last of the checkpoints.
"""

from collections import defaultdict
from itertools import count
from statistics import median

from tests.long.partitions.journal import now
from tests.long.partitions.worker import Options
from tests.long.work.journals import SetJournals
from tests.long.work.rest import Rest
from tests.support.waiting import until

OPTIONS = Options([], "", 64, 10.0, program=f"{__package__}.worker")
SIZES = [("partitions", 64), ("partitions", 640), ("items", 200), ("items", 2000)]
RATIO_MAX = 2


class Pair:
    """Two workers, and a set of their own."""

    def __init__(self, workers, rest, kind, unit, size):
        self._workers, self._rest, self._size = workers, rest, size
        self._name, self._has_items = f"{kind}-{size}", unit == "items"
        self._set = f"assignments:{self._name}" if self._has_items else self._name
        self._options = {"kind": kind, "argument": self._set}
        self._options["count"] = 256 if self._has_items else size
        self._names = (f"{self._name}-{number}" for number in count())
        self.journals = SetJournals(workers.directory, self._set)

    async def begin(self):
        for item in range(self._size if self._has_items else 0):
            await self._rest.ok("POST", f"/assignments/{self._name}/add", item=str(item))
        self._stayer, self._leaver = await self._start(), await self._start()

    async def end(self):
        for name in (self._leaver, self._stayer):
            await self._workers.stop(name)

    async def _start(self):
        name = next(self._names)
        await self._workers.start(name, **self._options)
        return name

    def _owned_by(self, name):
        self.journals.read()
        return self.journals.owned_by(f"{name}-0")

    async def _until_settled(self):
        async def is_settled():
            before = self._owned_by(self._leaver)
            await self._workers.sleep(0.4)
            is_shared = 0.4 < len(before) / self._size < 0.6
            is_served = len(self.journals.owners) == self._size
            return is_shared and is_served and before == self._owned_by(self._leaver)

        await until(is_settled, f"an even distribution of {self._set}")

    async def _steer(self, action):
        await self._rest.ok("POST", f"/partitions/{self._set}/{action}", worker=f"{self._leaver}-0")

    async def move(self, cause):
        """Return the seconds that the move of half of the set has taken."""
        await self._until_settled()
        began = now()
        await (self._steer("drain") if cause == "drain" else self._workers.stop(self._leaver))
        await until(lambda: len(self._owned_by(self._stayer)) == self._size, "the move")
        seconds = max(each.begin for each in self.journals.owners.values()) - began
        if cause == "drain":
            await self._steer("undrain")
        else:
            self._leaver = await self._start()
        return seconds


async def compare(workers, asked):
    await workers.begin([])
    rest, figures, wrong = Rest(workers.reactor, workers.endpoints), [], []
    for unit, size in SIZES:
        pairs = [Pair(workers, rest, kind, unit, size) for kind in ("javascript", "asyncio")]
        for pair in pairs:
            await pair.begin()
        for cause in ("drain", "SIGTERM"):
            seconds = defaultdict(list)
            for pair in pairs * asked.moves:
                seconds[pair].append(await pair.move(cause))
            javascript, python = map(median, seconds.values())
            figures.append(
                f"{cause}, half of {size} {unit}: {javascript:.3f} s in JavaScript, {python:.3f} s "
                f"in Python (medians of {asked.moves}), ratio {javascript / python:.2f}"
            )
            wrong += figures[-1:] if javascript > RATIO_MAX * python else []
        for pair in pairs:
            await pair.end()
            wrong += [*pair.journals.violations(), *pair.journals.lost_checkpoints()]
    return figures, wrong
