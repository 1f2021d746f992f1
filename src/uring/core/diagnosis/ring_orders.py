"""Findings about the vnodes that a ring loads from its backup, and the files that they replace."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from uring.core.diagnosis.findings import Finding, Kind
from uring.core.diagnosis.partitions_and_rings import as_text
from uring.core.recipes.problems import ring_worker_subject
from uring.core.recipes.rings.advice import load_command, ring_command
from uring.core.recipes.rings.orders import REPLACED_NAME

RANGES_MAX = 20


def describe_ranges(ranges: Sequence[Sequence[int]]) -> str:
    return f"vnodes {as_text(ranges[:RANGES_MAX])}{',...' * (len(ranges) > RANGES_MAX)}"


def orders_in(ring: Mapping[str, Any], state: str) -> list[Mapping[str, Any]]:
    return [each for each in ring["orders"] if each["state"] == state]


def check_orders(ring: Mapping[str, Any]) -> Iterator[Finding]:
    for order in orders_in(ring, "waiting"):
        waiting = "1 vnode waits" if order["vnodes"] == 1 else f"{order['vnodes']} vnodes wait"
        text = f"{waiting} for the backup: {order['cause']}"
        evidence = [describe_ranges(order["ranges"])]
        yield Finding(Kind.UNSERVED, _subject(ring, order), text, evidence, _ways_out(ring, order))
    for worker in ring["workers"]:
        if replaced := worker["replaced"]:
            yield Finding(
                Kind.KEPT_COPIES,
                f"the storage of {ring_worker_subject(ring['name'], worker['name'])}",
                f"{REPLACED_NAME}/ keeps the files that a rollback or a recovery has replaced, "
                "which may have writes that no other copy has",
                [describe_ranges(replaced), "" if worker["alive"] else "it is not running"],
                list(_ways_to_discard(ring, worker)),
            )


def _ways_to_discard(ring: Mapping[str, Any], worker: Mapping[str, Any]) -> Iterator[str]:
    def command(action: str) -> str:
        return ring_command(action, ring["name"], worker["name"])

    if not worker["alive"]:
        yield "start it again, because only a running worker can delete them"
    elif not worker["can_load"]:
        yield "restart it with backup=, without which it cannot delete them"
    yield f"{command('discard')}  # after you save what you need"
    # Otherwise, it may have data that the ring needs, and another finding has the ways out.
    if not (worker["alive"] or worker["vnodes"] or ring["suspended"]):
        if not worker["weight"]:
            yield f"{command('remove')}  # afterwards, because its start makes it join again"
        yield f"{command('abandon')}  # instead of all that, if it will never run again"


def order_notices(ring: Mapping[str, Any]) -> Iterator[Finding]:
    for order in orders_in(ring, "loading"):
        yield Finding(
            Kind.NOTICE,
            _subject(ring, order),
            loading_text(order["vnodes"]),
            [describe_ranges(order["ranges"])],
            [f"{ring_command('wait', ring['name'])}  # each vnode opens once it is loaded"],
        )


def loading_text(count: int) -> str:
    return f"loading {count} vnode{'s' * (count != 1)} from the backup"


def _subject(ring: Mapping[str, Any], order: Mapping[str, Any]) -> str:
    """The doctor shows one finding of a kind for each subject, and the worker may have another."""
    work = "the rollback" if order["rollback"] else "the recovery"
    if order["worker"] is None:
        return f"{work} of the ring {ring['name']!r}"
    return f"{work} on {ring_worker_subject(ring['name'], order['worker'])}"


def _ways_out(ring: Mapping[str, Any], order: Mapping[str, Any]) -> list[str]:
    name = ring["name"]
    worker = next((each for each in ring["workers"] if each["name"] == order["worker"]), None)
    if worker is None:
        return ["start a worker that has this backup as its backup="]
    if not worker["alive"]:
        return ["start it again", f"{load_command(name, worker['name'])}  # if its disk is lost"]
    if not worker["can_load"]:
        return ["pass backup= to its FolderStorage, and restart it"]
    retry = "fix the cause, and the worker continues by itself"
    if order["rollback"]:
        return [retry, f"{ring_command('recover', name, '--force')}  # cancels the rollback"]
    skip = ring_command("recover", name, "--from", "BACKUP", "--skip-damaged")
    return [
        retry,
        f"{skip}  # if the backup is damaged; gives up the damaged files",
        f"{ring_command('recover', name, '--start-empty')}  # only to give up all of their files",
    ]
