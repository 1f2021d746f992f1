"""A node on a real disk, whose peers take turns to get its vote and to send it entries.

``python -m tests.raft_node.scripted_peers DIRECTORY vote|append TERM`` prints a line and blocks as
soon as the node sends its first response of this type in this term.  It can then write nothing
more.
"""

import sys
from collections.abc import Sequence
from typing import Any
from unittest.mock import patch

from tests.support.commands import put
from tests.support.node_harness import RecordingMesh, make_harness
from uring.core.keyspace.entry_encoding import Proposal, encode
from uring.raft_node.raft.encoding import seal
from uring.raft_node.raft.messages import Append, AppendResponse, Vote, VoteResponse
from uring.raft_node.raft.types import Entry, EntryKind

ENTRIES = 10
"""The number of entries in each term."""


def candidate(term: int) -> int:
    return 2 + term % 2


def entries(term: int) -> list[Entry]:
    """Return the entries of a term.  Those of about 20 terms fill the journal."""
    found = []
    for index in range((term - 1) * ENTRIES + 1, term * ENTRIES + 1):
        proposal = Proposal(2, 1, index, index, [put(str(index), "v" * 4000)])
        found.append(seal(term, index, EntryKind.NORMAL, encode(proposal)))
    return found


def main(path: str, response: type[Any], last_term: int) -> None:
    def send(mesh: RecordingMesh, to: int, messages: Sequence[Any]) -> bool:
        for each in messages:
            if type(each) is response and each.term == last_term and not each.reject:
                print("sent", flush=True)
                sys.stdin.read()
        return True

    patch.object(RecordingMesh, "send", send).start()
    harness = make_harness(path, bootstrap=False)
    harness.directory.set_cluster_id(b"c" * 16)
    for term in range(1, last_term + 1):
        peer, last, new = candidate(term), (term - 1) * ENTRIES, tuple(entries(term))
        head: dict[str, Any] = {"to": 1, "from_": peer, "term": term}
        for message in (
            # This request is rejected, so that the term is stored before the vote.
            Vote(**head, last_index=0, last_term=0, transfer=True),
            Vote(**head, last_index=last, last_term=term - 1, transfer=True),
            Append(**head, prev_index=last, prev_term=term - 1, entries=new, commit=last),
        ):
            harness.node.peers.receive(peer, [message])
            harness.settle()


if __name__ == "__main__":
    RESPONSES = {"vote": VoteResponse, "append": AppendResponse}
    main(sys.argv[1], RESPONSES[sys.argv[2]], int(sys.argv[3]))
