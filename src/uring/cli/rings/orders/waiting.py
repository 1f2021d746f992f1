"""Follows orders until their vnodes are served, or cannot be."""

import time
from collections.abc import Callable, Collection, Mapping
from typing import Any

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.output import show_json, show_text
from uring.cli.progress import progress_bar, warn
from uring.cli.rings.orders.ordering import poll_delays
from uring.cli.rings.output import describe_vnodes
from uring.cli.rings.status import named_problems, read_summary
from uring.cli.settings import Settings
from uring.client.internal import ring_state_of
from uring.client.sync import Client, Ring
from uring.core.recipes.rings.state import RingState
from uring.errors import Unavailable

RETRY_SECONDS = 10.0
"""How long every remaining load may fail, or lack a worker.  That covers a retry or a restart."""
STALL_SECONDS = 60.0
"""How long nothing may open while some loads fail, or the cluster does not respond."""
SETTLE_SECONDS = 3.0


def show_outcome(
    client: Client,
    settings: Settings,
    ring: Ring,
    vnodes: Collection[int],
    state: RingState,
    result: Mapping[str, Any],
) -> None:
    """Raises Stop unless ``vnodes`` are open in the ``state`` from :func:`wait_for`."""
    lacks_workers = not state.members
    closed = _closed(state, vnodes)
    summary = read_summary(client, ring.name) if closed else _read_when_settled(client, ring)
    if settings.json:
        outcome = {"ring": ring.name, "served": not closed, "closed": sorted(closed)}
        show_json({**outcome, **result, "state": summary})
    elif lacks_workers:
        show_text("now start the workers, which load the vnodes before they serve them")
    else:
        if not closed:
            is_all = len(vnodes) == len(state.vnodes)
            show_text("all vnodes are served" if is_all else f"serving {describe_vnodes(vnodes)}")
        for line in named_problems(summary):
            show_text(line)
    if closed and not lacks_workers:
        raise Stop(
            exit_codes.CONFLICT,
            f"not serving {describe_vnodes(closed)}; the workers keep trying, and uring doctor "
            "says what to do",
        )


def _read_when_settled(client: Client, ring: Ring) -> Mapping[str, Any]:
    """The workers need a moment to list their replaced files, and to withdraw old problems."""
    deadline = time.monotonic() + SETTLE_SECONDS
    delays = poll_delays()
    while True:
        summary = read_summary(client, ring.name)
        backups = filter(None, (each["backup"] for each in summary["workers"]))
        # A backup with an ID is open, and needs minutes to catch up with large vnodes.
        has_problems = summary["stuck"] or any(it["failing"] and not it["id"] for it in backups)
        if (summary["settled"] and not has_problems) or time.monotonic() >= deadline:
            return summary
        time.sleep(next(delays))


def wait_for(
    ring: Ring,
    vnodes: Collection[int],
    is_hopeless: Callable[[RingState], bool] = lambda state: False,
) -> RingState:
    """Return the state in which ``vnodes`` are served, or in which waiting is pointless."""
    state = ring_state_of(ring)
    if not state.members:
        return state
    delays = poll_delays()
    closed = _closed(state, vnodes)
    opened_at = time.monotonic()
    hopeful_at = opened_at
    is_reported = False
    with progress_bar("loading", len(closed), "vnodes") as advance:
        while closed:
            time.sleep(next(delays))
            now = time.monotonic()
            is_stalled = now >= opened_at + STALL_SECONDS
            try:
                state = ring_state_of(ring)
            except Unavailable:
                if is_stalled:
                    raise
                continue
            before = len(closed)
            closed = _closed(state, vnodes)
            advance(before - len(closed))
            waiting = closed.intersection(state.waiting)
            if closed.intersection(state.orders) - waiting:
                hopeful_at = now
            if len(closed) < before:
                opened_at = now
            elif now >= hopeful_at + RETRY_SECONDS or (
                waiting and (is_stalled or is_hopeless(state))
            ):
                break
            elif is_stalled and not is_reported:
                is_reported = True
                warn(f"still loading {describe_vnodes(closed)}; uring doctor shows any obstacle")
    return state


def _closed(state: RingState, vnodes: Collection[int]) -> set[int]:
    def is_served(number: int) -> bool:
        vnode = state.vnodes[number]
        has_owner = vnode.phase == "begun" and state.names.get(vnode.owner) in state.processes
        return has_owner and vnode.order is None and number not in state.all_missing

    return {number for number in vnodes if not is_served(number)}
