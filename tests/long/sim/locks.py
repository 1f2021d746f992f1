"""Clients that contend for a lock, by the real client: most by Lock and Unlock, some by REST.

In some runs, they also take it as a semaphore or a read lock.  No more believe that they hold it
than each of them accepts, and nobody overtakes a waiter.  What they write under it is in the order
of their tokens, unless both share it, even by who tries although the lock is lost.  A lock that has
ended does not return, and Unlock does not overtake the writes of its connection.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from attrs import define, field
from twisted.internet.defer import CancelledError, DeferredList
from twisted.internet.task import deferLater

from tests.long.sim.actors import Actor, spawn, violated
from tests.long.sim.remote import Remote
from tests.long.sim.sockets import Program
from tests.long.sim.tokens import ADMIN, PREFIXED, text_of
from uring.client import Lock, LockLost, put_op
from uring.core.keyspace.changes import Change
from uring.core.keyspace.records import CLIENT
from uring.core.recipes.locks import split_limit
from uring.errors import UringError

if TYPE_CHECKING:
    from tests.long.sim.world import World

NAME, FENCED, UNFENCED = "lock", "fenced", "fenced by Unlock"
MIXTURES = (
    ({"limit": 2},),
    ({"shared": True}, {"shared": True}, {}),
    ({"limit": 2}, {"limit": 3}, {"shared": True}, {"shared": True}, {}),
)
"""The options from which the contenders choose, in a run in which they share the lock."""


def new_process(world: World, random: Any) -> Remote | Program:
    """Return a process that takes locks by the WebSocket, or sometimes by REST."""
    if random.random() < 0.3:
        return Remote(world, random)
    token = text_of(random.choice((ADMIN, PREFIXED))) if world.has_tokens else None
    return Program(world, random, token)


def check_holders(world: World, contender: Any) -> None:
    """Check that all holders accept their number, now that ``contender`` has acquired the lock."""
    name = contender.held_key.rpartition("/")[0]
    holders = [each for each in world.contenders if each.held_key.rpartition("/")[0] == name]
    if name and len(holders) > min(each.limit for each in holders):
        limits = {each.id: each.limit for each in holders}
        violated(world, f"contenders hold the lock together, with the limits {limits}")


async def write_and_unlock(program: Program, lock: Lock) -> None:
    """Send some writes and Unlock over one WebSocket, without waiting for their replies."""
    store = f"{lock.token} ".ljust(300, ".")  # with small limits, such puts are postponed
    with suppress(UringError):
        session = await program.client.connect_websocket()
        await session.select("KV")
        asked: list[Any] = []
        gap = program.random.choice((0.0, 0.0, 0.002))  # which gives each command its own batch
        for _ in range(program.random.randrange(2, 6)):
            asked.append(session.request("Put", key=UNFENCED, store=store, returns="revision"))
            if gap:
                await deferLater(program.clock, gap)
        asked.append(session.request("Unlock", name=lock.name, lease=lock.lease, token=lock.token))
        answers = await DeferredList(asked, consumeErrors=True)
        session.drop()
        *puts, unlock = (reply if is_ok and reply.code < 300 else None for is_ok, reply in answers)
        _check_order(program.world, lock.key, puts, unlock)


def _check_order(world: World, key: str, puts: list[Any], unlock: Any) -> None:
    """Check the replies to commands of one connection; those that have failed are None."""
    if unlock is None or not unlock.data["held"]:
        return
    world.faults.counts["locks: Unlock after writes"] += 1
    released = world.lock_history.deleted[key]
    late = [put.data for put in puts if put is not None and put.data > released]
    if late and not world.upgrade.is_mixed:
        violated(world, f"Unlock at {released} has overtaken the writes at {late}")


class LockHistory:
    """The keys of the lock, and the writes under it."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.deleted: dict[str, int] = {}
        """The revision at which each key of the queue was deleted."""
        self._queue: dict[str, tuple[int, float]] = {}
        """The token and the limit of each key in the queue."""
        self._writes: list[tuple[int, int, bool]] = []
        """Revisions of what was written under the lock, by which token, and whether it shared."""

    def apply(self, changes: Sequence[Change]) -> None:
        """Check the changes of the next revision."""
        for change in changes:
            if not change.name.startswith(CLIENT + f"{NAME}/".encode()):
                continue
            key = change.name[1:].decode()
            if change.kv is not None and key.rpartition("/")[0] == NAME:
                self._queue[key] = change.kv.create_revision, split_limit(change.kv.value)[0]
            if change.kv is None:
                self._queue.pop(key, None)
                self.deleted.setdefault(key, change.revision)
                if any(each.held_key == key for each in self.world.contenders):
                    self.world.properties.violated(f"{key} is deleted while it holds the lock")
            # Only the keys of the real client have a value.  Those of etcd's are used again.
            elif key in self.deleted and change.kv.value and not self.world.upgrade.is_mixed:
                self.world.properties.violated(
                    f"the lock {key} ended at {self.deleted[key]}, and returns at {change.revision}"
                )

    def check_turn(self, lock: Lock) -> None:
        """Check that ``lock``, which was just acquired, has not overtaken an older key."""
        older = [limit for token, limit in self._queue.values() if token < lock.token]
        if len(older) >= min([lock.limit, *older]):
            violated(self.world, f"{lock.key} has overtaken keys with the limits {older}")
        if older:
            self.world.faults.counts["locks shared"] += 1

    def wrote(self, revision: int, token: int, is_shared: bool) -> None:
        for other, by, was_shared in self._writes:
            if is_shared and was_shared:
                continue
            if (other < revision and by > token) or (other > revision and by < token):
                violated(
                    self.world, f"{token} wrote under the lock at {revision}, and {by} at {other}"
                )
        self._writes.append((revision, token, is_shared))
        self.world.faults.counts["locks: writes"] += 1


