"""Changes of single keys that arrive together, such as those of a batch, become one transaction.

Then one request changes many keys.  They share a revision, so keys whose order of creation matters
must not be stored in this way: those of locks have a lease.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from uring.keyspace.commands import Command, DeleteRange, Once, Put

CHANGES_MAX = 64
"""etcd accepts 128 operations, of which each change may need one for its marker."""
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
    left, has_markers = BYTES_MAX, False
    for command in commands:
        change = command.command if isinstance(command, Once) else command
        size = _size(change)
        key = change.key if isinstance(change, Put | DeleteRange) else b""
        left -= size
        is_full = len(batch) == CHANGES_MAX or left < 0
        # A batch is sent again after a lost answer only if all of its changes have markers.
        fits = size and key not in batch and has_markers == (change is not command)
        has_markers = change is not command
        if batch and (is_full or not fits):
            yield tuple(batch.values())
            batch, left = {}, BYTES_MAX - size
        if size:
            batch[key] = command
        else:
            yield (command,)
    if batch:
        yield tuple(batch.values())
