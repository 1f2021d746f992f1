"""Requests for vnode handoffs that use explicit transfers (:mod:`uring.core.mring.transfers`).

A class with the same name as one in ``mring.py`` extends that request, and replaces it in the
protocol.
"""

from __future__ import annotations

from typing import Annotated, Any, TypeAlias

from msgspec import UNSET, Meta, UnsetType
from msgspec.structs import asdict

from uring.core.auth.permissions import ADMIN
from uring.core.engine.interface import Engine
from uring.core.mring import transfers
from uring.core.mring.rings import Rings
from uring.errors import BadRequest
from uring.request_handlers.arguments import ChangingTask, LeaseId, Outcome, Revision
from uring.request_handlers.rings import mring as ring

Count: TypeAlias = Annotated[int, Meta(ge=1, le=transfers.LIMIT_MAX)]


def _show_transfer(handoff: dict[str, Any], found: transfers.Transfers) -> None:
    """If the vnode's owner has begun a transfer, add the transfer's state to ``handoff``.

    This includes a transfer that can no longer finish and must be cancelled.

    ``found`` must have been read before the ring that ``handoff`` comes from.  Otherwise, a handoff
    that finishes between the two reads would appear to have been cancelled.
    """
    began, transfer = found.by_vnode.get(handoff["vnode"], (0, None))
    if transfer is not None and transfer.source == handoff["owner"]:
        handoff.setdefault("address", "")
        handoff.update(state="transferring", began=began)


class GetVnode(ring.GetVnode, frozen=True):
    """Read a vnode's owner and its assigned node."""

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        if self.is_named:
            return await super().run(engine, is_stale)
        found = await transfers.read_transfers(Rings(engine), is_stale)
        status, vnode, error = await super().run(engine, is_stale)
        _show_transfer(vnode, found)
        return status, vnode, error


class GetHandoffs(ring.GetHandoffs, frozen=True):
    """Read the workers, unfinished handoffs, and transfer limits."""

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        if self.is_named:
            return await super().run(engine, is_stale)
        found = await transfers.read_transfers(Rings(engine), is_stale)
        status, page, error = await super().run(engine, is_stale)
        for handoff in page["handoffs"]:
            _show_transfer(handoff, found)
        return status, {**page, "limits": asdict(found.limits)}, error


class Join(ring.Join, frozen=True):
    """Join as a node that takes part in handoffs."""

    async def run(self, engine: Engine) -> Outcome:
        status, lease, error = await super().run(engine)
        return status, {**lease, "revision": (await Rings(engine).read()).revision}, error


class Limit(ChangingTask, frozen=True):
    """Limit the number of concurrent transfers."""

    per_node: Count
    in_all: Count

    async def run(self, engine: Engine) -> Outcome:
        engine.require(ADMIN)
        limits = transfers.Limits(self.per_node, self.in_all)
        await transfers.set_limits(Rings(engine), limits)
        return 200, asdict(limits), None


class BeginHandoff(ChangingTask, frozen=True):
    """Start transferring a vnode to its assigned node."""

    vnode: ring.Vnode
    lease: LeaseId

    async def run(self, engine: Engine) -> Outcome:
        engine.require(ring.CHANGE)
        await transfers.begin(Rings(engine), self.vnode, self.lease)
        return await GetVnode(self.vnode).run(engine)


class CancelHandoff(ChangingTask, frozen=True):
    """Cancel a transfer without changing the owner."""

    vnode: ring.Vnode
    lease: LeaseId
    began: Revision

    async def run(self, engine: Engine) -> Outcome:
        engine.require(ring.CHANGE)
        await transfers.cancel(Rings(engine), self.vnode, self.lease, self.began)
        return await GetVnode(self.vnode).run(engine)


class FinishHandoff(ChangingTask, frozen=True):
    """Make the assigned node the owner.  After BeginHandoff, send ``began``, not ``joined``."""

    vnode: ring.Vnode
    lease: LeaseId
    joined: Revision | UnsetType = UNSET
    began: Revision | UnsetType = UNSET

    async def run(self, engine: Engine) -> Outcome:
        if self.joined is not UNSET:
            return await ring.FinishHandoff(self.vnode, self.lease, self.joined).run(engine)
        if self.began is UNSET:
            raise BadRequest("FinishHandoff needs the field joined of the unfinished handoff")
        engine.require(ring.CHANGE)
        await transfers.finish(Rings(engine), self.vnode, self.lease, self.began)
        return await GetVnode(self.vnode).run(engine)


COMMANDS = (GetVnode, GetHandoffs, Join, Limit, BeginHandoff, CancelHandoff, FinishHandoff)
