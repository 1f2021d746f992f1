"""The data that all of a node's components share.  The logic belongs in the components."""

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
    writer: Thread
    """The thread that writes applied changes to the database.

    Applying stops if this thread falls behind, so it must do nothing else.
    """
    background: Thread
    """A thread for flushes, snapshots and other maintenance.

    Writes stop if a flush is late, so clients' queries must not queue here.
    """
    reader: Thread
    """A thread for range reads, and for reading the change history."""
    scanner: Thread = field(default=Factory(attrgetter("reader"), takes_self=True))
    """A thread for very large queries, so that they do not block the ``reader`` thread."""
    reporter: Thread = field(default=Factory(attrgetter("background"), takes_self=True))
    """A thread that decodes and summarizes what queries have read."""
    planner: Thread = field(default=Factory(attrgetter("background"), takes_self=True))
    """A thread for the long parts of changes, which must not share a queue with reads or flushes.

    It assigns vnodes and partitions, and completes the large results of transactions.
    """
    mesh: Peers
    """The connections to the other members."""
    fail_stop: Callable[[str], None]
    chance: Callable[[], float] = random.random
    facts: Callable[[], dict[str, float]] = dict
    """A function that returns ``uptime``, ``disk_free``, ``disk_total`` and ``wall_time``."""
    measures: Measures = field(factory=Measures)
    access: Access = field(factory=Access)
    state_machine: StateMachine = field(factory=StateMachine)
    log: Logger = field(factory=lambda: Logger(namespace="uring.node"))
    runner: Runner = field(init=False)
    schedule_turn: Callable[[], None] = field(default=lambda: None, init=False)
    """Schedules a run of the Raft loop (``raft_loop.py``) for the end of this reactor iteration."""
    update_role: Callable[[], None] = field(default=lambda: None, init=False)
    """A function that notifies the components if this node's role or the leader has changed."""
    members: dict[int, MemberRecord] = field(factory=dict, init=False)
    """The members in the most recently applied configuration, by node ID."""
    hellos: dict[int, Hello] = field(factory=dict, init=False)
    """The last accepted hello (the connection handshake) from each node, by node ID."""
    conf_index: int = field(default=0, init=False)
    """The index of the last configuration change that this process has applied."""
    installing: bool = field(default=False, init=False)
    """Whether the state is being replaced by a snapshot."""
    faults: dict[str, str] = field(factory=dict, init=False)
    """The node's current faults, as a mapping from fault code to description.

    - "bootstrap": the node is waiting for a peer before it founds a cluster.
    - "disk": a disk write is blocked.
    - "space": the disk is nearly full, or the quota is exceeded.
    - "diverged": the node's log contradicts the cluster's, so it has stopped serving.
    """

    def __attrs_post_init__(self) -> None:
        self.runner = Runner(self.fail_stop, self.log)

    @property
    def id(self) -> int:
        return self.settings.node_id

    def disk_reserve(self) -> int:
        """Return how many bytes of the disk must stay free, or 0 if that is not checked."""
        reserve = self.settings.disk_reserve
        return reserve and max(reserve, self.directory.state.database.compaction_bytes())

    def is_below_reserve(self, factor: float = 1.0) -> bool:
        """Return whether less than ``factor`` times the disk reserve is free."""
        reserve = self.disk_reserve()
        return bool(reserve) and self.facts()["disk_free"] < reserve * factor

    def connected_hellos(self) -> dict[int, Hello]:
        """Return the hello message of each currently connected node, by node ID."""
        connected = self.mesh.connected()
        return {node_id: each for node_id, each in self.hellos.items() if node_id in connected}

    def send(self, to: int, messages: Sequence[PeerMessage]) -> None:
        """Send ``messages`` to a peer, or tell the Raft core that the peer is unreachable."""
        if not self.mesh.send(to, messages):
            self.raft.report_unreachable(to)

    def addresses(self) -> dict[int, str]:
        """Return each member's "host:port" address, by node ID."""
        return {node_id: member.address for node_id, member in self.members.items()}
