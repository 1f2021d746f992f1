"""Leader election (paper, 5.2 and 5.4.1) and leadership transfer (thesis 3.10)."""

from __future__ import annotations

from msgspec.structs import replace

from uring.raft_node.raft import invariants
from uring.raft_node.raft.messages import TimeoutNow, TransferLeader, Vote, VoteResponse
from uring.raft_node.raft.quorum import VoteResult
from uring.raft_node.raft.replication import (
    append_entries,
    broadcast_append,
    maybe_send_append,
    send_timeout_now,
)
from uring.raft_node.raft.state import State
from uring.raft_node.raft.types import NOBODY, EntryKind, Role

# Roles


def become_follower(state: State, term: int, leader: int) -> None:
    """Enter ``term`` as a follower of ``leader``, if it is known."""
    state.reset(term)
    state.leader = leader
    state.role = Role.FOLLOWER


def _become_leader(state: State) -> None:
    if state.role is not Role.CANDIDATE:
        invariants.violated("figure 4", f"a {state.role.value} would lead term {state.term}")
    state.reset(state.term)
    state.leader = state.id
    state.role = Role.LEADER
    own = state.progress[state.id]
    own.become_replicate()
    own.recent_active = True
    # Any entry so far can be a membership change: none is proposed before all are applied.
    state.pending_conf_index = state.log.last_index
    state.term_start = state.log.last_index + 1
    # The first entry of the term commits the entries of earlier terms (paper, 5.4.2 and 8).
    append_entries(state, [(EntryKind.NORMAL, b"")])


# Campaigning


def campaign(state: State, transfer: bool = False) -> None:
    """Start an election, with a PreVote if it is enabled, unless this node cannot campaign.

    ``transfer`` is set if the leader asked for it: then a PreVote is not necessary.
    """
    # With a membership change that is not applied, the requests would go to the wrong voters.
    if (
        state.role is not Role.LEADER
        and state.is_promotable
        and not state.log.has_unapplied_conf_change()
    ):
        _request_votes(state, pre=state.settings.pre_vote and not transfer, transfer=transfer)


def _request_votes(state: State, pre: bool, transfer: bool = False) -> None:
    if pre:
        # Neither the term nor the vote changes.
        state.votes = {}
        state.leader = NOBODY
        state.role = Role.PRE_CANDIDATE
    else:
        state.reset(state.term + 1)
        state.vote = state.id
        state.role = Role.CANDIDATE
    log = state.log
    term = state.term + pre
    # A node that restarts can enter the same term again, and count late votes of this campaign.
    # So its log must then still be as up to date as the requests say.
    last_index, last_term = (log.last_index, log.last_term) if pre else log.last_durable
    for voter in sorted(state.config.voters):
        if voter == state.id:
            # The own vote counts when it is durable, like any other.
            state.send_after_append(VoteResponse(to=voter, from_=voter, term=term, pre=pre))
            continue
        state.send(
            Vote(
                to=voter,
                from_=state.id,
                term=term,
                last_index=last_index,
                last_term=last_term,
                pre=pre,
                transfer=transfer,
            )
        )


# Voting


def is_in_lease(state: State, message: Vote) -> bool:
    """True if a leader was active too recently to vote for another node (thesis 4.2.3)."""
    return (
        state.settings.check_quorum
        and not message.transfer
        and state.leader != NOBODY
        and state.election_elapsed < state.settings.election_ticks
    )


def on_vote_request(state: State, message: Vote) -> None:
    """Vote for the first candidate of a term whose log is at least as up to date as this one.

    Learners vote too: a node that is asked is a voter, even if it has not applied that change yet.
    """
    can_vote = (
        state.vote == message.from_
        or (state.vote == NOBODY and state.leader == NOBODY)
        or (message.pre and message.term > state.term)
    )
    if not can_vote or not state.log.is_up_to_date(message.last_index, message.last_term):
        reject_vote(state, message)
        return
    # The term of the request: a pre-candidate would ignore a response of a lower term.
    state.send_after_append(
        VoteResponse(to=message.from_, from_=state.id, term=message.term, pre=message.pre)
    )
    if not message.pre:
        state.election_elapsed = 0
        state.vote = message.from_


def reject_vote(state: State, message: Vote) -> None:
    commit = state.log.committed
    state.send_after_append(
        VoteResponse(
            to=message.from_,
            from_=state.id,
            term=state.term,
            pre=message.pre,
            reject=True,
            commit=commit,
            commit_term=state.log.term(commit),
        )
    )


def on_vote_response(state: State, message: VoteResponse) -> None:
    """As a candidate: count the votes; ignore responses to the other type of campaign."""
    if message.pre is not (state.role is Role.PRE_CANDIDATE):
        return
    if message.reject and _commit_by_rejection(state, message):
        return
    state.votes.setdefault(message.from_, not message.reject)
    result = state.config.vote_result(state.votes)
    if result is VoteResult.LOST:
        # The term of a lost PreVote was never entered.
        become_follower(state, state.term, NOBODY)
    elif result is VoteResult.WON:
        if message.pre:
            _request_votes(state, pre=False)
        elif state.id in state.votes:
            # With the votes of others alone, this node could lead, lose power before its own vote
            # and term are durable, and win the same term again with another log (paper, 5.2).
            _become_leader(state)
            broadcast_append(state)


def _commit_by_rejection(state: State, message: VoteResponse) -> bool:
    """Commit what the sender knows to be committed; True if that ends the campaign.

    The sender can be a member whose removal this node has in its log, but does not know to be
    committed.  It would never vote for this node if its log is longer, and cannot lead itself.
    """
    if message.commit <= state.log.committed:
        return False
    if not state.log.matches(message.commit, message.commit_term):
        return False
    state.log.commit_to(message.commit)
    if not state.log.has_unapplied_conf_change():
        return False
    become_follower(state, state.term, NOBODY)
    return True


# Staying a leader


def check_quorum(state: State) -> None:
    """As a leader: step down if no majority has responded since the last check (thesis 6.2)."""
    active = {
        node: each.recent_active for node, each in state.progress.items() if not each.is_learner
    }
    if state.config.vote_result(active) is not VoteResult.WON:
        become_follower(state, state.term, NOBODY)
    for peer in state.peers:
        peer.recent_active = False


# Leadership transfer


def on_transfer_as_leader(state: State, message: TransferLeader) -> None:
    """Send ``message.from_`` the missing entries, then TimeoutNow; refuse proposals meanwhile."""
    peer = state.progress.get(message.from_)
    if peer is None or peer.is_learner or peer.id == state.lead_transferee:
        return
    state.lead_transferee = NOBODY
    if peer.id == state.id:
        return
    # The leader gives up the transfer after an election time-out.
    state.election_elapsed = 0
    state.lead_transferee = peer.id
    if peer.match == state.log.last_index:
        send_timeout_now(state, peer.id)
    else:
        maybe_send_append(state, peer)


def on_transfer_as_follower(state: State, message: TransferLeader) -> None:
    """Forward the request to the leader, if there is one."""
    if state.leader != NOBODY:
        state.send(replace(message, to=state.leader, term=state.term))


def on_timeout_now(state: State, message: TimeoutNow) -> None:
    """As a follower: campaign at once, because the leader transfers leadership to this node."""
    campaign(state, transfer=True)
