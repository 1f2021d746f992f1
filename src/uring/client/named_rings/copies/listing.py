"""Keeps the cluster's list of copies in line with a worker's marks."""

from __future__ import annotations

import math

from uring.client.named_rings.membership.session import Session
from uring.client.named_rings.resources import Resources
from uring.client.named_rings.rules import Action, Situation
from uring.core.recipes.rings import RingState

GATHER_SECONDS = 1.0
"""How long changes are collected while vnodes move.  Each request makes all workers read the ring,
so one for every batch would slow a move down by a third."""


class Listing:
    """Collects the changes that are due, so that one request covers them all."""

    def __init__(self, resources: Resources) -> None:
        self._resources = resources
        self._held: dict[int, tuple[int, int, str]] = {}
        self._gone: dict[int, tuple[int, str]] = {}
        self._found: dict[int, tuple[int, str]] = {}
        self._disputed: dict[int, tuple[int, int]] = {}
        self._since = math.inf
        self._is_disputing = False

    @property
    def is_disputing(self) -> bool:
        return self._is_disputing or bool(self._disputed)

    def due_at(self, state: RingState, now: float) -> float:
        """Return when the next request is due, or infinity if none is needed."""
        if not (self._held or self._gone or self._found or self._disputed):
            self._since = math.inf
            return math.inf
        self._since = min(self._since, now)
        vnodes = (state.vnodes[number] for number in self._held)
        is_urgent = self._disputed or any(each.owner != each.target for each in vnodes)
        # After the last commit, vnodes that are being opened or dropped still add their changes.
        expects_more = state.pending or self._resources.claims
        return now if is_urgent or not expects_more else self._since + GATHER_SECONDS

    def consider(
        self, state: RingState, number: int, situation: Situation, action: Action, is_served: bool
    ) -> None:
        """Note what the cluster must be told about an unclaimed vnode."""
        vnode = situation.vnode
        for changes in (self._held, self._gone, self._found, self._disputed):
            changes.pop(number, None)
        if action is Action.DISPUTE:
            self._disputed[number] = number, vnode.token
        if is_served and any(each.awaits_confirmation for each in vnode.copies):
            self._held[number] = number, vnode.token, situation.mark.transfer
        listed = vnode.copy_of(situation.slot)
        if listed is not None and situation.status is None:
            self._gone[number] = number, listed.id
        is_unlisted = situation.status is None and not situation.is_usable
        if situation.mark.found and is_unlisted and state.knows_found:
            self._found[number] = number, situation.mark.found

    async def send(self, session: Session) -> None:
        resources = self._resources
        held = self._held
        gone = self._gone
        found = self._found
        disputed = self._disputed
        self._held = {}
        self._gone = {}
        self._found = {}
        self._disputed = {}
        self._since = math.inf
        self._is_disputing = bool(disputed)
        fields = {"found": list(found.values())} if found else {}  # older nodes reject the field
        try:
            # After a power cut, the disk must not contradict what the cluster has been told.
            await resources.directory.sync()
            await resources.calls.step(
                "UpdateCopies",
                worker=resources.name,
                lease=session.lease.id,
                held=list(held.values()),
                gone=list(gone.values()),
                disputed=list(disputed.values()),
                **fields,
            )
            await session.read()
        finally:
            self._is_disputing = False
            resources.changes.touch([*held, *gone, *found, *disputed])
