"""Workers that share partitions, by the real client and the real keepers of the nodes.

No partition has two workers at once, whatever happens to processes, nodes and connections.  What is
written under the fence of a partition is in the order of the tokens.  In the end, one worker gets
everything.
"""

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from attrs import define, field
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import deferLater

from tests.long.sim.actors import Actor, violated
from tests.long.sim.remote import Remote
from uring.client import LockLost, Partition, Partitions
from uring.errors import UringError

if TYPE_CHECKING:
    from tests.long.sim.world import World

NAME, COUNT, COUNT_MAX = "jobs", 4, 16


def overlap(one: Partition, other: Partition) -> bool:
    """Return whether some keys belong to both partitions, whose sets may differ in size."""
    count = min(one.count, other.count)
    return one.number % count == other.number % count


@define(eq=False)
class PartitionWork:
    """All work on the partitions of a world."""

    world: World
    running: dict[Partition, Remote] = field(factory=dict, init=False)
    writes: list[tuple[int, Partition]] = field(factory=list, init=False)
    """The revisions of what was written, and by which owner."""

    def check(self, part: Partition) -> None:
        """Check that an owner that works now is the only one."""
        if self.running[part].has_ended or not part.is_held:
            return
        for other, process in self.running.items():
            if other is part or process.has_ended or not overlap(part, other):
                continue
            # When its lease has ended, work that takes long to stop can only be fenced.
            if other._is_valid():
                violated(self.world, f"{part.key} and {other.key} are owned at once")

    def wrote(self, revision: int, part: Partition) -> None:
        for other, by in self.writes:
            is_late = (other < revision) != (by.token < part.token) and by.token != part.token
            if is_late and overlap(part, by):
                violated(
                    self.world,
                    f"{part.key} wrote with token {part.token} at {revision}, and {by.key} with"
                    f" {by.token} at {other}",
                )
        self.writes.append((revision, part))
        self.world.faults.counts["partitions: writes"] += 1


@define(eq=False)
class PartitionWorker(Actor):
    """A machine that runs one worker after the other."""

    world: World
    id: int
    random: Any = field(init=False)
    process: Remote = field(init=False)
    _killed: list[Deferred[Any]] = field(factory=list, init=False)

    def __attrs_post_init__(self) -> None:
        self.random = self.world.random(f"partition worker {self.id}")
        self.process = Remote(self.world, self.random)

    async def _work(self) -> None:
        while not self._over:
            await self._wait(self.random.uniform(0.0, 0.5))
            await self._run_process()
        for running in self._killed:
            await running
        if self.id == 0:
            jobs, running = self._start()
            while len(jobs.now) < (jobs._count or COUNT):
                await self._wait(0.1)
                if running.called:  # no node could be reached
                    jobs, running = self._start()
            jobs.stop()
            await running

    async def _wait(self, seconds: float) -> None:
        """Wait as the machine does, whatever happens to its processes."""
        waiting: Deferred[None] = Deferred()
        self.world.schedule(seconds, "", lambda: waiting.callback(None))
        await waiting

    def _start(self) -> tuple[Partitions, Deferred[Any]]:
        """Start a process; the Deferred fires when its worker has ended."""
        chance, self.process = self.random, Remote(self.world, self.random)
        jobs = self.process.client.partitions(
            NAME,
            COUNT,
            worker=chance.choice((None, "one", f"worker {self.id}")),
            grace=chance.choice((0.0, 1.0, 3.0)),
            ttl=chance.uniform(1.2, 3.0),
            weight=chance.choice((1, 1, 3)),
        )
        running = Deferred.fromCoroutine(jobs.run(partial(self._serve, self.process)))
        running.addErrback(lambda failure: failure.trap(UringError))
        return jobs, running

    async def _run_process(self) -> None:
        process_counts, chance = self.world.faults.counts, self.random
        jobs, running = self._start()
        process = self.process
        for _ in range(chance.randrange(1, 5)):
            await self._wait(chance.uniform(0.3, 2.0))
            fault = chance.choice(("pause", "cut off", "resize", "none", "none"))
            process_counts[f"partitions: {fault}"] += 1
            if fault == "pause":
                process.paused_until = self.world.now + chance.uniform(0.2, 5.0)
            elif fault == "cut off":
                process.cut_off(chance.uniform(0.2, 5.0))
            elif fault == "resize" and chance.random() < 0.3 and jobs._count:
                resizing = Deferred.fromCoroutine(jobs.resize(min(COUNT_MAX, 2 * jobs.count)))
                resizing.addErrback(lambda failure: failure.trap(UringError))
        if chance.random() < 0.5:
            jobs.stop()
            await running
            return
        process.kill()
        jobs.stop()
        self._killed.append(running)
        membership = jobs._membership
        if membership is not None and chance.random() < 0.5:  # as a witness would
            with suppress(UringError):
                await Remote(self.world, chance).client.revoke(membership._lease.id)

    async def _serve(self, process: Remote, part: Partition) -> None:
        """Work on a partition, and take some time to stop."""
        work = self.world.partition_work
        work.running[part] = process
        try:
            while True:
                work.check(part)
                await deferLater(process.clock, self.random.uniform(0.02, 0.5))
                try:
                    work.wrote(await part.put(f"work/{part.number}", str(part.token)), part)
                except LockLost:
                    self.world.faults.counts["partitions: refused writes"] += 1
                except UringError:
                    pass
        except CancelledError:
            if self.random.random() < 0.3:
                await deferLater(process.clock, self.random.uniform(0.0, 1.0))
            raise
        finally:
            del work.running[part]
