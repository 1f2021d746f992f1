"""The parts of a worker that its tasks share.  Each part looks after its own state."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from uring.client.named_rings import rules
from uring.client.named_rings.calls import RingCalls
from uring.client.named_rings.directory.directory import Directory
from uring.client.named_rings.follower import RingFollower
from uring.client.named_rings.membership.session import Session
from uring.client.named_rings.options import JoinOptions
from uring.client.named_rings.router_hooks import RouterHooks
from uring.client.named_rings.serving.gates import Gates
from uring.client.named_rings.storage.storage import Storage, VnodeStorage
from uring.client.named_rings.tasks.changes import Changes
from uring.client.named_rings.tasks.claims import Claims
from uring.client.problems import Problem, ProblemGroup
from uring.client.workers.errors import StepFailed
from uring.client.workers.reports import Reports
from uring.core.recipes.problems import Topic, ring_worker_subject
from uring.core.recipes.rings import Mark
from uring.core.recipes.routers import ring_reports_prefix

if TYPE_CHECKING:
    from uring.client.context import Context


class Resources:
    def __init__(
        self,
        context: Context,
        ring: str,
        options: JoinOptions,
        storage: VnodeStorage,
        hooks: RouterHooks | None = None,
    ) -> None:
        runtime = context.runtime
        configuration = context.configuration
        in_loop = runtime.threadsafe() if runtime.has_blocking_work else runtime.call_soon
        self.context = context
        self.runtime = runtime
        self.ring = ring
        self.options = options
        self.name = options.name
        self.subject = ring_worker_subject(ring, options.name)
        self.calls = RingCalls(context, ring, options.ttl)
        self.follower = RingFollower.of(context, ring)
        self.network = runtime.network(configuration.ca, configuration.certificate)
        self.directory = Directory(runtime, options.directory, ring, options.name)
        self.changes = Changes(runtime)
        self.claims = Claims(runtime, self.changes)
        self.gates = Gates(in_loop, lambda vnode: self.changes.touch([vnode]))
        self.hooks = hooks
        if hooks is None:
            self.reports = Reports(context, ring_reports_prefix(ring), options.ttl)
        else:
            self.reports = hooks.reports
            self.gates.on_revoke = hooks.lose
        self.storage = Storage(runtime, storage, self._storage_returned)
        self.may_send = True
        """False while the worker's files may be outdated, which their receiver could not tell."""

    def problems(self, text: str, topic: Topic = "") -> ProblemGroup:
        """Return a group for faults that neither a restart nor less traffic would fix."""
        problem = Problem(self.context, self.subject, fails_health=False, topic=topic)
        return ProblemGroup(problem, text)

    def _storage_returned(self, vnode: int) -> None:
        if vnode not in self.claims:
            self.changes.touch([vnode])

    def is_free(self, vnode: int) -> bool:
        return vnode not in self.claims and vnode not in self.storage.busy

    def situation(self, session: Session, vnode: int) -> rules.Situation:
        return session.situation(vnode, self.directory.marks[vnode])

    async def give_up(self, session: Session, marks: Mapping[int, Mark]) -> None:
        """Replace the marks of claimed vnodes with ones that allow their data to be deleted.

        This precedes every call of the storage's ``drop``.
        """
        for vnode in marks:
            if not rules.may_delete(self.situation(session, vnode)):
                raise StepFailed(f"the copy of vnode {vnode} must be kept")
        # Without a new mark, a worker can drop an incomplete copy even if its disk is full.
        if any(mark != self.directory.marks[vnode] for vnode, mark in marks.items()):
            await self.directory.mark(marks)
