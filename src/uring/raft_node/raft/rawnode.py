"""The public interface of the Raft core: a node without a clock, a disk or a network."""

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
    """One node's Raft state machine.  Feed it input, then collect its work with :meth:`ready`.

    It is not re-entrant.  It is deterministic, with ``random`` as its only source of randomness.
    Any method can raise :exc:`InvariantViolation`, after which the node must stop.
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
        """The id of the current term's leader, or :data:`NOBODY` if none is known."""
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
        """The index of the last log entry, which may not be durable yet."""
        return self._state.log.last_index

    @property
    def conf_state(self) -> ConfState:
        return self._state.conf_state

    @property
    def conf_change_pending(self) -> bool:
        """Whether a membership change may still be unapplied, so the leader refuses new ones."""
        return self._state.pending_conf_index > self._state.log.applied

    @property
    def installing_snapshot(self) -> bool:
        """Whether a snapshot from the leader has been accepted but is not yet durable."""
        return self._state.log.snapshot is not None

    @property
    def may_campaign(self) -> bool:
        """Whether this node may start elections when it is a voter.

        Set this to False while a node catches up after its disk was replaced.  The old
        configurations that it replays still list its id as a voter, from before it lost the disk.
        Otherwise, the node could campaign under such an outdated configuration, and win.
        """
        return self._state.may_campaign

    @may_campaign.setter
    def may_campaign(self, may: bool) -> None:
        self._state.may_campaign = may

    def status(self) -> Status:
        """Return this node's status, which on a leader includes every member's progress."""
        state = self._state
        progress = dict(sorted(state.progress.items())) if state.role is Role.LEADER else {}
        return Status(progress, state.lead_transferee, state.election_elapsed)

    def lacking(self, index: int) -> list[int]:
        """Return the followers that have not acknowledged the entry at ``index`` (leader only)."""
        return [peer.id for peer in self._state.peers if peer.match < index]

    # Input

    def tick(self) -> None:
        """Advance the logical clock by one tick."""
        step.tick(self._state)

    def campaign(self) -> None:
        """Start an election, unless this node is already the leader or is not eligible."""
        election.campaign(self._state)

    def step(self, message: AnyMessage) -> None:
        """Process a message from a peer or from the local storage."""
        if not isinstance(message, step.RESPONSES) or message.from_ in self._state.progress:
            step.step(self._state, message)

    def propose(self, *data: bytes) -> int:
        """Append one log entry per item of ``data``, and return the last entry's index.

        Either all items are appended or none.  Raises :exc:`ProposalDropped` if this node is not
        the leader, or cannot accept proposals at the moment.
        """
        return replication.propose(self._state, [(EntryKind.NORMAL, each) for each in data])

    def propose_conf_change(
        self, change: ConfChange, kind: EntryKind = EntryKind.CONF_CHANGE_V2
    ) -> int:
        """Propose a membership change; see :meth:`propose`.

        If the change is not allowed yet, because another one is pending or the configuration is
        joint, the leader appends an empty NORMAL entry instead.
        """
        return membership.propose_conf_change(self._state, change, kind)

    def apply_conf_change(self, change: ConfChange) -> ConfState:
        """Apply a committed membership change and return the new configuration.

        Raises :exc:`ConfChangeError` if the change is invalid, after which the node must stop.
        """
        return membership.apply_conf_change(self._state, change)

    def read_index(self, context: bytes) -> bool:
        """Request the index at which a linearizable read can be served.

        The result arrives in a later Ready, as a :class:`ReadState` with the same ``context``.  No
        result arrives if the leader changes or a message is lost, so the caller must retry.
        Returns False if no leader is known.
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
        """If this node is the leader, make it a follower in the same term."""
        if self._state.role is Role.LEADER:
            election.become_follower(self._state, self._state.term, NOBODY)

    def forget_leader(self) -> None:
        """Make a follower forget its leader, without starting an election.

        The follower can then vote without waiting for the election timeout.  With
        ``read_only_lease`` this method does nothing, because a new leader must not be elected while
        the old leader still serves reads under its lease.
        """
        if self._state.role is Role.FOLLOWER and not self._state.settings.read_only_lease:
            self._state.leader = NOBODY

    def report_unreachable(self, node: int) -> None:
        """Report that a message to ``node`` was lost.

        The Appends in flight may be lost too, so the leader goes back to probing that node.
        """
        peer = self._state.progress.get(node)
        if self.is_leader and peer is not None and peer.state is ProgressState.REPLICATE:
            peer.become_probe()

    def report_snapshot(self, node: int, ok: bool) -> None:
        """Report whether ``node`` received its snapshot.  Call this after every InstallSnapshot."""
        snapshots.report_snapshot(self._state, node, ok)

    # Output

    def has_ready(self) -> bool:
        """Return whether :meth:`ready` would return any work."""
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
        """Return the work that has accumulated since the previous call.

        The caller must do all of this work, because it is not returned again.
        """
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
            # Have this write acknowledge all unstable entries, including those of earlier writes.
            # That is safe because writes finish in order.  It is needed because an earlier write's
            # own response is ignored if the term has changed in the meantime.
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
