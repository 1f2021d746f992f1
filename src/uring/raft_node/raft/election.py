"""Leader election (paper, 5.2 and 5.4.1) and leadership transfer (thesis 3.10)."""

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
    """Become a follower in ``term``.  ``leader`` is :data:`NOBODY` if no leader is known."""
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
    # Only one membership change may be pending at a time, and the log may already contain one.  To
    # avoid scanning the log for it, refuse new membership changes until all existing entries are
    # applied.
    state.pending_conf_index = state.log.last_index
    state.term_start = state.log.last_index + 1
    # Append an empty entry.  A leader can commit the entries of earlier terms only by committing an
    # entry of its own term (paper, 5.4.2 and 8).
    append_entries(state, [(EntryKind.NORMAL, b"")])


# Campaigning


def campaign(state: State, transfer: bool = False) -> None:
    """Start an election if this node is eligible, beginning with a PreVote if that is enabled.

    ``transfer`` means that the leader is handing over leadership, so the PreVote is skipped.
    """
    # Do not campaign while a committed membership change is unapplied.  The configuration is out of
    # date, so the node would ask the wrong set of voters.
    if (
        state.role is not Role.LEADER
        and state.is_promotable
        and not state.log.has_unapplied_conf_change()
    ):
        _request_votes(state, pre=state.settings.pre_vote and not transfer, transfer=transfer)


def _request_votes(state: State, pre: bool, transfer: bool = False) -> None:
    if pre:
        # A PreVote changes neither this node's term nor its vote.
        state.votes = {}
        state.leader = NOBODY
        state.role = Role.PRE_CANDIDATE
    else:
        state.reset(state.term + 1)
        state.vote = state.id
        state.role = Role.CANDIDATE
    log = state.log
    term = state.term + pre
    # In a real election (not a PreVote), advertise only the durable part of the log.  The vote
    # requests are sent before the new term is on disk, so after a crash this node could campaign in
    # the same term again and count late votes from the first campaign.  If that campaign had
    # advertised entries that the crash lost, those votes could elect a leader whose log is out of
    # date.
    last_index, last_term = (log.last_index, log.last_term) if pre else log.last_durable
    for voter in sorted(state.config.voters):
        if voter == state.id:
            # The node's vote for itself counts only once it is durable, like any other vote.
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
    """Return whether to ignore a vote request because the leader was heard from recently.

    This stops a removed or partitioned node from deposing a healthy leader (thesis 4.2.3).
    """
    return (
        state.settings.check_quorum
        and not message.transfer
        and state.leader != NOBODY
        and state.election_elapsed < state.settings.election_ticks
    )


def on_vote_request(state: State, message: Vote) -> None:
    """Vote for the term's first candidate whose log is at least as up to date as this node's.

    This node votes even if it believes that it is a learner.  Candidates ask only voters, so the
    request means that this node has been promoted by a change that it has not applied yet.
    """
    can_vote = (
        state.vote == message.from_
        or (state.vote == NOBODY and state.leader == NOBODY)
        or (message.pre and message.term > state.term)
    )
    if not can_vote or not state.log.is_up_to_date(message.last_index, message.last_term):
        reject_vote(state, message)
        return
    # Respond with the request's term.  In a PreVote, this node's own term can be lower than the
    # candidate's, and the candidate would ignore a response with that term as stale.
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
    """Count a vote, and act on the result of the election once it is decided.

    Pre-candidates count only PreVote responses, and candidates count only real votes.
    """
    if message.pre is not (state.role is Role.PRE_CANDIDATE):
        return
    if message.reject and _commit_by_rejection(state, message):
        return
    state.votes.setdefault(message.from_, not message.reject)
    result = state.config.vote_result(state.votes)
    if result is VoteResult.LOST:
        # Use state.term, not message.term.  A response to a PreVote can carry the proposed next
        # term, which this node never entered.
        become_follower(state, state.term, NOBODY)
    elif result is VoteResult.WON:
        if message.pre:
            _request_votes(state, pre=False)
        elif state.id in state.votes:
            # Become leader only after this node's own vote has arrived, even if the other votes
            # form a majority.  Its own vote arrives once the new term is durable.  Without this
            # wait, the node could become leader, lose power, win the same term again, and write
            # different entries in that term (paper, 5.2).
            _become_leader(state)
            broadcast_append(state)


def _commit_by_rejection(state: State, message: VoteResponse) -> bool:
    """Adopt the commit index in a vote rejection; return whether this aborts the campaign.

    This prevents a deadlock.  Suppose that a committed membership change has removed the rejecting
    node, but this node does not know that the change is committed.  It then still needs that node's
    vote, and never gets it if that node's log is longer.  The removed node cannot become leader
    either.  Adopting the commit index lets this node apply the change, after which it does not need
    that vote.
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


# Quorum check


def check_quorum(state: State) -> None:
    """Make the leader step down if no majority has responded since the last check (thesis 6.2)."""
    active = {
        node: each.recent_active for node, each in state.progress.items() if not each.is_learner
    }
    if state.config.vote_result(active) is not VoteResult.WON:
        become_follower(state, state.term, NOBODY)
    for peer in state.peers:
        peer.recent_active = False


# Leadership transfer


def on_transfer_as_leader(state: State, message: TransferLeader) -> None:
    """Start transferring leadership to ``message.from_``.

    The leader brings the target's log up to date and then sends it TimeoutNow.  Proposals are
    refused during the transfer, so that the target can catch up.
    """
    peer = state.progress.get(message.from_)
    if peer is None or peer.is_learner or peer.id == state.lead_transferee:
        return
    state.lead_transferee = NOBODY
    if peer.id == state.id:
        return
    # Restart the election timer, so that the transfer gets a full election timeout before it is
    # aborted.
    state.election_elapsed = 0
    state.lead_transferee = peer.id
    if peer.match == state.log.last_index:
        send_timeout_now(state, peer.id)
    else:
        maybe_send_append(state, peer)


def on_transfer_as_follower(state: State, message: TransferLeader) -> None:
    """Forward a leadership transfer request to the leader, if one is known."""
    if state.leader != NOBODY:
        state.send(replace(message, to=state.leader, term=state.term))


def on_timeout_now(state: State, message: TimeoutNow) -> None:
    """Start an election immediately, because the leader is handing leadership to this node."""
    campaign(state, transfer=True)
