"""Forms a cluster from --initial-cluster and protects it with --initial-token.

Both options stay in the configuration permanently, so they must have no effect once the cluster
exists.  They must not bring back a removed member or token, and a node that has lost its disk must
not create a second cluster.  With --initial-wait-for-all, no second cluster is created even if a
majority of the nodes lose their disks.
"""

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
    """Delays bootstrapping until a majority of the initial members report having no cluster.

    This runs on the founder, the initial member with the lowest ID.  Unlike ``--bootstrap``, it
    doesn't assume that unreachable peers have no cluster, because they may be members of an
    existing cluster that are restarting.
    """

    bootstrap: Bootstrap
    size: int
    """The number of initial members."""
    _empty: set[int] = field(factory=set, init=False)
    """The IDs of the peers that have reported that they don't belong to a cluster."""
    _failures: dict[str, Failure] = field(factory=dict, init=False)
    """The latest connection failure for each peer address.  ``bootstrap`` assumes that an
    unreachable peer has no cluster, so the failures are withheld until a majority has reported
    having none."""

    def answered(self, address: str, answer: Hello | HelloRefused | Failure) -> None:
        """Handle the result of connecting to a peer.  See :meth:`Bootstrap.answered`."""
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
    """While the cluster doesn't exist yet, record a fault that lists the nodes still missing.

    The initial member with the lowest ID creates the cluster.  All other initial members call this
    function periodically.
    """
    context = node.context
    if context.directory.identity.cluster_id:
        return
    problems = {each["address"]: each for each in context.mesh.problems()}
    is_refused = any(each["code"] == "instance" for each in problems.values())
    if is_refused or node.admission.connected_clusters():
        context.faults.pop("bootstrap", None)  # The cluster already exists.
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
    """Adds initial members to the cluster as they connect, if this node is the leader.

    A node that was a member before and has been removed is not added again.
    """

    node: Node
    ids: frozenset[int]
    _is_adding: bool = field(default=False, init=False)

    def check(self) -> None:
        context = self.node.context
        engine = self.node.engine
        if self._is_adding or not self.node.raft.is_leader or not engine.is_current():
            return
        missing = (self.ids - context.members.keys()).intersection(context.mesh.connected())
        if missing:
            # A removed node must not be taken for a new one.
            new = missing - join_history.load(context.directory.state).keys()
            if new:
                Deferred.fromCoroutine(self._add(min(new)))

    async def _add(self, node_id: int) -> None:
        self._is_adding = True
        try:
            with suppress(UringError):  # The next check will retry.
                await self.node.engine.add_member(node_id, None, as_learner=True)
                _log.info("added node {id} from --initial-cluster", id=node_id)
        finally:
            self._is_adding = False


@define(eq=False)
class InitialToken:
    """Stores the token from --initial-token, unless the cluster has ever had a token.

    The node enforces the token even before it is stored, so that the cluster never accepts
    unauthenticated requests.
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
            with suppress(UringError):  # The next check will retry.
                await update(self.node.engine, tokens.QUERY, change)
        finally:
            self._is_storing = False