@define(eq=False)
class Contender(Actor):
    """Takes the lock again and again, writes under it, and lets it go, or is gone."""

    world: World
    id: int
    mixture: Sequence[dict[str, Any]] = ({},)
    random: Any = field(init=False)
    process: Remote | Program = field(init=False)
    clock: Any = field(init=False)
    lock: Lock | None = field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        self.random = self.world.random(f"contender {self.id}")
        self.process = new_process(self.world, self.random)
        self.clock = self.process.clock

    # -- the work --------------------------------------------------------------------------------

    def begin(self) -> None:
        self._working = spawn(self.world, self._work(), CancelledError)

    def finish(self) -> None:
        """Take the lock no more."""
        self._over = True
        if self._working is not None:
            self._working.cancel()

    @property
    def held_key(self) -> str:
        """Its key while it believes that it holds the lock; otherwise empty."""
        return self.lock.key if self.lock is not None and self.lock.is_held else ""

    @property
    def limit(self) -> float:
        return 1 if self.lock is None else self.lock.limit

    async def _work(self) -> None:
        kinds = self.world.random(f"kinds of locks {self.id}")
        while not self._over:
            await deferLater(self.clock, self.random.uniform(0.0, 1.0))
            ttl, wait = self.random.uniform(1.2, 3.0), self.random.choice((None, None, 0, 1.0))
            lock = self.lock = self.process.client.lock(
                NAME, ttl, wait=wait, value=f"contender {self.id}", **kinds.choice(self.mixture)
            )
            try:
                await lock.acquire()
            except UringError as problem:
                self.world.faults.counts[f"locks: {type(problem).__name__}"] += 1
                continue
            try:
                await self._hold(lock)
            finally:
                await self._leave(lock)

    async def _hold(self, lock: Lock) -> None:
        self.world.faults.counts["locks held"] += 1
        check_holders(self.world, self)
        self.world.lock_history.check_turn(lock)
        if isinstance(self.process, Program) and self.random.random() < 0.4:
            self.lock = None  # which would not notice that it is released
            await write_and_unlock(self.process, lock)
            return
        token, fence, is_shared = lock.token, lock.fence, lock.limit > 1
        if self.random.random() < 0.25:
            seconds = lock.ttl * self.random.uniform(0.3, 2.0)
            self.process.cut_off(seconds)
            await deferLater(self.clock, seconds)
        for _ in range(self.random.randrange(4)):
            await deferLater(self.clock, self.random.choice((0.05, 0.05, 1.0)))
            try:
                self.world.lock_history.wrote(await lock.put(FENCED, f"{token}"), token, is_shared)
            except LockLost:
                self.world.faults.counts["locks lost"] += 1
                break
            except UringError:
                pass
        if self.random.random() < 0.2:  # as one who did not hear that it has lost the lock
            await self._abandon(lock)
            try:
                done = await self.process.client.txn([fence], [put_op(FENCED, f"{token} late")])
            except UringError:
                return
            if done.succeeded:
                self.world.lock_history.wrote(done.revision, token, is_shared)
            else:
                self.world.faults.counts["locks: late writes refused"] += 1

    async def _abandon(self, lock: Lock) -> None:
        """Renew no more, and come back after about the time of the lease."""
        assert lock._lease is not None
        lock._lease.stop()
        await deferLater(self.clock, lock.ttl * self.random.uniform(0.8, 1.5))

    async def _leave(self, lock: Lock) -> None:
        if self.random.random() < 0.15 and not self._over and lock._lease is not None:
            lock._lease.stop()  # as a process that is killed
            if lock._guarding is not None:
                lock._guarding.cancel()
            self.world.faults.counts["locks left behind"] += 1
        else:
            await lock.release()
