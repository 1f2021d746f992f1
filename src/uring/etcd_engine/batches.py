"""Changes of single keys that arrive together, such as those of a batch, become one transaction.

Then one request changes many keys.  They share a revision, so keys whose order of creation matters
must not be stored in this way: those of locks have a lease.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from uring.keyspace.commands import Command, DeleteRange, Put

CHANGES_MAX = 100
BYTES_MAX = 1 << 20
"""etcd accepts requests of 1.5 MiB, in which keys and values are not larger than here."""


def _size(command: Command) -> int:
    """Return the bytes of a command that can be part of a batch, and 0 for others."""
    if isinstance(command, Put) and command.value is not None and not command.lease:
        return len(command.key) + len(command.value)
    return len(command.key) if isinstance(command, DeleteRange) and not command.end else 0


def batches(commands: Sequence[Command]) -> Iterator[Sequence[Command]]:
    """Yield ``commands`` in their order, changes of different keys together."""
    batch: dict[bytes, Command] = {}
    left = BYTES_MAX
    for command in commands:
        size = _size(command)
        key = command.key if isinstance(command, Put | DeleteRange) else b""
        left -= size
        if batch and (not size or key in batch or len(batch) == CHANGES_MAX or left < 0):
            yield tuple(batch.values())
            batch, left = {}, BYTES_MAX - size
        if size:
            batch[key] = command
        else:
            yield (command,)
    if batch:
        yield tuple(batch.values())
