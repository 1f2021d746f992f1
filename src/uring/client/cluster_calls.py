"""Calls for the cluster, its members and tokens, the ring, and the lists of recipes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from uring.client.argument_checks import check_text
from uring.client.errors import field, parsing
from uring.client.transport.failover import Limits, Transport
from uring.client.transport.requests import Answer
from uring.client.transport.rest_operations import Operation
from uring.errors import Conflict, NotFound, OutcomeUnknown

if TYPE_CHECKING:
    from uring.client.results import Reply, RingNode

_READ_STAMP = Operation("Stamp", {}, accepts=NotFound.status)


class ClusterCalls:
    """Turns each call into an operation, for the transport."""

    _transport: Transport
    _limits: Limits

    async def batch(
        self, commands: Sequence[tuple[str, Mapping[str, Any]]], *, stale: bool = False
    ) -> list[Reply]:
        """Send several key-value commands in one request, up to the ``batch_commands`` limit.

        ``commands`` are (name, fields) pairs, such as ("Put", {"key": "k", "store": "v"}), where
        the name is Get, Put, Delete or Cas.  Returns the replies in the same order.  Any reply may
        be an error.  A batch is not a transaction.  If its outcome is unknown, it is retried only
        if every command is a Get.
        """
        from uring.client.results import Reply

        body = [{name: dict(fields)} for name, fields in commands]
        are_reads = all(name == "Get" for name, _ in commands)
        found = await self._do("Batch", body, stale=stale, repeatable=are_reads, changes=False)
        with parsing(found, "a list of replies"):
            return [
                Reply(None, int(each["code"]), each["data"], each.get("error"))
                for each, _ in zip(found, commands, strict=True)
            ]

    async def status(self) -> dict[str, Any]:
        """Return the node's status, including its id, role, term, leader and members."""
        return await self._do("Status")

    async def timeline(self, last: int = 86_400) -> dict[str, Any]:
        """Return the events that the node has seen in the past ``last`` seconds."""
        return await self._do("GetTimeline", {"last": last})

    async def warnings(self, last: int = 86_400) -> dict[str, Any]:
        """Return the warnings that the node has logged in the past ``last`` seconds."""
        return await self._do("GetWarnings", {"last": last})

    async def findings(self) -> dict[str, Any]:
        """Return the cluster problems that the node has detected."""
        return await self._do("GetFindings")

    async def cluster(self) -> list[dict[str, Any]]:
        """Return every member with its status, which is about a second old."""
        return await self._do("GetCluster")

    async def checks(self) -> str:
        """Return the results of the /readyz health checks, one per line.  No token is needed."""
        return str((await self._ask("GetChecks", accepts=503)).expect(200, 503).data)

    async def probe_disk(self) -> list[float]:
        """Time a few synced writes to the node's disk, and return the durations in milliseconds."""
        found = await self._do("ProbeDisk", changes=False)
        return [float(each) for each in field(found, "writes_ms")]

    async def version(self) -> str:
        return str(await self._do("Version"))

    async def members(self) -> dict[int, str]:
        """Return a mapping of member IDs to addresses, as known to the connected node."""
        found = (await self.status()).get("members") or ()
        with parsing(found, "a list of members"):
            return {int(each["id"]): str(each["address"]) for each in found}

    async def is_member(self, node_id: int) -> bool:
        return (await self._ask("GetMember", {"id": int(node_id)})).expect(200, 404).code == 200

    async def add_member(self, node_id: int, address: str | None = None) -> None:
        """Add a member, and wait until it becomes a voter.

        ``address`` is required if the new node has not connected to the cluster yet.  If this
        raises StillLearning, the member becomes a voter automatically once it has caught up.
        """
        more = {} if address is None else {"address": address}
        answer = await self._ask("AddMember", {"id": int(node_id), **more})
        if answer.expect(200, 201, 202).code == 202:
            raise answer.exception()

    register = add_member

    async def remove_member(self, node_id: int, force: bool = False) -> None:
        """Remove a member.  Pass ``force`` if the cluster would lose its quorum as a result."""
        await self._remove(
            "RemoveMember", {"id": int(node_id)} | ({"force": True} if force else {})
        )

    async def transfer(self, node_id: int) -> None:
        """Make ``node_id`` the leader."""
        await self._do("TransferLeader", {"id": int(node_id)})

    async def add_token(
        self, role: str, name: str = "", prefixes: Sequence[str] = (), certificate: bool = False
    ) -> dict[str, Any]:
        """Create a token and return its fields, including the secret, which is shown only once.

        The secret is in the ``token`` field.  ``role`` is read, write or admin, and ``prefixes``
        restricts the token to certain keys.  Raises Conflict if the first token is not an admin
        token.  After OutcomeUnknown, the secret is lost: find the token by name and remove it.

        With ``certificate``, there is no secret: the role goes to clients whose certificate has the
        common name ``name``.
        """
        body: dict[str, Any] = {"role": role, "name": name, "prefixes": list(prefixes)}
        if certificate:  # earlier releases refuse the field
            body["certificate"] = True
        return await self._do("AddToken", body, repeatable=False)

    async def tokens(self) -> list[dict[str, Any]]:
        """Return all tokens, without their secrets."""
        return await self._do("GetTokens")

    async def remove_token(self, token_id: str) -> None:
        """Remove the access token with the ID ``token_id``.

        Raises NotFound if it does not exist, or Conflict if it is the last admin token.
        """
        await self._remove("RemoveToken", {"id": token_id})

    async def ring_size(self) -> int | None:
        """Return the number of vnodes, or None if it has not been set."""
        answer = (await self._ask("GetSize")).expect(200, 404)
        if answer.code == 404:
            return None
        return int(field(answer.data, "size") if answer.rid is None else answer.data)

    async def set_ring_size(self, size: int, hold: bool | None = None) -> None:
        """Set the ring's number of vnodes, or raise Conflict if it already has another size.

        With ``hold``, the vnodes of a worker that has exited wait for it to return.  Otherwise,
        they move to other workers without their data.  ``hold`` can be changed later.
        """
        await self._do("SetSize", {"size": size, "hold": hold})

    async def ring_nodes(self) -> list[RingNode]:
        return _ring(await self._do("GetNodes"))

    async def add_ring_node(self, node: str) -> list[RingNode]:
        """Add a worker to the ring, and return the ring's nodes.

        Raises PreconditionFailed if the ring has no size yet.
        """
        return _ring(await self._do("AddNode", {"node": node}))

    async def remove_ring_node(self, node: str) -> list[RingNode]:
        """Remove a worker from the ring, and return the remaining nodes.

        Raises NotFound if the ring has no such node.
        """
        if node == "":
            raise NotFound("the name of the node is missing")
        answer = await self._remove("RemoveNode", {"node": node})
        return _ring(answer.data) if answer.code == 200 else await self.ring_nodes()

    async def plan_ring(
        self,
        add: Sequence[str | dict[str, Any]] = (),
        remove: Sequence[str] = (),
        weights: Mapping[str, int] | None = None,
        zones: Mapping[str, str] | None = None,
    ) -> dict[str, Any]:
        """Preview adding or removing ring nodes, or changing their weights or zones.

        To apply the change, pass the result's "plan" field to :meth:`commit_ring`.
        """
        body: dict[str, Any] = {"add": list(add), "remove": list(remove), "format": "ranges"}
        body |= {"weights": dict(weights or {}), "zones": dict(zones or {})}
        return await self._do("Plan", body, changes=False)

    async def commit_ring(self, plan: dict[str, Any]) -> list[RingNode]:
        """Apply a ``plan`` from :meth:`plan_ring`, and return the ring's nodes.

        Raises Conflict if the plan is outdated.
        """
        answer = await self._ask("Commit", {"plan": plan})
        if answer.is_repeated and answer.code == Conflict.status:
            raise OutcomeUnknown("the ring has changed, possibly by an earlier attempt: read it")
        return _ring(answer.expect(200).data)

    async def ring_vnode(self, vnode: int) -> dict[str, Any]:
        """Return the owner, target, state and replicas of a vnode."""
        return await self._do("GetVnode", {"vnode": vnode})

    async def ring_handoffs(self, start: int = 0) -> dict[str, Any]:
        """Return the handoff limits, the participating nodes, and the pending handoffs.

        The list of handoffs begins at the vnode number ``start``.
        """
        return await self._do("GetHandoffs", {"start": start})

    async def abandon_ring_node(self, node: str) -> int:
        """Reassign the vnodes of a worker that is gone for good, and return how many moved."""
        return int(field(await self._do("Abandon", {"node": node}), "vnodes"))

    async def all_locks(self, prefix: str = "", stale: bool = False) -> list[dict[str, Any]]:
        """Return all held locks and elections by name, with their holders and waiters."""
        pages = await self._pages("ListLocks", "locks", stale, prefix=prefix)
        found = {str(each["name"]): each for each in pages}  # a lock can be on several pages
        return [found[name] for name in sorted(found)]

    async def lock_queue(self, name: str) -> dict[str, Any] | None:
        """Return the holders and waiters of a lock or election, or None if it is free."""
        if not check_text("the name", name):
            return None
        found = field(await self._do("ListLocks", {"name": name}), "locks")
        return found[0] if found else None

    async def break_lock(self, name: str, token: int | None = None) -> dict[str, Any]:
        """Remove all holders of a lock, or only the holder or waiter with this fencing token.

        Returns the holders and waiters that were removed.  Their leases are revoked, which deletes
        all attached keys.  Raises NotFound if there is nobody to remove.
        """
        body = {"name": check_text("the name", name), "token": token}
        # A repetition would take the lock from its next holder.
        return await self._do("BreakLock", body, repeatable=False)

    async def all_leases(self, stale: bool = False) -> list[dict[str, Any]]:
        """Return all leases, each with its purpose and its first keys."""
        return await self._pages("ListLeases", "leases", stale, limit=1000)

    async def _pages(self, operation: str, name: str, stale: bool, **fields: Any) -> list[Any]:
        """Return the lists ``name`` of all pages, each of which begins after a lease."""
        found: list[Any] = []
        after = 0
        while after is not None:
            page = await self._do(operation, {"after": after, **fields}, stale=stale)
            found += field(page, name)
            after = field(page, "after")
        return found

    async def all_schedules(self, stale: bool = False) -> list[dict[str, Any]]:
        """Return a list of all schedules, with their last and next runs."""
        return await self._do("GetSchedules", stale=stale)

    async def all_timers(self, stale: bool = False) -> list[dict[str, Any]]:
        """Return all timer sets by name, with counts of waiting, late and failed timers."""
        try:
            return await self._do("GetAllTimers", stale=stale)
        except NotFound:
            raise NotFound("this node has an older release, which cannot count timers") from None

    async def all_assignments(self, stale: bool = False) -> list[dict[str, Any]]:
        """Return all item sets by name, with counts of items, errors and workers."""
        try:
            return await self._do("GetAllAssignments", stale=stale)
        except NotFound:
            raise NotFound("this node has an older release, which cannot count items") from None

    async def all_partitions(self, stale: bool = False) -> list[dict[str, Any]]:
        """Return all partition sets by name, with their workers and unserved partitions."""
        return await self._do("GetAllPartitions", stale=stale)

    async def _do(self, name: str, fields: Any = None, **options: Any) -> Any:
        """Run an operation, and return the data of a successful answer."""
        return (await self._ask(name, fields, **options)).expect(200, 201).data

    async def _ask(
        self,
        name: str,
        fields: Any = None,
        repeatable: bool | None = None,
        changes: bool = True,
        **options: Any,
    ) -> Answer:
        """Run an operation, and return any answer.  ``changes`` is false for a POST that reads."""
        operation = Operation(name, {} if fields is None else fields, **options)
        operation.repeatable = self._limits.retry if repeatable is None else repeatable
        if operation.repeatable and changes and not operation.is_read:
            return await self._transport.ask_once(operation, self._limits, _READ_STAMP)
        return await self._transport.ask(operation, self._limits)

    async def _remove(self, name: str, fields: dict[str, Any]) -> Answer:
        """Run an operation that removes something; raises NotFound if there was nothing."""
        answer = await self._ask(name, fields)
        if answer.is_repeated and answer.code == NotFound.status:
            return answer  # an earlier attempt, whose answer was lost, has removed it
        return answer.expect(200, 204)


def _ring(answer: Any) -> list[RingNode]:
    from uring.client.results import parse_ring

    return parse_ring(answer)
