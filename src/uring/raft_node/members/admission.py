"""Admission of nodes: which nodes may connect, and what they said when they did."""

from __future__ import annotations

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
    """Addresses and instances of nodes, from their hellos or from other members.  An instance may
    be out of date."""
    _recorded: dict[int, MemberRecord] = field(factory=dict, init=False)
    """The last record of each member in the log, also if it was removed since."""
    unproven: set[int] = field(factory=set, init=False)
    """Connected members whose data directory is not the one in the log.  Their votes and
    acknowledgements do not count."""

    def __attrs_post_init__(self) -> None:
        self.load()

    def load(self) -> None:
        """Read the members from the state, at the start and after a snapshot."""
        lines = self.context.directory.state.member_addresses
        self.context.members = {node_id: load_member(line) for node_id, line in lines.items()}
        self.check_connections()

    def check(self, hello: Hello) -> HelloRefused | None:
        """Return why a node is refused, or None.

        A member that has lost its disk could vote twice in a term, so its new instance is refused.
        A node that has applied more of the log than this one may have been removed and added again
        meanwhile.  It is accepted, as this node may need its entries, but :attr:`unproven`.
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
        self._note(hello)  # its address is needed if it is removed and added again
        return HelloRefused(code="instance", reason=other_data_directory(hello.node_id))

    def on_hello(self, hello: Hello) -> None:
        """Record an accepted hello, and announce a new node to the leader, which may add it."""
        self.clusters[hello.node_id] = hello.cluster_id
        self.context.hellos[hello.node_id] = hello
        self.check_connections()
        self._note(hello)

    def check_connections(self) -> None:
        """Compare this node and the connected ones with the members that the log records now.

        This node may campaign only if the log records its own data directory.  Connections that
        would be refused are closed.  This must run after a configuration change is applied, before
        another message is stepped.
        """
        context = self.context
        members = self.context.members
        for node_id, member in members.items():
            if self.announced.get(node_id) == self._recorded.get(node_id):
                self.announced[node_id] = member  # not newer than the log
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
        """Return the present address and instance of this node or of a connected one."""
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
        """Return the known addresses of other members, for clients that must ask another node."""
        context = self.context
        others = [member.address for each, member in context.members.items() if each != context.id]
        met = context.connected_hellos()
        return others or [met[each].address for each in sorted(met) if self.clusters[each]]

    def how_to_join(self) -> str:
        """Return what to do about this node, which has never been in a cluster."""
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
