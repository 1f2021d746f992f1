"""Operator commands for workers and partitions, such as drain and pause.

Each command is a pure function that takes a snapshot of the keys and returns a transaction, which
fails if the keys have changed since.  The keeper then moves the partitions accordingly.  The
commands are idempotent.
"""

from collections.abc import Collection, Iterable

import msgspec

from uring.core.keyspace.commands import Compare, DeleteRange, Op, Put, Txn
from uring.core.partitions.model import Partitions, Paused, stored
from uring.core.partitions.probation import Crashes, program_of
from uring.core.recipes.partitions import ranges
from uring.errors import BadRequest, NotFound

NAMES_SHOWN = 10


def drain(found: Partitions, worker: str) -> Txn:
    """Make a worker hand over all of its partitions and receive no new ones.

    Draining is stored as a weight of 0.
    """
    compares = list[Compare]()
    ops = list[Op]()
    for each in _find(found, worker):
        if found.workers[each].weight > 0:
            _set_weight(found, each, 0, found.workers[each].weight, compares, ops)
    return Txn(tuple(compares), tuple(ops))


def undrain(found: Partitions, worker: str, now: float) -> Txn:
    """Let a worker receive partitions again, after a drain or after repeated crashes."""
    crashes = Crashes(found, now)
    compares = [crashes.unchanged()]
    ops = list[Op]()
    for each in _find(found, worker):
        about = found.workers[each]
        crashes.programs.pop(program_of(about), None)
        if about.weight <= 0 and about.drained:
            _set_weight(found, each, about.drained, 0, compares, ops)
    return Txn(tuple(compares), (*ops, *crashes.puts()))


def _set_weight(
    found: Partitions,
    worker: int,
    weight: int,
    drained: int,
    compares: list[Compare],
    ops: list[Op],
) -> None:
    key = found.worker_keys[worker]
    value = {**msgspec.json.decode(key.value), "weight": weight, "drained": drained}
    compares.append(Compare(key.name, "mod", "=", key.mod_revision))
    ops.append(Put(key.name, msgspec.json.encode(value), key.lease))


def _find(found: Partitions, worker: str) -> list[int]:
    """Return the IDs of the running workers that ``worker`` names: by name, ID or HOST:PID."""
    named = [each for each in found.workers if found.worker_name(each) == worker]
    workers = named or [
        id_
        for id_, about in found.workers.items()
        if worker == str(id_) or (about.host and worker == f"{about.host}:{about.pid}")
    ]
    if not workers:
        names = _some(found.worker_name(each) or "" for each in found.workers)
        known = f"its workers are {names}" if names else "it has no running worker"
        raise NotFound(f"{found.name!r} has no worker {worker!r}; {known}")
    return workers


def pause(found: Partitions, parts: Collection[int]) -> Txn:
    """Pause the given partitions, so that no worker runs them."""
    return _store_paused(found, found.paused | _checked(found, parts))


def resume(found: Partitions, parts: Collection[int], now: float) -> Txn:
    """Unpause the given partitions, and retry those that were set aside for causing crashes."""
    txn = _store_paused(found, found.paused - _checked(found, parts))
    crashes = Crashes(found, now)
    for part in set(crashes.suspects.with_state("aside")).intersection(parts):
        crashes.suspects.retry(part)
    return Txn((*txn.compares, crashes.unchanged()), (*txn.then, *crashes.puts()))


def _checked(found: Partitions, parts: Collection[int]) -> set[int]:
    for part in parts:
        if not 0 <= part < found.count:
            raise BadRequest(
                f"{found.name!r} has the partitions 0 to {found.count - 1}, not {part}"
            )
    return set(parts)


def _store_paused(found: Partitions, paused: set[int]) -> Txn:
    key = stored(found.keys.paused)
    value = Paused(found.count, [(first, last) for first, last in ranges(sorted(paused))])
    compares = (
        Compare(key, "mod", "=", found.paused_revision),
        Compare(stored(found.keys.count), "create", ">", 0),
    )
    return Txn(compares, () if paused == found.paused else (Put(key, msgspec.json.encode(value)),))


def end_wait(found: Partitions, worker: str) -> Txn:
    """Stop waiting for a stopped worker to restart, so that its partitions are reassigned."""
    if worker not in found.stopped.values():
        names = _some(found.stopped.values())
        known = f"it waits for {names}" if names else "it waits for no worker"
        raise NotFound(f"{found.name!r} does not wait for {worker!r}; {known}")
    return Txn((), (DeleteRange(stored(found.keys.stopped + worker)),))


def _some(names: Iterable[str]) -> str:
    shown = sorted(set(names))
    return ", ".join(shown[:NAMES_SHOWN]) + (", and others" if len(shown) > NAMES_SHOWN else "")
