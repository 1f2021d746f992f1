"""Finds out who holds a lock, and names the holders in an error message."""

from collections.abc import Sequence

from uring.client.calls.keys import KeyCalls
from uring.client.locks.queue import read_queue
from uring.client.results import Item, parse_item
from uring.client.transport.commands import Command
from uring.core.recipes.locks import count_holders, is_lock_key, split_limit
from uring.core.recipes.values import Value, key_bytes, value_bytes
from uring.errors import OutcomeUnknown, Unavailable, UringError
from uring.utils.runtime.base import Runtime

NAMES_MAX = 3
NAME_CHARACTERS = 80


async def read_holders(calls: KeyCalls, name: str) -> Sequence[Item]:
    """Return the lock's holders, oldest first.  List the queue only if the node cannot tell."""
    answer = await calls._run(Command("Holders", {"name": name}))
    if answer.code == 200:
        return list(map(parse_item, answer.data))
    queue, _ = await read_queue(calls, name)
    return holders_of(queue)


async def read_other_holders(
    calls: KeyCalls, runtime: Runtime, name: str, own_key: str, seconds: float
) -> list[Item] | None:
    """Return the lock's other holders, or None if no node responds within ``seconds``."""
    try:
        holders = await runtime.timeout(seconds, read_holders(calls, name))
    except Unavailable, OutcomeUnknown, TimeoutError:
        return None
    except UringError:
        return []
    return [item for item in holders if item.key != own_key]


def holders_of(queue: Sequence[Item]) -> Sequence[Item]:
    return queue[: count_holders(map(limit_of, queue))]


def limit_of(item: Item) -> float:
    return split_limit(value_bytes(item.value))[0]


def value_of(item: Item) -> Value:
    """Return the holder's own value, without the semaphore limit that may be stored with it."""
    _, value = split_limit(value_bytes(item.value))
    return value.decode() if isinstance(item.value, str) else value


def describe(holders: Sequence[Item]) -> str:
    """Return a phrase that names the holders, to be appended to an error message."""
    names = [_name(item) for item in holders[:NAMES_MAX]]
    if not names:
        return ""
    others = len(holders) - len(names)
    more = f" and {others} more" if others else ""
    return f"; it is held by {', '.join(names)}{more}"


def _name(item: Item) -> str:
    """Describe a holder by its value, for an error message.

    The key is used instead if the value is empty, or if the key may be ordinary user data.
    """
    if not is_lock_key(key_bytes(item.key), item.lease):
        return (
            f"the key {item.key!r} (a restore leaves such a key until its lease expires; if it is "
            "data, rename the key or the lock)"
        )
    value = value_of(item)
    return repr(value[:NAME_CHARACTERS]) if value else f"the key {item.key!r}"
