"""Membership changes (paper, section 6; thesis, chapter 4)."""

import msgspec

from uring.raft_node.raft.confchange import Changed
from uring.raft_node.raft.election import become_follower
from uring.raft_node.raft.replication import (
    broadcast_append,
    maybe_commit,
    maybe_send_append,
    propose,
)
from uring.raft_node.raft.state import State
from uring.raft_node.raft.types import (
    NOBODY,
    ConfChange,
    ConfChangeTransition,
    ConfState,
    EntryKind,
    Role,
)

_DECODER = msgspec.msgpack.Decoder(ConfChange)


def encode_conf_change(change: ConfChange) -> bytes:
    """Encode ``change`` as the data of a log entry.

    The change that leaves a joint configuration is encoded as empty data, so that the leader's
    limit on uncommitted bytes can never block it.
    """
    return b"" if change == ConfChange() else msgspec.msgpack.encode(change)


def decode_conf_change(data: bytes) -> ConfChange:
    """Decode a membership change.  Raises :exc:`ValueError` if ``data`` is malformed."""
    try:
        return _DECODER.decode(data) if data else ConfChange()
    except (msgspec.MsgspecError, RecursionError) as error:
        raise ValueError(f"a membership change is malformed: {error}") from error


def propose_conf_change(state: State, change: ConfChange, kind: EntryKind) -> int:
    """Propose ``change``, or an empty entry if the change is not allowed yet; return the index.

    Only one change may be pending at a time.  With two pending changes, the majorities of the
    oldest and the newest configuration might not overlap, and each could elect a leader (thesis
    4.1).

    Raises :exc:`ProposalDropped` if this node cannot accept proposals.
    """
    wants_leave = not change.changes
    is_allowed = (
        state.pending_conf_index <= state.log.applied and state.config.is_joint is wants_leave
    )
    if not is_allowed and not state.settings.disable_conf_change_validation:
        return propose(state, [(EntryKind.NORMAL, b"")])
    state.pending_conf_index = index = propose(state, [(kind, encode_conf_change(change))])
    return index


def apply_conf_change(state: State, change: ConfChange) -> ConfState:
    """Apply a committed membership change and return the new configuration.

    Raises :exc:`ConfChangeError` if the change is invalid.  The node must then stop: the entry is
    committed, so it cannot be rejected any more.
    """
    config, progress = _changed(state, change)
    conf_state = state.install(config, progress)
    own = progress.get(state.id)
    if state.role is not Role.LEADER:
        return conf_state
    if own is None or own.is_learner:
        # This leader has been removed or demoted.  It may step down now, because the change is
        # committed (paper, section 6).
        if state.settings.step_down_on_removal:
            become_follower(state, state.term, NOBODY)
        return conf_state
    if maybe_commit(state):
        # More entries count as committed under the new configuration, for example because the
        # quorum is smaller.  Send the new commit index to the followers.
        broadcast_append(state)
    else:
        for peer in state.peers:
            maybe_send_append(state, peer, send_if_empty=False)
    if state.lead_transferee != NOBODY and state.lead_transferee not in config.voters:
        state.lead_transferee = NOBODY
    return conf_state


def _changed(state: State, change: ConfChange) -> Changed:
    """Return the configuration after ``change``, which may be a joint one (thesis 4.3)."""
    changer = state.changer()
    transition = change.transition
    if transition is ConfChangeTransition.AUTO and not change.changes:
        return changer.leave_joint()
    if transition is ConfChangeTransition.AUTO and len(change.changes) == 1:
        return changer.simple(change.changes)
    auto_leave = transition is not ConfChangeTransition.JOINT_EXPLICIT
    return changer.enter_joint(auto_leave, change.changes)
