"""A caller in another language: it sends idempotency keys without stamps, and loses replies.

It uses the requests that read before they write, and follows their pages as the manual says.
"""

import json
from collections.abc import Iterator, Sequence
from itertools import count
from typing import TYPE_CHECKING, Any

from attrs import define, field
from twisted.internet.task import deferLater

from tests.long.sim.actors import Actor, violated
from tests.long.sim.sockets import Program
from tests.long.sim.tokens import ADMIN, text_of
from uring.client.transport.requests import Request
from uring.core.keyspace.changes import Change
from uring.core.keyspace.records import CLIENT
from uring.core.recipes.jobs.timers import TimerKeys
from uring.errors import UringError

if TYPE_CHECKING:
    from tests.long.sim.world import World

PREFIX = "paged/"
TIMERS = "/timers/paged"
LOST = 0.4
"""The share of replies that the caller throws away, besides those that faults prevent."""
_KEYS = CLIENT + PREFIX.encode()
_RECORDS = CLIENT + TimerKeys("paged").timer.encode()


def paged_effects_of(changes: Sequence[Change]) -> Iterator[str]:
    """Yield this caller's effects, among the changes of a revision."""
    for prefix, effect in ((_KEYS, "delete a page of keys"), (_RECORDS, "cancel a page of timers")):
        if any(each.name.startswith(prefix) and not each.kv for each in changes):
            yield effect
    for each in changes:
        if each.name.startswith(_RECORDS) and each.kv:
            yield f"set timer {each.name.removeprefix(_RECORDS).decode()}"


@define(eq=False)
class RestCaller(Actor):
    world: World
    id: str = "rest"
    random: Any = field(init=False)
    process: Program = field(init=False)
    _keys: Iterator[int] = field(factory=count, init=False)

    def __attrs_post_init__(self) -> None:
        world = self.world
        self.random = world.random("rest caller")
        token = text_of(ADMIN) if world.has_tokens else None
        self.process = Program(world, self.random, token, list(range(1, world.size + 1)))

    async def _work(self) -> None:
        while not self._over:
            try:
                await self.random.choice((self._delete_prefix, self._cancel_timers))()
            except _Over:
                return
            self.world.faults.counts["calls: finished loops"] += 1

    async def _delete_prefix(self) -> None:
        puts = [{"Put": {"key": f"{PREFIX}{number}", "store": ""}} for number in range(5)]
        await self._until_answered("POST", "/txn", {"then": puts})
        page = {"more": True}
        while page["more"]:
            page = await self._call(
                "delete a page of keys", "DELETE", f"/kv?prefix={PREFIX}&limit=2"
            )
        await self._require_none(PREFIX)

    async def _cancel_timers(self) -> None:
        for name in "abc":
            body = {"timer": name, "at": 4e9}
            reply = await self._call(f"set timer {name}", "POST", f"{TIMERS}/set", body)
            if reply["due"] != body["at"]:
                violated(self.world, f"a timer that was just set is due at {reply['due']}")
        chosen = {"prefix": "", "cursor": ""}
        while chosen["cursor"] is not None:
            page = await self._call(
                "cancel a page of timers", "POST", f"{TIMERS}/cancel-many", chosen
            )
            chosen["cursor"] = page["cursor"]
        await self._require_none(TimerKeys("paged").timer)

    async def _require_none(self, prefix: str) -> None:
        if left := (await self._until_answered("GET", f"/kv?prefix={prefix}"))["items"]:
            violated(self.world, f"a finished loop has left {len(left)} keys under {prefix}")

    async def _call(self, effect: str, *request: Any) -> Any:
        reply = await self.world.effects.call(effect, self._until_answered(*request), has_key=True)
        if reply is None:
            raise _Over("the last call has no reply")
        return reply

    async def _until_answered(self, method: str, path: str, body: Any = None) -> Any:
        headers = {"Idempotency-Key": f"rest {next(self._keys)}"}
        request = Request(method, path, body and json.dumps(body).encode(), headers, True)
        while not self._over:
            await deferLater(self.process.clock, self.random.expovariate(50.0))
            try:
                answer = await self.process.client._transport.ask(request)
            except UringError:
                continue
            if answer.code >= 300:
                violated(self.world, f"{method} {path} is refused: {answer.data}")
            elif self.random.random() >= LOST:
                return answer.data
        raise _Over("the run has ended")


class _Over(UringError):
    """The run has ended during a call, which may therefore still take effect."""
