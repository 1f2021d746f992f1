"""Implements the Holders message, which finds a lock's holders without reading its whole queue."""

import math

from uring.core.auth.permissions import Permission
from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.commands import Range
from uring.core.recipes.locks import count_holders, is_in_queue, key_range, split_limit
from uring.errors import NotFound
from uring.request_handlers.arguments import PAGE_BYTES, Key, Outcome, Task
from uring.request_handlers.encoding.values import key_name, key_to_json
from uring.request_handlers.websocket.lock_queue_cache import FIRST_PAGE_KEYS, FollowedQueue

SUCCESSORS = 8
"""How many waiters are read too, because they may have become holders since the cached revision."""


class Holders(Task, frozen=True):
    """Return the keys of a lock's holders, or 404 if the node would have to list the queue."""

    name: Key

    async def run(self, engine: Engine) -> Outcome:
        name = key_name(self.name)
        engine.require(Permission("read", (key_range(name),)))
        queue = engine.followed_queues.get((FollowedQueue, name + b"/"))
        known = queue.oldest(min(queue.holders + SUCCESSORS, FIRST_PAGE_KEYS)) if queue else []
        results = await read(engine, *(Range(key) for _, key in known)) if known else []
        # The cache may be stale, but new keys join at the back.  So those of its oldest keys that
        # still exist are the front of the queue.
        front = [
            item
            for (token, _), result in zip(known, results, strict=True)
            for item in result.items
            if item.create_revision == token and is_in_queue(name, item.name, item.lease)
        ]
        # The infinite limit stands for the next key, which is unknown.  It must not be a holder.
        count = count_holders([*(split_limit(item.value)[0] for item in front), math.inf])
        if count > len(front) or sum(len(item.record) for item in front[:count]) > PAGE_BYTES:
            return 404, None, NotFound("this node cannot tell the holders; list the lock's keys")
        return 200, list(map(key_to_json, front[:count])), None
