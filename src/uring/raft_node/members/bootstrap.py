"""Founding a cluster with ``--bootstrap``: the peers are asked first whether there is one already.

The flag often stays in a unit file.  If the founder then loses its disk, it would found a second
cluster beside the first one, and acknowledge writes there.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence

from attrs import define, field
from twisted.internet import error
from twisted.internet.interfaces import IDelayedCall
from twisted.logger import Logger
from twisted.python.failure import Failure

from uring.raft_node.context import Context
from uring.raft_node.interfaces import Directory
from uring.raft_node.members.admission import Admission
from uring.raft_node.members.cluster_version import VERSION
from uring.raft_node.members.member import MemberRecord, encode_member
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

REMINDER_SECONDS = 1.0
"""After this time the log says which peers do not answer."""
_FINAL = {
    "id": "is another node with the same --id",
    "instance": "belongs to a cluster in which this node had another data directory",
    "level": "belongs to a cluster that needs a newer program",
}
"""Why a peer refuses a hello, by the code of its answer, where waiting would change nothing."""
_REMEDIES = {"id": "give one of them another --id", "level": "upgrade uring on this machine"}
"""For the answers with which joining would fail, too."""


def found_cluster(directory: Directory, address: str, cluster_id: bytes) -> None:
    """Make an open, empty data directory the first member of a new cluster; synced on return.

    The first entry of the log adds the founder, so that later members learn of it like of all
    others.  The cluster ID is written last.  After a crash before that, this can be repeated.
    """
    identity = directory.identity
    if directory.log.last_index() == 0:
        founder = MemberRecord(address, identity.instance_id)
        change = ConfChange(
            changes=(ConfChangeSingle(ConfChangeKind.ADD_NODE, identity.node_id),),
            context=encode_member(identity.node_id, founder, VERSION),
        )
        entry = seal(1, 1, EntryKind.CONF_CHANGE_V2, encode_conf_change(change))
        batch = directory.log.prepare(HardState(term=1, commit=1), [entry])
        batch.write()
        batch.done()
    directory.set_cluster_id(cluster_id)


@define(eq=False)
class Bootstrap:
    """Founds a cluster once every peer refuses connections or knows no cluster.

    It stops the node if a peer belongs to a cluster.  It waits for a peer that does not answer.
    Meanwhile the node serves as one that is not a member, and may be added to a cluster.

    Of several nodes that are started with ``--bootstrap`` and reach each other, the one with the
    lowest id founds the cluster.  The others stop as soon as they hear of it, before they answer
    its hello, so that no two of them can take each other for a node without a cluster.
    """

    node: Context
    admission: Admission
    founded: Callable[[RawNode], None]
    """See uring.raft_node.node.Node."""
    peers: Sequence[str]
    core: Callable[[], RawNode]
    """Makes a Raft core from the data directory."""
    waits_for_all: bool = False
    """Whether it also waits for peers that refuse connections, whose disks may have a cluster."""
    peers_option: str = "--peer"
    """The option that names the peers, for messages."""
    log: Logger = field(factory=lambda: Logger(namespace="uring.bootstrap"))
    _free: set[str] = field(factory=set, init=False)
    """Addresses whose last answer allows this node to found a cluster."""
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
        """Judge a hello, as :meth:`uring.raft_node.members.admission.Admission.check` does."""
        if self.is_waiting and hello.bootstraps and hello.node_id < self.node.id:
            self._refuse(f"{hello.address} is started with --bootstrap, too, and has a lower --id")
        return self.admission.check(hello)

    def answered(self, address: str, answer: Hello | HelloRefused | Failure) -> None:
        """Take what became of an attempt to reach ``address``."""
        if not self.is_waiting:
            return
        if isinstance(answer, Hello):
            is_free = not answer.cluster_id
            final = "" if is_free else f"belongs to cluster {answer.cluster_id.hex()}"
        elif isinstance(answer, HelloRefused):
            is_free = answer.code == "self"
            final = _FINAL.get(answer.code, "")
        else:
            # A proxy closes connections for a process that does not run without a word.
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
        found_cluster(self.node.directory, self.node.settings.address, os.urandom(16))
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
        """Stop the node: it must not found a cluster."""
        node_id = self.node.id
        remedy = remedy or (
            f"start it without --bootstrap, and add it: uring members add {node_id} (POST /node/"
            f"{node_id}); if it was a member and has lost its data, first uring members remove "
            f"{node_id} (DELETE /node/{node_id})"
        )
        self.stop()
        self.node.fail_stop(f"node {node_id} will not create a cluster, because {why}; {remedy}")
