"""A Raft node without a clock, a disk or a network: the interface of the core."""

from __future__ import annotations

from random import Random

from uring.raft_node.raft import election, invariants, membership, replication, snapshots, step
from uring.raft_node.raft.messages import (
    AnyMessage,
    ReadIndex,
    StorageAppendResponse,
    StorageApplyResponse,
    TransferLeader,
)
from uring.raft_node.raft.progress import ProgressState
from uring.raft_node.raft.ready import Ready, Status, StorageAppend, StorageApply
from uring.raft_node.raft.settings import RaftSettings
from uring.raft_node.raft.state import initial
from uring.raft_node.raft.storage import Storage, entries_size
from uring.raft_node.raft.types import NOBODY, ConfChange, ConfState, EntryKind, Role


class RawNode:
    """A core, and the state that its last Ready contained.  Not re-entrant.

    ``random`` is the only source of randomness.  Any method can raise :exc:`InvariantViolation`:
    then the node must stop.
    """

    def __init__(self, settings: RaftSettings, storage: Storage, random: Random) -> None:
        state = initial(settings, storage, random)
        election.become_follower(state, state.term, NOBODY)
        self._state = state
        self._soft_state = state.soft_state
        self._hard_state = state.hard_state

    # State

    @property
    def id(self) -> int:
        return self._state.id

    @property
    def role(self) -> Role:
        return self._state.role

    @property
    def is_leader(self) -> bool:
        return self._state.role is Role.LEADER

    @property
    def leader_id(self) -> int:
        """The leader of the current term, or :data:`NOBODY`."""
        return self._state.leader

    @property
    def term(self) -> int:
        return self._state.term

    @property
    def commit(self) -> int:
        return self._state.log.committed

    @property
    def applied(self) -> int:
        """The last index that the state machine has applied."""
        return self._state.log.applied

    @property
    def last_index(self) -> int:
        """The last index of the log, durable or not."""
        return self._state.log.last_index

    @property
    def conf_state(self) -> ConfState:
        return self._state.conf_state

    @property
    def conf_change_pending(self) -> bool:
        """True if this leader has to apply a membership change before it accepts another one."""
        return self._state.pending_conf_index > self._state.log.applied

    @property
    def installing_snapshot(self) -> bool:
        """True while an accepted snapshot is not durable."""
        return self._state.log.snapshot is not None

    @property
    def may_campaign(self) -> bool:
        """Whether this node can campaign if it is a voter.

        Set it to False while the applied configuration names an earlier node with the same id.
        Otherwise, a node that replays the log after its disk was replaced could win an election of
        an old configuration.
        """
        return self._state.may_campaign

    @may_campaign.setter
    def may_campaign(self, may: bool) -> None:
        self._state.may_campaign = may

    def status(self) -> Status:
        """Return the state of this node, and on a leader the progress of all members."""
        state = self._state
        progress = dict(sorted(state.progress.items())) if state.role is Role.LEADER else {}
        return Status(progress, state.lead_transferee, state.election_elapsed)

    def lacking(self, index: int) -> list[int]:
        """As a leader: return the followers that have not acknowledged the entry at ``index``."""
        return [peer.id for peer in self._state.peers if peer.match < index]

    # Input

    def tick(self) -> None:
        """Advance the logical clock by one tick."""
        step.tick(self._state)

    def campaign(self) -> None:
        """Start an election, unless this node leads or cannot campaign."""
        election.campaign(self._state)

    def step(self, message: AnyMessage) -> None:
        """Process a message of a peer or of the local storage."""
        if not isinstance(message, step.RESPONSES) or message.from_ in self._state.progress:
            step.step(self._state, message)

    def propose(self, *data: bytes) -> int:
        """As a leader: append consecutive entries, all of them or none; return the last index.

        Raises :exc:`ProposalDropped`.
        """
        return replication.propose(self._state, [(EntryKind.NORMAL, each) for each in data])

    def propose_conf_change(
        self, change: ConfChange, kind: EntryKind = EntryKind.CONF_CHANGE_V2
    ) -> int:
        """Propose a membership change; see :meth:`propose`.

        If it is not allowed now (because another one is pending, or the configuration is joint),
        the leader appends an empty entry of kind NORMAL instead.
        """
        return membership.propose_conf_change(self._state, change, kind)

    def apply_conf_change(self, change: ConfChange) -> ConfState:
        """Apply a committed membership change and return the new configuration.

        Raises :exc:`ConfChangeError` if the configuration does not allow it: then the node must
        stop.
        """
        return membership.apply_conf_change(self._state, change)

    def read_index(self, context: bytes) -> bool:
        """Request the index at which a linearizable read can be answered.

        A later Ready has a :class:`ReadState` with this ``context``, unless the leader changes or a
        message is lost: then try again.  Returns False if no leader is known.
        """
        state = self._state
        if state.leader == NOBODY:
            return False
        step.step(state, ReadIndex(to=state.id, from_=state.id, context=context))
        return True

    def transfer_leader(self, node: int) -> None:
        """Ask the leader to transfer leadership to ``node``."""
        step.step(self._state, TransferLeader(to=self._state.id, from_=node))

    def step_down(self) -> None:
        """As a leader: become a follower without a leader."""
        if self._state.role is Role.LEADER:
            election.become_follower(self._state, self._state.term, NOBODY)

    def forget_leader(self) -> None:
        """As a follower: treat the leader as lost, without campaigning.

        The leader's lease forbids that: others could be elected before it ends.
        """
        if self._state.role is Role.FOLLOWER and not self._state.settings.read_only_lease:
            self._state.leader = NOBODY

    def report_unreachable(self, node: int) -> None:
        """Report that a message to ``node`` was lost, and perhaps the Appends in flight too."""
        peer = self._state.progress.get(node)
        if self.is_leader and peer is not None and peer.state is ProgressState.REPLICATE:
            peer.become_probe()

    def report_snapshot(self, node: int, ok: bool) -> None:
        """Report whether ``node`` has received a snapshot; required after each one."""
        snapshots.report_snapshot(self._state, node, ok)

    # Output

    def has_ready(self) -> bool:
        """True if there is work for :meth:`ready`."""
        state = self._state
        return bool(
            state.messages
            or state.after_append
            or state.read_states
            or state.log.has_next()
            or self._hard_state_changed()
            or state.leader != self._soft_state.leader
            or state.role is not self._soft_state.role
        )

    def ready(self) -> Ready:
        """Return the work since the last Ready."""
        state = self._state
        soft_state = None
        shown = self._soft_state
        if state.leader != shown.leader or state.role is not shown.role:
            soft_state = self._soft_state = state.soft_state
        ready = Ready(
            soft_state=soft_state,
            read_states=tuple(state.read_states),
            messages=tuple(state.messages),
            append=self._storage_append(),
            apply=self._storage_apply(),
        )
        state.read_states = []
        state.messages = []
        return ready

    def _hard_state_changed(self) -> bool:
        state = self._state
        saved = self._hard_state
        return (
            state.log.committed != saved.commit
            or state.term != saved.term
            or state.vote != saved.vote
        )

    def _storage_append(self) -> StorageAppend | None:
        state = self._state
        log = self._state.log
        entries = log.next_unstable()
        snapshot = log.next_unstable_snapshot()
        hard_state = None
        if self._hard_state_changed():
            hard_state = state.hard_state
            invariants.check_hard_state(self._hard_state, hard_state)
            self._hard_state = hard_state
        responses: list[AnyMessage] = [*state.after_append]
        if not (entries or hard_state is not None or snapshot is not None or responses):
            return None
        has_unstable = log.has_unstable
        if has_unstable or snapshot is not None:
            # The last unstable entry is acknowledged even if this write does not contain it: the
            # response to the write that does is void after a change of term.
            responses.append(
                StorageAppendResponse(
                    to=state.id,
                    term=state.term,
                    index=log.last_index if has_unstable else 0,
                    log_term=log.last_term if has_unstable else 0,
                    snapshot=snapshot,
                )
            )
        state.after_append = []
        log.accept_in_progress()
        return StorageAppend(
            hard_state=hard_state, entries=entries, snapshot=snapshot, responses=tuple(responses)
        )

    def _storage_apply(self) -> StorageApply | None:
        log = self._state.log
        entries = log.next_committed()
        if not entries:
            return None
        size = entries_size(entries)
        log.accept_applying(entries[-1].index, size)
        response = StorageApplyResponse(to=self._state.id, entries=entries, size=size)
        return StorageApply(entries=entries, responses=(response,))
