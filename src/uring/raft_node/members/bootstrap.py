"""Founds a cluster with ``--bootstrap``, after checking that no peer already belongs to one.

Operators often leave the flag in a systemd unit file.  Without the check, a founder that loses its
disk would found a second cluster next to the first, and acknowledge writes there.
"""

import os
from collections.abc import Callable, Sequence

from attrs import define, evolve, field
from twisted.internet import error
from twisted.internet.interfaces import IDelayedCall
from twisted.logger import Logger
from twisted.python.failure import Failure

from uring.core.keyspace.commands import RaiseCounters
from uring.core.keyspace.entry_encoding import encode_commands, join
from uring.raft_node.context import Context
from uring.raft_node.interfaces import Directory
from uring.raft_node.members.admission import Admission
from uring.raft_node.members.cluster_version import VERSION
from uring.raft_node.members.member import MemberRecord, encode_member
from uring.raft_node.members.succession import marked
from uring.raft_node.peers.hello import Hello, HelloRefused
from uring.raft_node.raft.encoding import seal
from uring.raft_node.raft.membership import encode_conf_change
from uring.raft_node.raft.rawnode import RawNode
from uring.raft_node.raft.types import (
    ConfChange,
    ConfChangeKind,
    ConfChangeSingle,
    EntryKind,
    HardState,
)
from uring.raft_node.store.identity import Identity

REMINDER_SECONDS = 1.0
"""After this many seconds, the node logs which peers it is still waiting for."""
_FINAL = {
    "id": "is another node with the same --id",
    "instance": "belongs to a cluster in which this node had another data directory",
    "level": "belongs to a cluster that needs a newer program",
}
"""The handshake refusal codes that make this node exit, each with a description of the peer."""
_REMEDIES = {"id": "give one of them another --id", "level": "upgrade uring on this machine"}
"""Advice for the operator, for the refusal codes where joining the cluster would fail too."""


def found_cluster(directory: Directory, address: str, cluster_id: bytes, revision: int = 0) -> None:
    """Make an open, empty data directory the first member of a new cluster, and sync it.

    The first log entry adds the founder as a member, so later members learn about the founder from
    the log, like any other member.  The cluster ID is written last, so it is safe to call this
    function again after a crash.

    With a ``revision``, a second entry skips to it.  Both entries are in one journal record, so
    neither a crash nor a client's write can come between them.
    """
    identity = directory.identity
    if directory.log.last_index() == 0:
        founder = MemberRecord(address, identity.instance_id)
        change = ConfChange(
            changes=(ConfChangeSingle(ConfChangeKind.ADD_NODE, identity.node_id),),
            context=encode_member(identity.node_id, founder, VERSION),
        )
        entries = [seal(1, 1, EntryKind.CONF_CHANGE_V2, encode_conf_change(change))]
        if revision:
            entries.append(seal(1, 2, EntryKind.NORMAL, _skip_to(revision, identity)))
        batch = directory.log.prepare(HardState(term=1, commit=len(entries)), entries)
        batch.write()
        batch.done()
    directory.set_cluster_id(cluster_id)


def _skip_to(revision: int, identity: Identity) -> bytes:
    # Propose as the run before the node's first.  Under the current run's number, the node's own
    # first batch would be dropped as a duplicate.
    life = evolve(identity, incarnation=0).life
    commands = encode_commands([RaiseCounters(revision, revision)])
    return join(identity.node_id, life, sequence=1, floor=1, count=1, commands=[commands], tokens=0)


