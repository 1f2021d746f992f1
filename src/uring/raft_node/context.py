"""The data that all components of a node share.  Decisions belong to the components."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from operator import attrgetter

from attrs import Factory, define, field
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from uring.core.auth.tokens import Access
from uring.core.engine.metrics import Measures
from uring.core.keyspace.state_machine import StateMachine
from uring.raft_node.fail_stop import Runner
from uring.raft_node.interfaces import Directory, Peers, Thread
from uring.raft_node.members.member import MemberRecord
from uring.raft_node.peers.codec import PeerMessage
from uring.raft_node.peers.hello import Hello
from uring.raft_node.raft.rawnode import RawNode
from uring.raft_node.settings import NodeSettings


@define(eq=False, kw_only=True)
class Context:
    settings: NodeSettings
    clock: IReactorTime
    raft: RawNode
    directory: Directory
    disk: Thread
    """The thread that writes the log."""
    background: Thread
    """A thread for long reads, writes and computations."""
    reader: Thread
    """A thread for lists of keys, and for reading the history of changes."""
    scanner: Thread = field(default=Factory(attrgetter("reader"), takes_self=True))
    """A thread for queries of very many keys, which would delay those of ``reader``."""
    mesh: Peers
    """The connections to the other members."""
    fail_stop: Callable[[str], None]
    chance: Callable[[], float] = random.random
    facts: Callable[[], dict[str, float]] = dict
    """Returns ``uptime``, ``disk_free``, ``disk_total`` and ``wall_time``."""
    measures: Measures = field(factory=Measures)
    access: Access = field(factory=Access)
    state_machine: StateMachine = field(factory=StateMachine)
    log: Logger = field(factory=lambda: Logger(namespace="uring.node"))
    runner: Runner = field(init=False)
    schedule_turn: Callable[[], None] = field(default=lambda: None, init=False)
    """Requests a processing turn at the end of this reactor iteration."""
    update_role: Callable[[], None] = field(default=lambda: None, init=False)
    """Notifies the components if this node's role or the leader has changed."""
    members: dict[int, MemberRecord] = field(factory=dict, init=False)
    """The members of the applied configuration."""
    hellos: dict[int, Hello] = field(factory=dict, init=False)
    """The last accepted hello of each node."""
    conf_index: int = field(default=0, init=False)
    """The index of the last configuration change that this process has applied."""
    installing: bool = field(default=False, init=False)
    """Whether the state is being replaced by a snapshot."""
    faults: dict[str, str] = field(factory=dict, init=False)
    """Descriptions of present faults by their codes.

    "bootstrap": it waits for a peer before it founds a cluster; "disk" hangs; "space" is short;
    "diverged": its log does not fit the cluster's, and it has stopped serving.
    """

    def __attrs_post_init__(self) -> None:
        self.runner = Runner(self.fail_stop, self.log)

    @property
    def id(self) -> int:
        return self.settings.node_id

    def connected_hellos(self) -> dict[int, Hello]:
        """Return what the connected nodes say of themselves."""
        connected = self.mesh.connected()
        return {node_id: each for node_id, each in self.hellos.items() if node_id in connected}

    def send(self, to: int, messages: Sequence[PeerMessage]) -> None:
        """Send ``messages`` to a peer, or report to the core that it cannot be reached."""
        if not self.mesh.send(to, messages):
            self.raft.report_unreachable(to)

    def addresses(self) -> dict[int, str]:
        """Return id -> "host:port" of every member."""
        return {node_id: member.address for node_id, member in self.members.items()}
