"""Keeps a new, empty ring from serving the tenants of a lost one without their files."""

from __future__ import annotations

from uring.client.named_rings.membership.session import Session
from uring.client.named_rings.orders.source_calls import SourceCalls
from uring.client.named_rings.resources import Resources
from uring.client.workers.errors import StepFailed
from uring.core.recipes.rings import RingState, ring_command


class NewRingGuard:
    def __init__(self, resources: Resources, calls: SourceCalls) -> None:
        self._resources = resources
        self._calls = calls
        self._has_predecessor = False

    def objection(self, state: RingState) -> str:
        if not (self._has_predecessor and state.is_unused):
            return ""
        command = ring_command("recover", state.name, "--from", "BACKUP", "--everything")
        return (
            "this new ring stays closed, because its backup belongs to an earlier ring of that "
            f"name.  If that is gone for good, load its files with: {command}.  To start empty, "
            "give backup= an empty folder or prefix"
        )

    async def check(self, session: Session) -> None:
        """Raise StepFailed unless new vnodes may begin.  Read the ring again afterwards."""
        state = session.state
        calls = self._calls
        if not (calls.has_source and state.is_unused):
            return
        if await calls.run(lambda source: source.has_files()):
            return
        try:
            self._has_predecessor = await calls.read_backup(
                lambda source: source.is_of_earlier_ring(state.lineages), lambda: session.is_active
            )
        except StepFailed as error:
            session.check()
            if not self._has_predecessor:
                text = "{subject} starts empty, although it cannot look into its backup: {error}"
                self._resources.runtime.log.warn(text, subject=self._resources.subject, error=error)
        if objection := self.objection(session.state):
            raise StepFailed(objection)
