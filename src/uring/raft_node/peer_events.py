"""Handles messages from other nodes, and peer connections that go up or down."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from attrs import define, field

from uring.errors import stops_node_on_error
from uring.raft_node.components import Components
from uring.raft_node.context import Context
from uring.raft_node.peers.codec import PeerMessage
from uring.raft_node.peers.messages import (
    AdminReply,
    AdminRequest,
    Announce,
    Forward,
    ForwardRefused,
    LeaseTimeReply,
    LeaseTimeRequest,
    RenewalReply,
    RenewalRequest,
    Report,
    SnapshotAck,
    SnapshotChunk,
)
from uring.raft_node.raft.messages import ReadIndex
from uring.raft_node.raft.step import RESPONSES
from uring.raft_node.raft_loop import RaftLoop


@define(eq=False)
class PeerEvents:
    node: Components
    context: Context
    loop: RaftLoop
    handlers: Mapping[type, Callable[[Any], None]] = field(init=False)
    """The handlers by message type.  Messages of all other types go to the Raft core."""

    def __attrs_post_init__(self) -> None:
        node = self.node
        self.handlers = {
            AdminReply: node.membership.on_reply,
            AdminRequest: node.membership.on_request,
            Announce: node.admission.on_announce,
            Forward: self._on_forward,
            ForwardRefused: node.proposer.on_forward_refused,
            LeaseTimeReply: node.lease_time.on_reply,
            LeaseTimeRequest: node.lease_time.on_request,
            ReadIndex: node.serving.on_read_index,
            RenewalReply: node.renewals.on_reply,
            RenewalRequest: node.renewals.on_request,
            Report: self._on_report,
            SnapshotAck: node.transfers.on_ack,
            SnapshotChunk: node.transfers.on_chunk,
        }

    def receive(self, from_: int, messages: Sequence[PeerMessage]) -> None:
        runner = self.context.runner
        if runner.is_running:
            runner.guard(self._receive, from_, messages)

    def _receive(self, from_: int, messages: Sequence[Any]) -> None:
        directory = self.context.directory
        for message in messages:
            # A node that has no cluster yet joins the cluster of the first message's sender.  A
            # health report does not make it join, because members send reports to non-members too.
            is_allowed = directory.identity.cluster_id or type(message) is Report
            if not is_allowed and not self._join_cluster(from_):
                return
            handler = self.handlers.get(type(message))
            if handler is not None:
                handler(message)
                self.loop.schedule()
            elif from_ not in self.node.admission.unproven or not isinstance(message, RESPONSES):
                self.context.raft.step(message)
        # Run the Raft loop only if there is work.  Most acknowledgements create none.
        if self.context.raft.has_ready():
            self.loop.run_soon()

    def _on_forward(self, message: Forward) -> None:
        self.node.outgoing.forwarded(message.from_)
        self.node.proposer.on_forward(message)

    def _on_report(self, message: Report) -> None:
        self.node.outgoing.reported(message.from_, message.has_watches)
        self.node.health.on_report(message)

    def _join_cluster(self, peer: int) -> bool:
        """Permanently join ``peer``'s cluster.  Return False if that cluster's ID is not known yet.

        A new node joins the cluster of the first peer that treats it as a member.
        """
        cluster = self.node.admission.clusters.get(peer, b"")
        if not cluster:
            # The peer had no cluster yet when it connected, so its handshake contained no cluster
            # ID.  Reconnect to get a new handshake.
            self.context.mesh.renew(peer)
            return False
        self.context.directory.set_cluster_id(cluster)
        self.joined_cluster(but=peer)
        return True

    def joined_cluster(self, but: int = 0) -> None:
        """Reconnect to all peers except ``but``, so that they learn this node's new cluster ID."""
        context = self.context
        cluster = context.directory.identity.cluster_id.hex()
        context.log.info("this node belongs to cluster {cluster}", cluster=cluster)
        context.faults.pop("bootstrap", None)
        context.mesh.renew_all(but=but)

    @stops_node_on_error
    def on_up(self, peer: int) -> None:
        """Resend whatever a newly connected peer may have missed while it was disconnected."""
        self.node.health.greet(peer)
        if peer == self.context.raft.leader_id:
            self.node.proposer.propose_again()
            self.node.reads.ask_again()
            self.node.renewals.propose_all()
            self.loop.schedule()

    @stops_node_on_error
    def on_down(self, peer: int) -> None:
        """Tell the Raft core that messages to a disconnected peer may have been lost."""
        if self.context.runner.is_running:
            self.context.raft.report_unreachable(peer)
            self.loop.schedule()
