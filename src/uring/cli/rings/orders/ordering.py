"""Checks that a ring can take orders for a backup, and sends them."""

import time
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from itertools import count
from typing import Any

import click

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.client.internal import change_ring, ring_state_of
from uring.client.named_rings.membership import EXPIRY_SECONDS
from uring.client.ring_files.backups.shared.format import Header
from uring.client.sync import Ring
from uring.core.recipes.rings.advice import ring_command
from uring.core.recipes.rings.state import RingState
from uring.errors import NotFound
from uring.utils.backoff import backoff_delay
from uring.utils.inputs.escaping import printable

POLL_SECONDS = 0.1
POLL_SECONDS_MAX = 1.0
ANNOUNCEMENT_SECONDS = 3.0
REPORT_SECONDS = 30.0


def read_state_if_any(ring: Ring) -> RingState | None:
    with suppress(NotFound):
        return ring_state_of(ring)
    return None


def check_size(header: Header, state: RingState) -> None:
    if header.size == len(state.vnodes):
        return
    text = (
        f"the backup has {header.size} vnodes, but the ring has {len(state.vnodes)}; check "
        "BACKUP and the cluster"
    )
    if state.is_unused:
        command = ring_command("delete", state.name)
        text += f".  If this new ring's size is wrong, stop its workers, and run: {command}"
    raise Stop(exit_codes.CONFLICT, text)


def send(ring: Ring, operation: str, header: Header, **fields: Any) -> list[int]:
    """Return the vnodes that then have an order."""
    fields |= {"backup": header.id, "size": header.size, "lineages": sorted(header.lineages)}
    return list(change_ring(ring, operation, **fields)["ordered"])


def poll_delays() -> Iterator[float]:
    """They grow, because reading a large ring takes processor time from its loaders."""
    return (backoff_delay(polls, POLL_SECONDS, POLL_SECONDS_MAX) for polls in count())


def poll[T](read: Callable[[], T], is_reached: Callable[[T], object], seconds: float) -> T:
    """Return what was read last, even if the time has run out."""
    deadline = time.monotonic() + seconds
    delays = poll_delays()
    while not is_reached(found := read()) and time.monotonic() < deadline:
        time.sleep(next(delays))
    return found


def wait_for_expiry(ring: Ring, workers: Collection[str]) -> None:
    """Wait for as long as the leases of dead ``workers`` can last.

    Repeating the command would not help under ``uring up``, whose node renews them when it starts.
    """
    term = None
    deadline = 0.0
    delays = poll_delays()
    while alive := sorted((state := ring_state_of(ring)).processes.keys() & workers):
        if state.term != term:  # a new leader resets each lease to its full TTL
            term = state.term
            seconds = max(state.members[each].ttl for each in alive) + EXPIRY_SECONDS
            deadline = time.monotonic() + seconds
            text = f"waiting up to {seconds:g} s for the lease of {', '.join(alive)} to expire"
            click.echo(printable(text), err=True)
        elif time.monotonic() >= deadline:
            return
        time.sleep(next(delays))


def wake_workers(ring: Ring, state: RingState) -> RingState:
    """A worker that was upgraded before the nodes has yet to say that it can load."""

    def have_answered(state: RingState) -> bool:
        return all(each.can_load for each in state.processes.values())

    if have_answered(state):
        return state
    change_ring(ring, "UpgradeRing", prepare=True)
    return poll(lambda: ring_state_of(ring), have_answered, ANNOUNCEMENT_SECONDS)
