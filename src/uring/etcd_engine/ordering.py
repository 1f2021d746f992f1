"""The order of writes: each one is an independent request, and could overtake an earlier one."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, TypeVar
from weakref import WeakValueDictionary

from attrs import define, field
from twisted.internet.defer import DeferredLock

from uring.auth.permissions import needed
from uring.keyspace.commands import Command, Grant, KeepAlive, Revoke

T = TypeVar("T")


@define
class Ordering:
    _clock: Any
    _locks: WeakValueDictionary[object, DeferredLock] = field(
        factory=WeakValueDictionary, init=False
    )
    """By key, lease and client, as long as a write uses or awaits them."""

    async def run(
        self, commands: Sequence[Command], client: object, work: Callable[[], Awaitable[T]]
    ) -> T:
        """Return the result of ``work``, which follows all earlier work on the same keys.

        It also follows the earlier work of ``client``, unless that is None.  Renewals never wait.
        """
        names: set[object] = {name for command in commands for name in _names(command)}
        if client is not None and not all(isinstance(each, KeepAlive) for each in commands):
            names.add(client)
        locks = [self._locks.setdefault(name, DeferredLock()) for name in names]
        for turn in [lock.acquire() for lock in locks]:
            await turn
        try:
            return await work()
        finally:
            if any(lock.waiting for lock in locks):
                # Many waiting writes may fail at once, and must not do so recursively.
                self._clock.callLater(0, _release, locks)
            else:
                _release(locks)


def _names(command: Command) -> list[bytes]:
    """Return the keys or the lease of ``command``.  The name of a key never begins with a digit."""
    if isinstance(command, Revoke):
        return [b"%d" % command.lease]
    if isinstance(command, Grant) and command.id:
        return [b"%d" % command.id]
    return [name for name, _ in needed(command).ranges]


def _release(locks: Iterable[DeferredLock]) -> None:
    for lock in locks:
        lock.release()