@define(eq=False)
class Bootstrap:
    """Founds a new cluster, unless one of the peers already belongs to a cluster.

    The cluster is founded once each peer has either refused the connection or reported that it has
    no cluster.  If a peer has a cluster, this node exits.  If a peer does not respond, this node
    waits for it, and can meanwhile be added to a cluster like any non-member.

    If several nodes are started with ``--bootstrap`` and reach each other, the node with the lowest
    ID founds the cluster.  The other nodes exit as soon as they receive its handshake, without
    replying, so two such nodes never both found a cluster.
    """

    node: Context
    admission: Admission
    founded: Callable[[RawNode], None]
    """Called with the new Raft core after the cluster is founded; see ``Node.founded``."""
    peers: Sequence[str]
    core: Callable[[], RawNode]
    """Creates a Raft core from the data directory."""
    waits_for_all: bool = False
    """If True, also wait for peers that refuse connections, as their disks may hold a cluster."""
    peers_option: str = "--peer"
    """The command-line option that listed the peers, for use in error messages."""
    first_revision: Callable[[], int] = lambda: 0
    """Returns the revision that the new cluster skips to, or 0."""
    objection: Callable[[], str] = lambda: ""
    """If this returns a message, the node exits with it instead of founding a cluster."""
    log: Logger = field(factory=lambda: Logger(namespace="uring.bootstrap"))
    _free: set[str] = field(factory=set, init=False)
    """The addresses of the peers whose last response allows this node to found a cluster."""
    _reminder: IDelayedCall = field(init=False)
    _is_over: bool = field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        self._reminder = self.node.clock.callLater(REMINDER_SECONDS, self._remind)
        self._go_on()

    @property
    def is_waiting(self) -> bool:
        return not (self._is_over or self.node.directory.identity.cluster_id)

    def stop(self) -> None:
        self._is_over = True
        if self._reminder.active():
            self._reminder.cancel()

    def check(self, hello: Hello) -> HelloRefused | None:
        """Check a peer's handshake.  Exit if the peer is also bootstrapping and has a lower ID."""
        if self.is_waiting and hello.bootstraps and hello.node_id < self.node.id:
            self._refuse(f"{hello.address} is started with --bootstrap, too, and has a lower --id")
        return self.admission.check(hello)

    def answered(self, address: str, answer: Hello | HelloRefused | Failure) -> None:
        """Handle the result of an attempt to connect to the peer at ``address``."""
        if not self.is_waiting:
            return
        if isinstance(answer, Hello):
            is_free = not answer.cluster_id
            final = "" if is_free else f"belongs to cluster {answer.cluster_id.hex()}"
        elif isinstance(answer, HelloRefused):
            is_free = answer.code == "self"
            final = _FINAL.get(answer.code, "")
        else:
            # Treat a connection that closes without a reply like a refused connection.  A proxy
            # closes connections in this way when the process behind it is not running.
            nobody = error.ConnectionRefusedError | error.ConnectionDone
            is_free = isinstance(answer.value, nobody) and not self.waits_for_all
            final = ""
        if final:
            code = answer.code if isinstance(answer, HelloRefused) else ""
            self._refuse(f"{address} {final}", _REMEDIES.get(code, ""))
        (self._free.add if is_free else self._free.discard)(address)
        self._go_on()

    def _missing(self) -> list[str]:
        return [address for address in self.peers if address not in self._free]

    def _go_on(self) -> None:
        if self._missing():
            self.node.faults["bootstrap"] = self._reason()
        else:
            self.node.clock.callLater(0, self._found)

    def _found(self) -> None:
        if self._missing() or not self.is_waiting:
            return
        self.stop()
        if objection := self.objection():
            self.node.fail_stop(objection)
            return
        address = self.node.settings.address
        found_cluster(self.node.directory, address, marked(os.urandom(16)), self.first_revision())
        self.founded(self.core())

    def _reason(self) -> str:
        problems = {each["address"]: each["reason"] for each in self.node.mesh.problems()}
        missing = [f"{each} ({problems.get(each, 'no answer')})" for each in self._missing()]
        remedy = f"start them, or leave them out of {self.peers_option}"
        if self.waits_for_all:
            remedy = "start them; if this node has had data, stop it, and mount its disk"
        return (
            f"node {self.node.id} is waiting before it creates a cluster, because these peers do "
            f"not answer and may belong to one: {', '.join(missing)}; {remedy}"
        )

    def _remind(self) -> None:
        if self.is_waiting:
            self.log.warn("{reason}", reason=self._reason())

    def _refuse(self, why: str, remedy: str = "") -> None:
        """Exit with an explanation of why this node must not found a cluster."""
        node_id = self.node.id
        remedy = remedy or (
            f"start it without --bootstrap, and add it: uring members add {node_id} (POST /node/"
            f"{node_id}); if it was a member and has lost its data, first uring members remove "
            f"{node_id} (DELETE /node/{node_id})"
        )
        self.stop()
        self.node.fail_stop(f"node {node_id} will not create a cluster, because {why}; {remedy}")
