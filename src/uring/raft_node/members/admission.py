"""Decides which nodes may connect, and records their hellos (the connection handshakes).

An instance ID identifies a data directory.  It distinguishes a member from a node that has the same
node ID but a different disk.
"""

from attrs import define, field

from uring.raft_node.context import Context
from uring.raft_node.members.cluster_version import ClusterVersion
from uring.raft_node.members.member import MemberRecord, load_member
from uring.raft_node.peers.hello import Hello, HelloRefused
from uring.raft_node.peers.messages import Announce


def other_data_directory(node_id: int) -> str:
    """Return the error message for a member that has lost its data directory."""
    return (
        f"member {node_id} was registered with another data directory; if its data is lost, add "
        f"it again: uring members remove {node_id} && uring members add {node_id} (DELETE "
        f"/node/{node_id} and POST /node/{node_id})"
    )


@define(eq=False)
class Admission:
    context: Context
    cluster_version: ClusterVersion
    clusters: dict[int, bytes] = field(factory=dict, init=False)
    announced: dict[int, MemberRecord] = field(factory=dict, init=False)
    """The address and instance ID that each node has announced in its hello, by node ID.

    Other members also relay these to the leader.  The instance ID may be out of date.
    """
    _recorded: dict[int, MemberRecord] = field(factory=dict, init=False)
    """The latest record in the log for each member, including members that have been removed."""
    unproven: set[int] = field(factory=set, init=False)
    """The IDs of connected members whose instance ID differs from the one in the log.

    Their votes and acknowledgements are ignored.
    """

    def __attrs_post_init__(self) -> None:
        self.load()

    def load(self) -> None:
        """Load the members from the state, at startup and after a snapshot is installed."""
        lines = self.context.directory.state.member_addresses
        self.context.members = {node_id: load_member(line) for node_id, line in lines.items()}
        self.check_connections()

    def check(self, hello: Hello) -> HelloRefused | None:
        """Return the reason to refuse a node's connection, or None to accept it.

        A member that has lost its disk could vote twice in one term, so a member with a new
        instance ID (a new data directory) is refused.

        The exception is a peer that has applied more of the log than this node.  That peer may have
        been removed and added again, in entries that this node still needs to receive.  Its
        connection is therefore accepted, but it is marked as :attr:`unproven`.
        """
        ours = self.context.directory.identity
        if ours.cluster_id and hello.cluster_id and hello.cluster_id != ours.cluster_id:
            return HelloRefused(
                code="cluster",
                reason=f"node {hello.node_id} belongs to cluster {hello.cluster_id.hex()}, "
                f"this is cluster {ours.cluster_id.hex()}",
            )
        if hello.node_id == ours.node_id:
            if hello.instance_id == ours.instance_id:
                return HelloRefused(code="self", reason="this is the node itself")
            return HelloRefused(
                code="id", reason=f"id {hello.node_id} is taken by the node at this address"
            )
        if (too_old := self.cluster_version.refusal(hello)) is not None:
            return too_old
        member = self.context.members.get(hello.node_id)
        if member is None or not member.instance or member.instance == hello.instance_id:
            return None
        if hello.applied > self.context.directory.state.applied_index:
            return None
        # An operator may remove this node from the cluster and add it again.  That needs the
        # node's address, so record the address although the node is refused.
        self._note(hello)
        return HelloRefused(code="instance", reason=other_data_directory(hello.node_id))

    def on_hello(self, hello: Hello) -> None:
        """Record an accepted hello.  Relay a new address or instance ID to the leader."""
        self.clusters[hello.node_id] = hello.cluster_id
        self.context.hellos[hello.node_id] = hello
        self.check_connections()
        self._note(hello)

    def check_connections(self) -> None:
        """Update everything that depends on the membership, and close connections that it forbids.

        This includes whether this node may campaign, which requires its instance ID to be in the
        log.  Call this after applying each configuration change, before the Raft core receives
        another message.
        """
        context = self.context
        members = self.context.members
        for node_id, member in members.items():
            if self.announced.get(node_id) == self._recorded.get(node_id):
                # ``announced`` only held a copy of the log's previous record, so update the copy.
                # If it differed, it would be a newer announcement that must be kept.
                self.announced[node_id] = member
        self._recorded.update(members)
        own = members.get(context.id)
        identity = context.directory.identity
        context.raft.may_campaign = own is not None and own.instance == identity.instance_id
        self.unproven = {
            node_id
            for node_id, hello in context.hellos.items()
            if node_id in members and members[node_id].instance != hello.instance_id
        }
        for node_id, hello in sorted(context.connected_hellos().items()):
            if self.check(hello) is not None:
                context.mesh.renew(node_id)

    def connected(self, node_id: int) -> MemberRecord | None:
        """Return the current address and instance ID of this node or a connected peer, or None."""
        context = self.context
        if node_id == context.id:
            return MemberRecord(context.settings.address, context.directory.identity.instance_id)
        hello = context.connected_hellos().get(node_id)
        return None if hello is None else MemberRecord(hello.address, hello.instance_id)

    def connected_clusters(self) -> list[str]:
        connected = self.context.mesh.connected()
        found = {each for node_id, each in self.clusters.items() if node_id in connected}
        return sorted(each.hex() for each in found if each)

    def addresses_to_ask(self) -> list[str]:
        """Return the known addresses of other members, to which clients can be redirected."""
        context = self.context
        others = [member.address for each, member in context.members.items() if each != context.id]
        met = context.connected_hellos()
        return others or [met[each].address for each in sorted(met) if self.clusters[each]]

    def how_to_join(self) -> str:
        """Return advice for the operator on how to add this node, which has never joined."""
        context = self.context
        problems = self.context.mesh.problems()
        if any(each["code"] == "instance" and each["by"] == "there" for each in problems):
            return f"{other_data_directory(context.id)}; otherwise stop it, and mount its disk"
        add = (
            f"add it: uring members add {context.id} {context.settings.address} "
            f"(POST /node/{context.id})"
        )
        if self.connected_clusters():
            return add
        if problems:
            peers = ", ".join(f"{each['address']} ({each['reason']})" for each in problems)
            return f"it cannot reach any member at {peers}; start one, then {add}"
        return f"{add}; the first node of a new cluster needs --bootstrap or --initial-cluster"

    def on_announce(self, announce: Announce) -> None:
        self.announced[announce.node_id] = MemberRecord(announce.address, announce.instance)

    def announce_all(self) -> None:
        for node_id, member in self.announced.items():
            self._announce(node_id, member)

    def _note(self, hello: Hello) -> None:
        member = MemberRecord(hello.address, hello.instance_id)
        if self.announced.get(hello.node_id) != member:
            self.announced[hello.node_id] = member
            self._announce(hello.node_id, member)

    def _announce(self, node_id: int, member: MemberRecord) -> None:
        context = self.context
        leader = self.context.raft.leader_id
        if leader and leader != context.id and context.members.get(node_id) != member:
            announce = Announce(
                to=leader,
                from_=context.id,
                node_id=node_id,
                address=member.address,
                instance=member.instance,
            )
            context.mesh.send(leader, [announce])
