"""Majority calculations for one set of voters.  A joint configuration combines two results."""

import enum
from collections.abc import Collection, Mapping

EVERYTHING = 2**64 - 1
"""The commit index for an empty set of voters.  It is the largest possible index, because a
configuration commits the minimum of its incoming and outgoing voters' indexes, and an empty set
must not lower that minimum."""


class VoteResult(enum.Enum):
    """The result of a vote; the values are etcd's names."""

    PENDING = "VotePending"
    LOST = "VoteLost"
    WON = "VoteWon"


def committed_index(voters: Collection[int], acked: Mapping[int, int]) -> int:
    """Return the greatest index that a majority of ``voters`` has acknowledged."""
    if not voters:
        return EVERYTHING
    indexes = [acked.get(voter, 0) for voter in voters]
    indexes.sort()
    return indexes[(len(indexes) - 1) // 2]


def vote_result(voters: Collection[int], votes: Mapping[int, bool]) -> VoteResult:
    """Return WON if a majority voted yes, PENDING if that is still possible, otherwise LOST."""
    if not voters:
        return VoteResult.WON
    needed = len(voters) // 2 + 1
    granted = sum(votes.get(voter, False) for voter in voters)
    if granted >= needed:
        return VoteResult.WON
    missing = sum(voter not in votes for voter in voters)
    return VoteResult.PENDING if granted + missing >= needed else VoteResult.LOST
