"""Requests for named rings: those of operators, and those that ``client.ring``'s workers send."""

from __future__ import annotations

from typing import Annotated, Any, TypeAlias

from msgspec import Meta

from uring.core.auth.permissions import ADMIN, Permission
from uring.core.engine.interface import Engine
from uring.core.named_rings import changes, recovery
from uring.core.named_rings.draft import Draft
from uring.core.named_rings.store import PREFIX, NamedRing
from uring.core.named_rings.summary import read_summaries
from uring.core.recipes import rings
from uring.core.recipes.rings import (
    SIZE_MAX,
    VALUE_BYTES_MAX,
    Generation,
    Instance,
    Mark,
    Memory,
    Parties,
    Process,
    RunLength,
    WorkerName,
)
from uring.core.ring.plans import WEIGHT_MAX
from uring.errors import BadRequest
from uring.request_handlers.arguments import (
    Arguments,
    ChangingTask,
    Id,
    LeaseId,
    Outcome,
    ReadingTask,
    Revision,
    Ttl,
)

Number: TypeAlias = Annotated[int, Meta(ge=0, lt=SIZE_MAX)]
Vnodes: TypeAlias = Annotated[list[tuple[Number, Generation]], Meta(max_length=SIZE_MAX)]
CHANGE = Permission("write", ((PREFIX, b""),))


def open_ring(engine: Engine, name: str) -> NamedRing:
    if not name:
        raise BadRequest("the ring's name is missing")
    if problem := rings.name_problem(name):
        raise BadRequest(problem)
    return NamedRing(engine, name)


class OfRing(Arguments, frozen=True, kw_only=True):
    ring: str = ""
    """The ring's name.  In REST, it is a part of the path."""

    def open(self, engine: Engine) -> NamedRing:
        return open_ring(engine, self.ring)


class GetRings(ReadingTask, frozen=True):
    """Summarize each named ring."""

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        return 200, await read_summaries(engine, is_stale), None


class GetRing(OfRing, ReadingTask, frozen=True):
    """Summarize one named ring."""

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        (summary,) = await read_summaries(engine, is_stale, self.open(engine).name)
        return 200, summary, None


class GetRingState(OfRing, ReadingTask, frozen=True):
    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        return 200, await self.open(engine).read(is_stale), None


class NamedRingChange(OfRing, ChangingTask, frozen=True):
    """A request that changes an existing ring."""

    def apply(self, draft: Draft) -> dict[str, Any] | None:
        raise NotImplementedError

    async def run(self, engine: Engine) -> Outcome:
        engine.require(CHANGE)
        return 200, await self.open(engine).change(self.apply) or {}, None


class CreateRing(OfRing, ChangingTask, frozen=True):
    size: RunLength
    hold: bool = True

    async def run(self, engine: Engine) -> Outcome:
        def check(draft: Draft) -> None:
            changes.check_definition(draft, self.size, self.hold, "neither can be changed")

        engine.require(CHANGE)
        await self.open(engine).change(check, create=(self.size, self.hold))
        return 200, {"size": self.size, "hold": self.hold}, None


class AbandonWorker(OfRing, ChangingTask, frozen=True):
    worker: WorkerName

    async def run(self, engine: Engine) -> Outcome:
        engine.require(CHANGE)
        ring = self.open(engine)
        # Without hold, the workers abandon their dead peers themselves.
        if (await ring.read()).record.hold:
            engine.require(ADMIN)
        count = await ring.change(lambda draft: changes.abandon(draft, self.worker))
        return 200, {"vnodes": count}, None


class RecoverRing(NamedRingChange, frozen=True):
    """Resume the suspended vnodes of a named ring, as far as their owners are known."""

    force: bool = False

    def apply(self, draft: Draft) -> dict[str, Any]:
        recovery.recover(draft, self.force)
        return {"suspended": len(draft.suspended())}

    async def run(self, engine: Engine) -> Outcome:
        engine.require(ADMIN)
        return await super().run(engine)


class JoinRing(OfRing, ChangingTask, frozen=True):
    worker: WorkerName
    instance: Instance
    lease: Id
    ttl: Ttl
    weight: Annotated[int, Meta(ge=0, le=WEIGHT_MAX)]
    address: Annotated[str, Meta(min_length=1, max_length=300)]
    value: Annotated[str, Meta(max_length=VALUE_BYTES_MAX)] = ""
    memory: Memory | None = None
    held: Annotated[list[Number], Meta(max_length=SIZE_MAX)] = []

    async def run(self, engine: Engine) -> Outcome:
        def join(draft: Draft) -> None:
            process = Process(draft.state.record.cluster, self.lease, self.address, self.value)
            applicant = changes.Applicant(
                self.worker, self.instance, self.weight, self.ttl, process, self.memory, self.held
            )
            changes.join(draft, applicant)

        engine.require(CHANGE)
        ring = self.open(engine)
        # A worker that remembers the ring creates it again in an empty cluster.
        create = None if self.memory is None else (self.memory.size, self.memory.hold)
        await ring.change(join, create)
        return 200, {"secret": await ring.secret()}, None


class LeaveRing(NamedRingChange, frozen=True):
    worker: WorkerName
    instance: Instance
    lease: LeaseId = 0

    def apply(self, draft: Draft) -> dict[str, Any]:
        return {"left": changes.leave(draft, self.worker, self.instance, self.lease)}


class BeginVnodes(NamedRingChange, frozen=True):
    worker: WorkerName
    lease: Id
    vnodes: Vnodes

    def apply(self, draft: Draft) -> None:
        changes.begin(draft, self.worker, self.lease, self.vnodes)


class CommitHandoffs(NamedRingChange, frozen=True):
    parties: Parties
    vnodes: Vnodes

    def apply(self, draft: Draft) -> None:
        changes.commit(draft, self.parties, self.vnodes)


class AnnounceProgress(NamedRingChange, frozen=True):
    worker: WorkerName
    lease: Id
    missing: Vnodes
    settled: Revision

    def apply(self, draft: Draft) -> None:
        changes.announce(draft, self.worker, self.lease, self.missing, self.settled)


class ReportMarks(NamedRingChange, frozen=True):
    worker: WorkerName
    lease: Id
    epoch: Revision
    marks: Annotated[list[tuple[RunLength, Mark]], Meta(max_length=SIZE_MAX)]

    def apply(self, draft: Draft) -> None:
        recovery.report(draft, self.worker, self.lease, self.epoch, self.marks)


COMMANDS = (GetRings, GetRing, RecoverRing)
"""The WebSocket commands that exist only for named rings."""

WORKER_REQUESTS: dict[str, type[ChangingTask]] = {
    "join": JoinRing,
    "leave": LeaveRing,
    "begin": BeginVnodes,
    "commit": CommitHandoffs,
    "announce": AnnounceProgress,
    "report": ReportMarks,
}
"""The requests that only workers send, by the last segment of their route."""
