"""Prints rings: who holds each vnode, what still has to move, and what is wrong."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from uring.cli.output import show_json, show_list, show_table, show_text
from uring.cli.progress import warn
from uring.cli.rings.status import (
    HANDOFFS_MAX,
    RingStatus,
    default_status,
    finding_lines,
    named_status,
    read_handoffs,
    read_summary,
)
from uring.cli.routing_output import show_routing, warn_if_unread
from uring.cli.settings import Settings
from uring.client import RingNode
from uring.client.sync import Client
from uring.core.diagnosis.named_rings import ring_notices
from uring.core.diagnosis.partitions_and_rings import as_text
from uring.core.diagnosis.ring_orders import loading_text, orders_in
from uring.core.recipes.partitions import count_in, ranges
from uring.core.recipes.rings.advice import ring_command
from uring.core.recipes.rings.copies import DoubtfulVnode, ReportedCopy
from uring.core.recipes.rings.fields import RESERVED_NAME

_COPY_KINDS = {
    "held": "served",
    "sent": "served and then sent to another worker",
    "received": "received but never served",
    "found": "data of unknown age, found in its storage",
    None: "not reported",
}


def show_rings(client: Client, settings: Settings) -> None:
    summaries = client.all_rings()
    for each in summaries:
        if error := each.get("error"):
            warn(error)
    found = [*_list_default(client), *map(_list_named, summaries)]
    rows = (list(each.values()) for each in found)
    show_list(settings, found, rows, "ring", "vnodes", "workers", "to move", "unserved")


def _list_default(client: Client) -> Iterator[dict[str, Any]]:
    if (size := client.ring_size()) is not None:
        handoffs = client.ring_handoffs()
        workers = handoffs["nodes"]
        names = {node.id for node in client.ring_nodes()} | {each["node"] for each in workers}
        yield {
            "name": RESERVED_NAME,
            "size": size,
            "workers": len(names),
            "pending": handoffs["waiting"],
            "unserved": sum(it["vnodes"] for it in workers if not it["alive"]) if names else size,
        }


def _list_named(summary: Mapping[str, Any]) -> dict[str, Any]:
    served = sum(each["vnodes"] - each["missing"] for each in summary["workers"] if each["alive"])
    running = {each["name"] for each in summary["workers"] if each["alive"]}
    served -= sum(each["vnodes"] for each in summary["orders"] if each["worker"] in running)
    return {
        "name": summary["name"],
        "size": summary["size"],
        "workers": len(summary["workers"]),
        "pending": summary["pending"],
        "unserved": summary["size"] - served,
    }


def show_ring(client: Client, settings: Settings, name: str) -> None:
    if name == RESERVED_NAME:
        _show_default(client, settings)
    else:
        summary = dict(read_summary(client, name))
        _show_named(settings, summary)
        warn_if_unread(summary)


def _show_named(settings: Settings, summary: Mapping[str, Any]) -> None:
    status = named_status(summary)
    if settings.json:
        show_json(summary)
        return
    has_backup = any(each.get("backup") for each in summary["workers"])
    rows = (
        (
            each["name"],
            _worker_state(each, summary),
            each["weight"],
            _holding(each, summary),
            each["target"],
            *([_backup_age(each)] if has_backup else []),
            each["value"] or None,
            as_text(each["ranges"]) or None,
        )
        for each in summary["workers"]
    )
    backup = ["backup"] if has_backup else []
    show_table(rows, "worker", "state", "weight", "holds", "target", *backup, "value", "vnodes")
    if status.is_settled:
        show_text(settled_text(summary["name"]))
    elif status.pending:
        show_text(f"{status.pending} of {summary['size']} vnodes still have to move:")
    for line in describe_remaining(status):
        show_text(line)
    for notice in ring_notices(summary):
        for line in finding_lines(notice):
            show_text(line)
    if summary["routing"]:
        show_routing("ring", summary)


def _backup_age(worker: Mapping[str, Any]) -> str:
    age = (worker["backup"] or {}).get("age")
    return "unknown" if age is None else f"{age:.0f} s ago"


def _holding(worker: Mapping[str, Any], ring: Mapping[str, Any]) -> int | str:
    """Return how many vnodes a worker holds.  Any worker may have those that are suspended."""
    count: int = worker["vnodes"]
    if not ring["suspended"]:
        return count
    return f"at least {count}" if count else "unknown"


def _worker_state(worker: Mapping[str, Any], ring: Mapping[str, Any]) -> str:
    if not worker["alive"]:
        return "down"
    for state in ("waiting", "loading"):
        if any(each["worker"] == worker["name"] for each in orders_in(ring, state)):
            return state
    if not worker["weight"]:
        return "leaving" if worker["vnodes"] else "drained"
    if any(move["target"] == worker["name"] for move in ring["moves"]):
        return "receiving"
    if any(move["source"] == worker["name"] for move in ring["moves"]):
        return "sending"
    return "running"


def _show_default(client: Client, settings: Settings) -> None:
    nodes = client.ring_nodes()
    handoffs = read_handoffs(client)
    status = default_status(client, handoffs)
    owned = {each["node"]: each["vnodes"] for each in handoffs["nodes"]}
    held = _holders(nodes, handoffs["handoffs"]) if 0 < status.pending <= HANDOFFS_MAX else {}
    if settings.json:
        found: list[dict[str, Any]] = [{"id": node.id, "vnodes": node.vnodes} for node in nodes]
        for each in found:
            if status.pending and each["id"] in owned:
                each["owned"] = owned[each["id"]]
            if held:
                each["held"] = held[each["id"]]
        show_json(found)
        return
    assigned = {node.id: (len(node.vnodes), as_text(ranges(node.vnodes))) for node in nodes}
    if held:
        rows = (
            (name, *assigned.get(name, (0, None)), as_text(ranges(vnodes)) or None)
            for name, vnodes in held.items()
        )
        show_table(rows, "node", "load", "assigned", "holds now")
    else:
        show_table(((name, *cells) for name, cells in assigned.items()), "node", "load", "vnodes")
    if status.pending:
        owners = ", ".join(f"{name} owns {count}" for name, count in owned.items())
        show_text(f"{status.pending} vnodes have not moved to their assigned node yet: {owners}")
    for line in describe_remaining(status):
        show_text(line)


def _holders(
    nodes: Sequence[RingNode], handoffs: Sequence[Mapping[str, Any]]
) -> dict[str, list[int]]:
    """Return the vnodes that each node holds now, including the nodes that were removed."""
    moving = {each["vnode"] for each in handoffs}
    held = {node.id: set(node.vnodes) - moving for node in nodes}
    for each in handoffs:
        held.setdefault(each["owner"], set()).add(each["vnode"])
    return {name: sorted(vnodes) for name, vnodes in held.items()}


def settled_text(name: str) -> str:
    return f"all vnodes of the ring {name!r} are in place"


def leftovers_text(status: RingStatus) -> str:
    return (
        f"all vnodes have moved; the previous copies of {status.leftovers} are still to be "
        "confirmed or dropped"
    )


def describe_remaining(status: RingStatus) -> Iterator[str]:
    """Yield lines with the pending moves and the problems."""
    for move in status.moves:
        parties = f"from {move['source'] or 'nobody'} to {move['target'] or 'nobody'}"
        yield f"  {move['vnodes']} {parties}: {as_text(move['ranges'])}"
    unlisted = status.pending - sum(move["vnodes"] for move in status.moves)
    if unlisted > 0:
        yield f"  and {unlisted} more"
    yield from status.problems
    if status.loading:
        yield loading_text(status.loading)
    elif status.has_only_leftovers:
        yield leftovers_text(status)
    elif not (status.is_settled or status.pending or status.problems):
        yield "the workers are still opening their new vnodes, or dropping their old copies"


def show_recovery_plan(
    settings: Settings, name: str, doubtful: Sequence[DoubtfulVnode], prefer: str | None
) -> None:
    """Print what a forced recovery would do, combining the vnodes that have the same lines."""
    if settings.json:
        show_json({"ring": name, "doubtful": doubtful})
        return
    groups: dict[tuple[str, ...], list[int]] = {}
    for each in doubtful:
        lines = (_outcome(each), *map(_describe_copy, each["copies"]))
        groups.setdefault(lines, []).append(each["vnode"])
    for (outcome, *copies), numbers in groups.items():
        show_text(f"{describe_vnodes(numbers)}: {outcome}")
        for line in copies:
            show_text(f"  {line}")
    if doubtful and all(each["outcome"] == "unknown" for each in doubtful):
        show_text("nothing has changed; start or abandon the missing workers, and run this again")
    elif prefer is None and (choices := describe_choices(name, doubtful)):
        show_text(f"nothing has changed; {choices}")
    elif doubtful:
        preference = () if prefer is None else ("--prefer", prefer)
        command = ring_command("recover", name, "--force", *preference)
        show_text(f"nothing has changed; to go ahead, run: {command}")
    else:
        show_text(f"no vnode of the ring {name!r} is doubtful, so --force is not needed")


def describe_choices(name: str, doubtful: Sequence[DoubtfulVnode]) -> str:
    """Return how to decide the contested vnodes, or "" if there are none."""
    contested = [each for each in doubtful if each["outcome"] == "contested"]
    if not contested:
        return ""
    workers = sorted({copy["worker"] for each in contested for copy in each["copies"]})
    return (
        f"two rings of this name have had {describe_vnodes(each['vnode'] for each in contested)}, "
        "as after a cluster was rebuilt, or with another cluster's disk.  There are copies on "
        f"{', '.join(workers)}.  Start a worker that has the right data, and run: "
        f"{ring_command('recover', name, '--force', '--prefer', 'WORKER')}"
    )


def describe_vnodes(numbers: Iterable[int]) -> str:
    ordered = sorted(numbers)
    return f"vnode{'s' * (len(ordered) != 1)} {as_text(ranges(ordered))}"


def _outcome(vnode: DoubtfulVnode) -> str:
    if vnode["outcome"] == "copy":
        return f"--force would choose the copy on {vnode['choice']}"
    if vnode["outcome"] == "backup":
        return "--force would load it from the backup, as was ordered earlier"
    if vnode["outcome"] == "contested":
        return "--force would not choose between two rings of this name, unless --prefer does"
    if vnode["outcome"] == "empty":
        return "no worker has a copy, so --force would resume without data"
    return "undecided until the workers report their copies; all of them should be running"


def _describe_copy(copy: ReportedCopy) -> str:
    facts = [_COPY_KINDS.get(copy["kind"], str(copy["kind"]))]
    if copy["generation"] is not None:
        facts.append(f"generation {copy['generation']}")
    if copy["is_from_original_ring"]:
        facts.append("from another ring of this name")
    if copy["status"] is not None:
        facts.append(f"listed as {copy['status']}")
    return f"{copy['worker']}: {', '.join(facts)}"


def show_plan(settings: Settings, found: Mapping[str, Any]) -> None:
    if settings.json:
        show_json(found)
        return
    before = found["loads"]["before"]
    after = found["loads"]["after"]
    moved = _given_away(found["relocations"])
    rows = [
        (name, before.get(name, 0), after.get(name, 0), moved.get(name, 0))
        for name in dict.fromkeys((*before, *after))
    ]
    show_table(rows, "node", "before", "after", "gives")
    show_text(f"{found['moves']} vnodes move; the minimum is {found['minimum']}")
    if "ring" in found["plan"]:  # a named ring, which has no replicas
        if found["plan"]["add"]:
            show_text("this plan cannot be committed; to add a worker, start it")
        return
    clashes = found["violations"]
    show_text(
        f"{clashes['before']} vnodes have a node twice among their replicas, "
        f"{clashes['after']} afterwards"
    )


def _given_away(relocations: Mapping[str, Any]) -> dict[str, int]:
    """Return how many vnodes each node gives to others."""
    return {
        source: sum(map(count_in, moves["destinations"].values()))
        for source, moves in relocations.items()
    }
