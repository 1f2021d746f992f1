"""Says what ``uring ring recover --force`` gives up, and asks first."""

import time
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

from uring.cli import exit_codes
from uring.cli.confirmation import confirm
from uring.cli.exit_codes import Stop
from uring.cli.progress import warn
from uring.cli.rings.output import describe_choices, describe_vnodes
from uring.cli.rings.status import read_summary
from uring.client.named_rings.ring import RETURN_SECONDS
from uring.client.sync import Client
from uring.core.recipes.rings.advice import ring_command
from uring.core.recipes.rings.copies import DoubtfulVnode

if TYPE_CHECKING:
    from uring.core.named_rings.summary import Summary

_POLL_SECONDS = 0.5


class _Replacement(NamedTuple):
    """The worker whose copy of a vnode would be given up, and the one whose copy would be used."""

    loser: str
    winner: str


def review_forcing(client: Client, name: str, prefer: str | None, yes: bool) -> list[DoubtfulVnode]:
    """Return the plan of a forced recovery.  Exit if the user declines what it gives up."""
    plan = _read_plan(client, name, prefer)
    if choices := describe_choices(name, plan):
        if prefer is None:
            raise Stop(exit_codes.CONFLICT, f"nothing was changed, because {choices}")
        warn(f"{prefer} does not decide all vnodes: {choices}")
    for line in _describe_losses(plan, read_summary(client, name)) if plan else ():
        warn(line)
    # Even an empty plan is asked about, because a worker can return before the recovery.
    if not yes:
        confirm("force a recovery, which can give up writes", "nothing was changed")
    return plan


def _read_plan(client: Client, name: str, prefer: str | None) -> list[DoubtfulVnode]:
    """Wait for returning workers, because the recovery would, and could then decide otherwise."""
    deadline = time.monotonic() + RETURN_SECONDS
    while True:
        # The ring can be missing, if its first worker has yet to create it again.
        exists = any(each["name"] == name for each in client.all_rings())
        plan = client.ring(name).plan_recovery(prefer) if exists else []
        is_decided = exists and all(each["outcome"] != "unknown" for each in plan)
        if is_decided or time.monotonic() >= deadline:
            return plan
        time.sleep(_POLL_SECONDS)


def _owners(summary: Summary) -> dict[int, str]:
    return {
        vnode: worker["name"]
        for worker in summary["workers"]
        for first, last in worker["ranges"]
        for vnode in range(first, last + 1)
    }


def _describe_losses(plan: Sequence[DoubtfulVnode], summary: Summary) -> Iterator[str]:
    owners = _owners(summary)
    served: dict[_Replacement, list[int]] = {}
    restored: dict[_Replacement, list[int]] = {}
    for each in plan:
        for copy in each["copies"]:
            if each["choice"] is None or each["choice"] == copy["worker"]:
                continue
            replacement = _Replacement(loser=copy["worker"], winner=each["choice"])
            if owners.get(each["vnode"]) == copy["worker"]:
                served.setdefault(replacement, []).append(each["vnode"])
            elif copy["kind"] == "found":
                restored.setdefault(replacement, []).append(each["vnode"])
    for (loser, winner), vnodes in served.items():
        yield (
            f"{loser} is serving {describe_vnodes(vnodes)}, and the copies on {winner} would "
            "replace its own.  That rolls back every write that they lack"
        )
    for (loser, winner), vnodes in restored.items():
        command = ring_command("recover", summary["name"], "--force", "--prefer", loser)
        yield (
            f"the restored files of {describe_vnodes(vnodes)} on {loser} would lose to the copies "
            f"on {winner}, which may be older.  To serve the restored files, run: {command}"
        )
    if empty := [each["vnode"] for each in plan if each["outcome"] == "empty"]:
        yield f"{describe_vnodes(empty)} would start empty, because no worker has a copy"


def started_empty(plan: Sequence[DoubtfulVnode], summary: Summary) -> list[int]:
    """Return the vnodes that a forced recovery has resumed without data."""
    owners = _owners(summary)
    return [it["vnode"] for it in plan if it["outcome"] == "empty" and it["vnode"] in owners]
