"""Builds the cluster, cuts its power at the right moments, and checks what is left."""

from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random

from attrs import define, field
from twisted.internet.defer import Deferred

from tests.long.faults.digests import compare_digests
from tests.long.faults.nodes import Cluster, Slot
from tests.long.power_cuts import activity, backups
from tests.long.power_cuts.ledger import PREFIX, Ledger
from tests.long.power_cuts.writers import Writers
from tests.support.waiting import TimedOut, until

ROUND = 10
"""The cuts of a round's snapshots share one follower, because letting it fall behind is slow."""
MISSES_MAX = 30
PAUSING_SECONDS = 0.02
"""The time that SIGSTOP gets to reach all threads of a node."""
LOOK_SECONDS = 0.005


@define(eq=False)
class Campaign:
    cluster: Cluster
    _random: Random
    _store_bytes: int
    _backup: Path | None
    cuts: Counter[str] = field(factory=Counter, init=False)
    _misses: int = field(default=0, init=False)
    _ledger: Ledger = field(init=False)
    _writers: Writers = field(init=False)
    _restored: tuple[int, str] | None = field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        self._ledger = Ledger(self._random)
        self._writers = Writers(self.cluster, self._ledger)

    @property
    def _patience(self) -> float:
        """Seconds for a step that copies the whole store."""
        return 120 + self._store_bytes / 2e6

    async def run(self, cuts: int) -> None:
        try:
            await self._build()
            self._writers.changes_older = True
            for done in range(0, cuts, ROUND):
                count = min(ROUND, cuts - done)
                await self._cut_compactions(count // 2)
                await self._cut_snapshots(count - count // 2)
            await self._writers.stop()
            await self._check()
        except TimedOut as problem:
            self.cluster.history.violated(str(problem))
        finally:
            await self.cluster.end()
            await self._writers.stop()

    async def _build(self) -> None:
        cluster = self.cluster
        first, *others = slots = [cluster.add_slot() for _ in range(3)]
        for slot in slots:
            slot.node_id = cluster.new_id()
        if self._backup:
            backups.restore(self._backup, first, self._patience)
            self._restored = backups.other_keys(first)
        Deferred.fromCoroutine(cluster.watch())
        cluster.start(first, bootstrap=not self._backup)
        cluster.members.add(first.node_id)
        await cluster.settle()
        self._writers.start()
        if not self._backup:
            with self._writers.heavy():
                await self._until(
                    "filling the store", lambda: self._ledger.acknowledged_bytes > self._store_bytes
                )
        cluster.history.note(f"the first node has {self._store_bytes / 1e6:.0f} MB")
        for slot in others:
            cluster.start(slot)
            await cluster.add(slot)
            await self._catch_up()
            cluster.history.note(f"node {slot.node_id} has joined")

    # -- choosing the moment ---------------------------------------------------------------------

    async def _cut_compactions(self, count: int) -> None:
        goal = self.cuts.total() + count
        while self.cuts.total() < goal:
            slot = self._random.choice(self.cluster.inhabited())
            is_compacting = partial(activity.compaction, slot.data)
            with self._writers.heavy():
                await self._until("a compaction", is_compacting, LOOK_SECONDS)
                # Most compactions of a small store take only a few hundredths of a second.
                longest = min(1.0, self._store_bytes / 4e9)
                await self.cluster.sleep(self._random.uniform(0, longest))
                await self._cut("compactions", slot, is_compacting)
            await self._catch_up()

    async def _cut_snapshots(self, count: int) -> None:
        """Interrupt a follower's snapshot ``count`` times, the last time at its installation."""
        goal = self.cuts.total() + count
        tries_installation = count > 1
        while self.cuts.total() < goal:
            slot, needed = await self._leave_behind()

            def has_caught_up(slot: Slot = slot, needed: int = needed) -> bool:
                return slot.status.get("applied_index", 0) >= needed

            while self.cuts.total() < goal and not has_caught_up():
                interval = LOOK_SECONDS
                if tries_installation and self.cuts.total() == goal - 1:
                    tries_installation = False  # it is so brief that it can be missed
                    is_due = partial(activity.installation, slot.data)
                else:
                    least = self._random.uniform(0.02, 0.7) * self._store_bytes
                    is_due = partial(activity.reception, slot.data, least)
                    interval *= max(1, self._store_bytes / 1e8)  # each look lists many files
                await self._until(
                    "a snapshot", lambda is_due=is_due: is_due() or has_caught_up(), interval
                )
                await self._cut("snapshots", slot, is_due)
            await self._catch_up()

    async def _leave_behind(self) -> tuple[Slot, int]:
        """Return a follower that needs a snapshot, and an index that it cannot reach without."""
        cluster = self.cluster
        leader = await self._until("a leader", cluster.leader)
        slot = self._random.choice([each for each in cluster.inhabited() if each is not leader])
        await cluster.kill(slot)
        needed = (await cluster.answer("the status", leader.admin.status))["last_index"] + 1
        others = [each for each in cluster.inhabited() if each is not slot]
        with self._writers.heavy():
            await self._until(
                "the compaction of the logs",
                lambda: all(each.status.get("first_index", 0) > needed for each in others),
            )
        cluster.start(slot)
        return slot, needed

    # -- cutting ---------------------------------------------------------------------------------

    async def _cut(self, kind: str, busy: Slot, evidence: Callable[[], str]) -> None:
        """Cut the power of ``busy`` and others, if there still is ``evidence`` once they pause."""
        cluster = self.cluster
        slots = cluster.inhabited()
        if self.cuts.total() % 2:
            companion = self._random.choice([busy, cluster.leader()])
            slots = [each for each in slots if each in (busy, companion)]
        for slot in slots:
            cluster.freeze(slot)
        await cluster.sleep(PAUSING_SECONDS)
        if not (seen := evidence()):
            for slot in slots:
                cluster.thaw(slot)
            self._misses += 1
            if self._misses > MISSES_MAX:
                raise TimedOut(f"{self._misses} cuts in a row came too late for {kind}")
            return
        self._misses = 0
        if self._random.random() < 0.5:
            for slot in slots:
                slot.disk.write_back()
        for slot in slots:
            slot.disk.shut_down()
        self.cuts[kind] += 1
        nodes = ", ".join(str(slot.node_id) for slot in slots)
        cluster.history.note(f"cut {self.cuts.total()} of {nodes}; node {busy.node_id}: {seen}")
        for slot in slots:
            await cluster.kill(slot)
            slot.disk.cut()
        for slot in slots:
            slot.status = {}
            cluster.start(slot)
        # A node that serves has removed the files by which the next moment is recognized.
        await self._until("the restart", lambda: all(slot.status for slot in slots))

    # -- waiting and checking --------------------------------------------------------------------

    async def _until[T](self, what: str, condition: Callable[[], T], interval: float = 0.1) -> T:
        def look() -> T:
            if self.cluster.history.violations:
                raise TimedOut(f"the run ends before {what}")
            return condition()

        return await until(look, what, self._patience, interval=interval)

    async def _catch_up(self) -> None:
        def committed() -> int:
            leader = self.cluster.leader()
            return leader.status["last_index"] if leader else 0

        index = await self._until("a leader", committed)
        slots = self.cluster.inhabited()
        await self._until(
            "catching up",
            lambda: all(slot.status.get("applied_index", 0) >= index for slot in slots),
        )
        await self.cluster.settle()

    async def _check(self) -> None:
        cluster, history = self.cluster, self.cluster.history
        await self._catch_up()
        client = (await self._until("a leader", cluster.leader)).admin
        count, cursor = 0, None
        while cursor != "":
            page = await cluster.answer("a page", partial(client.page, PREFIX, cursor, 1000))
            for item in page.items:
                self._ledger.read_back(item.key, item.value)
            count += len(page.items)
            cursor = page.cursor or ""
        for violation in self._ledger.violations():
            history.violated(violation)
        transactions = self._ledger.transactions
        acknowledged = sum(each.is_acknowledged for each in transactions)
        history.note(
            f"read back {count} keys of {acknowledged} acknowledged transactions, "
            f"and of {len(transactions) - acknowledged} others"
        )
        await compare_digests(cluster, self._patience)
        if self._restored:
            found = backups.other_keys(cluster.inhabited()[0])
            if found != self._restored:
                history.violated(f"the backup's keys have changed: {found}, not {self._restored}")
            history.note(f"compared the backup's {self._restored[0]} keys")
