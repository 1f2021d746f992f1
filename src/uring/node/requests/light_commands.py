"""Which commands are certainly applied quickly, whichever keys exist."""

from __future__ import annotations

from collections.abc import Callable

from uring.keyspace.commands import Command, Expire, Once, Op, Put, Revoke, RevokeWithin, Txn

LIGHT_KEYS = 8


def is_light(command: Command | Op, count_keys: Callable[[int], int]) -> bool:
    """Tell whether ``command`` touches few keys; ``count_keys`` counts those of a lease."""
    if type(command) is Once:
        command = command.command
    if type(command) is Put:
        return True
    if isinstance(command, Revoke | RevokeWithin | Expire):
        return count_keys(command.lease) <= LIGHT_KEYS
    if isinstance(command, Txn):
        parts = (*command.compares, *command.then, *command.otherwise)
        return len(parts) <= LIGHT_KEYS and not any(map(_has_many_keys, parts))
    return not _has_many_keys(command)


def _has_many_keys(part: object) -> bool:
    return isinstance(part, Txn) or bool(getattr(part, "end", b""))
