"""Programs that make a change and undo it, again and again, so that a late copy would be seen.

Each one has its own subject, and ``effects.py`` checks its calls.  Those for locks are
checked by ``locks.py``.
"""

from collections.abc import Awaitable, Iterator, Sequence
from contextlib import suppress
from itertools import count
from typing import TYPE_CHECKING, Any

import msgspec
from attrs import define, field
from twisted.internet.task import deferLater

from tests.long.sim.actors import Actor
from tests.long.sim.locks import NAME as LOCK
from tests.long.sim.locks import write_and_unlock
from tests.long.sim.process import address
from tests.long.sim.ring import SIZE
from tests.long.sim.sockets import Program
from tests.long.sim.tokens import ADMIN, PREFIXED, text_of
from uring.client import put_op
from uring.client.partitions import operator_actions
from uring.core.auth import tokens
from uring.core.keyspace.changes import Change
from uring.core.keyspace.keys import AUTH
from uring.core.keyspace.records import CLIENT, KeyValue
from uring.errors import UringError

if TYPE_CHECKING:
    from tests.long.sim.world import World

SUBJECTS = ("keys", "leases", "locks", "members", "ring", "tokens", "partitions")
KEY, RING_NODE, PARTITIONS = "called", "called", "steered"
_PAUSED = CLIENT + f"partitions/{PARTITIONS}/paused".encode()


def effects_of(changes: Sequence[Change]) -> Iterator[str]:
    """Yield the effects that callers ask for, among the changes of a revision."""
    for change in changes:
        if change.name == CLIENT + KEY.encode():
            yield f"put {change.kv.value.decode()}" if change.kv else "delete"
        elif change.name == _PAUSED and change.kv:
            yield "pause" if msgspec.json.decode(change.kv.value)["ranges"] else "resume"
        elif change.name == AUTH and change.kv and change.old:
            before = tokens.decode(KeyValue(AUTH, change.old).value)
            after = tokens.decode(change.kv.value)
            yield from (f"add token {each.name}" for each in after if each not in before)


@define(eq=False)
class Caller(Actor):
    """Makes one call after the other, by the real client."""

    world: World
    id: str
    """Its subject."""
    random: Any = field(init=False)
    process: Program = field(init=False)
    _numbers: Iterator[int] = field(factory=count, init=False)

    def __attrs_post_init__(self) -> None:
        world = self.world
        self.random = world.random(f"caller {self.id}")
        allowed = (ADMIN, PREFIXED) if self.id == "locks" else (ADMIN,)
        token = text_of(self.random.choice(allowed)) if world.has_tokens else None
        self.process = Program(world, self.random, token, list(range(1, world.size + 1)))

    async def _work(self) -> None:
        while not self._over:
            await self._rest()
            with suppress(UringError):
                await getattr(self, f"_{self.id}")(self.process.client)

    async def _rest(self) -> None:
        await deferLater(self.process.clock, self.random.expovariate(5.0))

    async def _call(self, effect: str, call: Awaitable[Any], has_key: bool = False) -> Any:
        result = await self.world.effects.call(effect, call, has_key)
        await self._rest()
        return result

    # -- one round of each subject ---------------------------------------------------------------

    async def _keys(self, client: Any) -> None:
        first, second = (f"call {next(self._numbers)}" for _ in range(2))
        await self._call(f"put {first}", client.put(KEY, first), has_key=True)
        await self._call(f"put {second}", client.txn(then=[put_op(KEY, second)]), has_key=True)
        await self._call("delete", client.delete(KEY), has_key=True)

    async def _leases(self, client: Any) -> None:
        ttl_ms = 4000 + next(self._numbers)  # tells the lease from all others
        lease = await self._call(f"grant {ttl_ms} ms", client.grant(ttl_ms / 1000))
        if lease is not None:
            await client.revoke(lease)

    async def _locks(self, client: Any) -> None:
        lock = client.lock(f"{LOCK}/{next(self._numbers)}", 3.0, wait=2.0, value="caller")
        await lock.acquire()
        if self.random.random() < 0.6:
            await write_and_unlock(self.process, lock)
        await lock.release()

    async def _members(self, client: Any) -> None:
        node = max(self.world.hosts)
        self.world.turn_on(node)
        await self._call(f"add member {node}", client.add_member(node, address(node)))
        await self._call(f"remove member {node}", client.remove_member(node))

    async def _ring(self, client: Any) -> None:
        if await client.ring_size() is None:
            await client.set_ring_size(SIZE)
        await self._call(f"add ring node {RING_NODE}", client.add_ring_node(RING_NODE))
        await self._call(f"remove ring node {RING_NODE}", client.remove_ring_node(RING_NODE))

    async def _tokens(self, client: Any) -> None:
        name = f"call {next(self._numbers)}"
        token = await self._call(f"add token {name}", client.add_token("read", name))
        if token is not None:
            await client.remove_token(token["id"])

    async def _partitions(self, client: Any) -> None:
        if await client.get(key := f"partitions/{PARTITIONS}/count") is None:
            await client.put(key, "2")
        for action in self.random.choices(("pause", "resume"), k=2):  # some change nothing
            await self._call(
                action, operator_actions.act(client, PARTITIONS, action, {"partitions": [0]})
            )
