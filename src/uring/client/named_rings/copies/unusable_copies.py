"""Tracks and reports the vnodes for which a worker lacks the data, or keeps a rival copy."""

from __future__ import annotations

from collections.abc import Collection

from uring.client.named_rings.resources import Resources
from uring.client.named_rings.rules import Action, Situation
from uring.core.recipes.rings import RingState, load_command, ring_command


class UnusableCopies:
    def __init__(self, resources: Resources) -> None:
        self.missing: dict[int, int] = {}
        """The generation of each vnode that this worker owns, but has no data for."""
        self.rivals: dict[int, str] = {}
        """The ID of each copy that this worker keeps until an operator decides."""
        self._resources = resources
        self._missing_problem = resources.problems("has missing data")
        self._rival_problem = resources.problems("keeps a rival copy", "kept")

    def consider(self, number: int, situation: Situation, action: Action) -> None:
        self.missing.pop(number, None)
        self.rivals.pop(number, None)
        if action is Action.MISSING:
            self.missing[number] = situation.vnode.generation
        elif situation.is_kept:
            self.rivals[number] = situation.mark.copy_id

    def report(self, state: RingState) -> None:
        """Report all vnodes at once.  Thousands of separate reports would block the event loop."""
        ring = self._resources.ring
        if self.missing:
            self._missing_problem.report(
                None,
                f"it owns {_describe(self.missing)}, but its directory has no current copy; start "
                f"it with its current disk, or {self._last_resort(state)}",
            )
        else:
            self._missing_problem.resolve(None)
        if self.rivals:
            command = ring_command("discard", ring, self._resources.name)
            if not state.lists_copies:
                command = f"{ring_command('upgrade', ring)}; {command}"
            text = f"another worker owns {_describe(self.rivals)}; save what you need, and run"
            self._rival_problem.report(None, f"{text}: {command}")
        else:
            self._rival_problem.resolve(None)

    def _last_resort(self, state: RingState) -> str:
        resources = self._resources
        force = f"accept a loss with: {ring_command('recover', resources.ring, '--force')}"
        if state.knows_orders and state.lists_copies and resources.storage.link.source is not None:
            load = load_command(resources.ring, resources.name)
            return f"stop it, and load all its vnodes with: {load}.  Failing that, {force}"
        condition = "" if state.knows_found else " (restored files need nodes of uring 0.12.0)"
        return f"restore a backup{condition} and {force}"

    def withdraw_problems(self) -> None:
        self._missing_problem.resolve(None)
        self._rival_problem.resolve(None)


def _describe(vnodes: Collection[int]) -> str:
    others = len(vnodes) - 1
    return f"vnode {min(vnodes)}" + (f" and {others} more" if others else "")
