"""Requests that list, add and remove cluster members, or transfer leadership."""

from twisted.internet.defer import Deferred

from uring.core.engine.interface import Engine
from uring.errors import Conflict, NotFound, StillLearning, Unavailable
from uring.request_handlers.arguments import ChangingTask, Id, Outcome, Task
from uring.request_handlers.encoding.decode import check_address


async def _learn_members(engine: Engine) -> None:
    """Wait until this node's member list is up to date.

    Without a quorum, fall back to the node's local list.  Raises Unavailable if that list does not
    include the node itself, for example while it is joining.
    """
    try:
        await engine.catch_up()
    except Unavailable:
        if engine.position().node_id not in engine.members():
            raise


class Status(Task, frozen=True):
    async def run(self, engine: Engine) -> Outcome:
        return 200, engine.status(), None


class GetNodes(Task, frozen=True):
    async def run(self, engine: Engine) -> Outcome:
        if engine.is_member and not engine.is_current():
            await _learn_members(engine)
        members = sorted(engine.members().items())
        return 200, [{"id": node_id, "address": address} for node_id, address in members], None


class GetNode(Task, frozen=True):
    id: Id

    async def run(self, engine: Engine) -> Outcome:
        address = engine.members().get(self.id)
        if address is None:
            await _learn_members(engine)
            address = engine.members().get(self.id)
        if address is None:
            return 404, None, NotFound(f"node {self.id} is not a member of this cluster")
        return 200, {"id": self.id, "address": address}, None


class MemberChange(ChangingTask, frozen=True):
    id: Id

    def apply(self, engine: Engine) -> Deferred[None]:
        raise NotImplementedError

    async def run(self, engine: Engine) -> Outcome:
        try:
            await self.apply(engine)
        except StillLearning as pending:
            data = {"id": self.id, "code": pending.code, "detail": str(pending)}
            return pending.status, data, None
        return 200, {"id": self.id}, None

    async def retried(self, engine: Engine) -> Outcome | None:
        """Reject the retry.  It gets here only if the cluster has changed again."""
        return None


class AddNode(MemberChange, frozen=True):
    address: str | None = None
    """The new member's host:port.  Required if it has never connected to this cluster."""

    def apply(self, engine: Engine) -> Deferred[None]:
        address = None if self.address is None else check_address(self.address)
        return engine.add_member(self.id, address)


class RemoveNode(MemberChange, frozen=True):
    force: bool = False

    def apply(self, engine: Engine) -> Deferred[None]:
        # Refuse to remove this node itself, because it might then be unable to send the reply.
        if self.id == engine.status()["id"]:
            raise Conflict(
                f"a node cannot remove itself; ask another member to remove node {self.id}"
            )
        return engine.remove_member(self.id, self.force)

    async def retried(self, engine: Engine) -> Outcome | None:
        return None if self.id in engine.members() else (200, {"id": self.id}, None)


class TransferLeader(MemberChange, frozen=True):
    def apply(self, engine: Engine) -> Deferred[None]:
        return engine.transfer_leadership(self.id)


COMMANDS = (GetNodes, GetNode, AddNode, RemoveNode, TransferLeader)
