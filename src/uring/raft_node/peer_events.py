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
    components: Components
    context: Context
    loop: RaftLoop
    handlers: Mapping[type, Callable[[Any], None]] = field(init=False)
    """The handlers by message type.  Messages of all other types go to the Raft core."""

    def __attrs_post_init__(self) -> None:
        components = self.components
        self.handlers = {
            AdminReply: components.membership.on_reply,
            AdminRequest: components.membership.on_request,
            Announce: components.admission.on_announce,
            Forward: self._on_forward,
            ForwardRefused: components.proposer.on_forward_refused,
            LeaseTimeReply: components.lease_time.on_reply,
            LeaseTimeRequest: components.lease_time.on_request,
            ReadIndex: components.availability.on_read_index,
            RenewalReply: components.renewals.on_reply,
            RenewalRequest: components.renewals.on_request,
            Report: self._on_report,
            SnapshotAck: components.transfers.on_ack,
            SnapshotChunk: components.transfers.on_chunk,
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
            elif from_ not in self.components.admission.unproven or not isinstance(
                message, RESPONSES
            ):
                self.context.raft.step(message)
        # Run the Raft loop only if there is work.  Most acknowledgements create none.
        if self.context.raft.has_ready():
            self.loop.run_soon()

    def _on_forward(self, message: Forward) -> None:
        self.components.outgoing.forwarded(message.from_)
        self.components.proposer.on_forward(message)

    def _on_report(self, message: Report) -> None:
        self.components.outgoing.reported(message.from_, message.has_watches)
        self.components.health.on_report(message)

    def _join_cluster(self, peer: int) -> bool:
        """Permanently join ``peer``'s cluster.  Return False if that cluster's ID is not known yet.

        A new node joins the cluster of the first peer that treats it as a member.
        """
        cluster = self.components.admission.clusters.get(peer, b"")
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
        self.components.health.greet(peer)
        if peer == self.context.raft.leader_id:
            self.components.proposer.propose_again()
            self.components.reads.ask_again()
            self.components.renewals.propose_all()
            self.loop.schedule()

    @stops_node_on_error
    def on_down(self, peer: int) -> None:
        """Tell the Raft core that messages to a disconnected peer may have been lost."""
        if self.context.runner.is_running:
            self.context.raft.report_unreachable(peer)
            self.loop.schedule()
