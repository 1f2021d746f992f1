"""The data directory of a node that has outlived the rest of its cluster."""

from tests.support.commands import put
from uring.core.keyspace.commands import Command, Grant
from uring.core.keyspace.entry_encoding import Proposal, encode
from uring.raft_node.members.member import MemberRecord, encode_member
from uring.raft_node.raft.encoding import seal
from uring.raft_node.raft.membership import encode_conf_change
from uring.raft_node.raft.types import (
    ConfChange,
    ConfChangeKind,
    ConfChangeSingle,
    ConfState,
    EntryKind,
    HardState,
)
from uring.raft_node.store.directory import DataDirectory

OLD_CLUSTER = b"c" * 16


def fill(directory: DataDirectory) -> None:
    """Make a survivor of three.

    Its log has the changes that added the members, and two puts, of which only the first is known
    to be committed.  Its state is behind the log.
    """
    directory.set_cluster_id(OLD_CLUSTER)
    entries = []
    for node in (1, 2, 3):
        change = ConfChange(
            changes=(ConfChangeSingle(ConfChangeKind.ADD_NODE, node),),
            context=encode_member(node, MemberRecord(f"127.0.0.1:808{node}")),
        )
        entries.append(seal(1, node, EntryKind.CONF_CHANGE_V2, encode_conf_change(change)))
    batches: list[list[Command]] = [[put("a", "1"), Grant(5000)], [put("b", "2")]]
    for index, commands in enumerate(batches, 4):
        proposal = Proposal(1, 1, index, 1, commands)
        entries.append(seal(3, index, EntryKind.NORMAL, encode(proposal)))
    batch = directory.log.prepare(HardState(term=3, vote=2, commit=4), entries)
    batch.write()
    batch.done()
    transaction = directory.state.begin()
    transaction.conf_state = ConfState(voters=(1, 2, 3))
    transaction.addresses = {
        node: MemberRecord(f"127.0.0.1:808{node}").line() for node in (1, 2, 3)
    }
    transaction.commit(3, 1)
