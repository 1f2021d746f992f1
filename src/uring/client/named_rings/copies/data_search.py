"""Finds data that a worker's marks do not know, such as files from a continuous backup.

Such data gets an ID in its vnode's mark, which keeps it from being deleted.  That happens only when
an operator steps in.  A handoff never searches, and a plain recovery keeps nothing, because the
leftovers of a backup tool would then block the ring.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from uring.client.named_rings.membership.session import Session
from uring.client.named_rings.resources import Resources
from uring.client.workers.errors import StepFailed
from uring.core.recipes.rings import ID_BYTES, PROVISIONAL, Mark

ANSWER_SECONDS = 8.0
"""How long a search waits for one call of ``has_data``."""


class DataSearch:
    def __init__(self, resources: Resources) -> None:
        self._resources = resources

    async def before_join(self, marks: Sequence[Mark]) -> dict[int, Mark]:
        """Return the new marks of the vnodes that have found data.  No task may be running."""
        resources = self._resources
        blank = [it for it, mark in enumerate(marks) if mark.is_blank and resources.is_free(it)]
        found = await resources.storage.find_data(blank)
        return self._updated(marks, dict.fromkeys(found, True))

    async def keep_data(self, session: Session, numbers: Iterable[int]) -> set[int]:
        """Search some claimed vnodes, and return those whose data is kept from now on."""
        directory = self._resources.directory
        answers = await self._ask(session, self._searchable(session, numbers))
        await directory.mark(self._updated(directory.marks, answers))
        return {number for number, has_data in answers.items() if has_data}

    async def marks_to_report(self, session: Session) -> list[Mark]:
        """Search all vnodes, and return their marks.  The caller must sync the directory."""
        resources = self._resources
        directory = resources.directory
        state = session.state
        unclaimed = (it for it in range(len(state.vnodes)) if it not in resources.claims)
        numbers = self._searchable(session, unclaimed)
        resources.claims.claim(numbers)
        try:
            marks = self._updated(directory.marks, await self._ask(session, numbers))
            provisional = {
                number: replace(mark, found=PROVISIONAL)
                for number, mark in marks.items()
                if mark.found
                and not directory.marks[number].found
                and not (state.record.keeps_found or state.vnodes[number].is_disputed)
            }
            directory.set_marks({it: mark for it, mark in marks.items() if it not in provisional})
        finally:
            resources.claims.release(numbers)
        return [provisional.get(number, mark) for number, mark in enumerate(directory.marks)]

    def _searchable(self, session: Session, numbers: Iterable[int]) -> list[int]:
        resources = self._resources
        if not (session.state.record.hold and resources.storage.can_find_data):
            return []
        return [number for number in numbers if resources.directory.marks[number].is_blank]

    async def _ask(self, session: Session, numbers: Iterable[int]) -> dict[int, bool]:
        return {number: await self._has_data(session, number) for number in numbers}

    async def _has_data(self, session: Session, number: int) -> bool:
        resources = self._resources
        storage = resources.storage
        session.check()
        if number in storage.busy:
            raise StepFailed(f"{storage.busy[number]} of vnode {number} has not returned")
        asking = storage.has_data(number, resources.changes.wake)
        if not await resources.changes.until(lambda: number not in storage.busy, ANSWER_SECONDS):
            raise StepFailed(f"has_data of vnode {number} has not returned in {ANSWER_SECONDS:g} s")
        return bool(asking.result())

    def _updated(self, marks: Sequence[Mark], answers: Mapping[int, bool]) -> dict[int, Mark]:
        """Return the marks that match the answers.  Data that was found before keeps its ID."""
        new_id = self._resources.runtime.random_bytes(ID_BYTES).hex()
        return {
            number: replace(
                marks[number], found=(marks[number].found or new_id) if has_data else ""
            )
            for number, has_data in answers.items()
        }
