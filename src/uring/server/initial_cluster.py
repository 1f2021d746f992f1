"""Forms the cluster of --initial-cluster, and protects it with the token of --initial-token.

Both options stay in the configuration for good, so they must do nothing to a cluster that has
formed: a removed member or token does not come back, and a lost disk starts no second cluster.
With --initial-wait-for-all, neither do the lost disks of a majority.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import partial

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from uring.core.auth import tokens
from uring.core.auth.tokens import Token
from uring.core.engine.requests import update
from uring.errors import UringError
from uring.raft_node.members import join_history
from uring.raft_node.members.bootstrap import Bootstrap
from uring.raft_node.node import Node
from uring.raft_node.peers.hello import Hello, HelloRefused

CHECK_SECONDS = 0.2

_log = Logger(namespace="uring.bootstrap")


@define(eq=False)
class Founder:
    """Lets the member with the lowest ID found the cluster once a majority knows of no other one.

    ``--bootstrap`` alone is content with peers that refuse connections, as the members of a running
    cluster do while they restart.
    """

    bootstrap: Bootstrap
    size: int
    """The number of initial members."""
    _empty: set[int] = field(factory=set, init=False)
    """The peers that have said that they belong to no cluster."""
    _failures: dict[str, Failure] = field(factory=dict, init=False)
    """The last attempts to reach the others, which count only when there is a majority."""

    def answered(self, address: str, answer: Hello | HelloRefused | Failure) -> None:
        """See :meth:`Bootstrap.answered`."""
        if not self.bootstrap.is_waiting:
            return
        if isinstance(answer, Failure):
            self._failures[address] = answer
        elif answer.cluster_id if isinstance(answer, Hello) else answer.code == "instance":
            _log.warn(
                "{address} belongs to a cluster; this node is waiting to be added", address=address
            )
            self.bootstrap.stop()
            self.bootstrap.node.faults.pop("bootstrap", None)
            return
        else:
            self._failures.pop(address, None)
            if isinstance(answer, Hello):
                self._empty.add(answer.node_id)
            self.bootstrap.answered(address, answer)
        if 1 + len(self._empty) > self.size // 2:
            for each in self._failures.items():
                self.bootstrap.answered(*each)


def explain_waiting(node: Node, members: Mapping[int, str]) -> None:
    """Let an initial member other than the founder say which nodes it waits for."""
    context = node.context
    if context.directory.identity.cluster_id:
        return
    problems = {each["address"]: each for each in context.mesh.problems()}
    is_refused = any(each["code"] == "instance" for each in problems.values())
    if is_refused or node.admission.connected_clusters():
        context.faults.pop("bootstrap", None)  # the cluster exists
        return
    missing = [
        f"{address} ({problems.get(address, {}).get('reason', 'no answer')})"
        for node_id, address in members.items()
        if node_id != context.id and node_id not in context.mesh.connected()
    ]
    text = f"node {context.id} is waiting for node {min(members)} to create the cluster"
    if missing:
        text += (
            f", and these nodes do not answer: {', '.join(missing)}; start them; if this node has "
            "had data, stop it, and mount its disk"
        )
    context.faults["bootstrap"] = text


@define(eq=False)
class InitialMembers:
    """As the leader, adds each initial member that has never been a member, once it connects."""

    node: Node
    ids: frozenset[int]
    _is_adding: bool = field(default=False, init=False)

    def check(self) -> None:
        context = self.node.context
        engine = self.node.engine
        if self._is_adding or not self.node.raft.is_leader or not engine.is_current():
            return
        missing = (self.ids - context.members.keys()).intersection(context.mesh.connected())
        # Earlier versions have no record of the members that were removed.
        if missing and context.directory.state.cluster_version >= join_history.SINCE_VERSION:
            new = missing - join_history.load(context.directory.state).keys()
            if new:
                Deferred.fromCoroutine(self._add(min(new)))

    async def _add(self, node_id: int) -> None:
        self._is_adding = True
        try:
            with suppress(UringError):  # the next check tries again
                await self.node.engine.add_member(node_id, None, as_learner=True)
                _log.info("added node {id} of --initial-cluster", id=node_id)
        finally:
            self._is_adding = False


@define(eq=False)
class InitialToken:
    """Stores the first token of a cluster that has never had one.

    Until then, the node behaves as if it was stored, so that the cluster is never open.
    """

    node: Node
    token: Token
    _is_storing: bool = field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        self.node.engine.access.presume(self.token)

    def check(self) -> None:
        is_needed = not self.node.engine.access.revision
        if is_needed and self.node.raft.is_leader and not self._is_storing:
            Deferred.fromCoroutine(self._store())

    async def _store(self) -> None:
        change = partial(tokens.add_initial, token=self.token)
        self._is_storing = True
        try:
            with suppress(UringError):  # the next check tries again
                await update(self.node.engine, tokens.QUERY, change)
        finally:
            self._is_storing = False
