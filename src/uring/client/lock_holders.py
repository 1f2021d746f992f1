"""The holders of a lock that this process has not got."""

from __future__ import annotations

import math
from collections.abc import Sequence

from uring.client.key_calls import KeyCalls
from uring.client.keyspace import Item, Value
from uring.client.lock_queue import read_queue
from uring.client.runtime.base import Runtime
from uring.client.shared_locks import limit_of
from uring.errors import UringError

READ_SECONDS = 0.5
"""A refusal is delayed by at most this time."""
NAMES_MAX, NAME_CHARACTERS = 3, 80


async def read_holders(calls: KeyCalls, runtime: Runtime, name: str, own_key: str) -> list[Value]:
    """Return the values of the other holders, none if they cannot be read quickly."""
    try:
        queue, _ = await runtime.timeout(READ_SECONDS, read_queue(calls, name))
    except (UringError, TimeoutError):
        return []
    return [_without_limit(item.value) for item in _holders(queue) if item.key != own_key]


def _holders(queue: Sequence[Item]) -> Sequence[Item]:
    limit = math.inf
    for position, item in enumerate(queue):
        limit = min(limit, limit_of(item.value))
        if position >= limit:
            return queue[:position]
    return queue


def _without_limit(value: Value) -> Value:
    if limit_of(value) == 1:
        return value
    return value.partition(" ")[2] if isinstance(value, str) else bytes(value).partition(b" ")[2]


def describe(holders: Sequence[Value]) -> str:
    """Return the end of an error message; etcd's clients store no value."""
    names = [repr(value[:NAME_CHARACTERS]) for value in holders if value][:NAMES_MAX]
    if not names:
        return ""
    more = f" and {len(holders) - len(names)} more" if len(holders) > len(names) else ""
    return f"; it is held by {', '.join(names)}{more}"
