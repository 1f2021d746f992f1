"""The state of one core, and the changes that several topics make to it.

The topics (election, replication, snapshots, membership, reads, ...) are functions on this state;
:mod:`uring.raft_node.raft.step` dispatches each message to one of them.
"""

from __future__ import annotations

from random import Random

from attrs import Factory, define

from uring.raft_node.raft import invariants
from uring.raft_node.raft.confchange import Changer, Configuration, ProgressMap
from uring.raft_node.raft.log import RaftLog
from uring.raft_node.raft.messages import Message, ReadIndex
from uring.raft_node.raft.progress import Progress
from uring.raft_node.raft.read_queue import ReadQueue, ReadState
from uring.raft_node.raft.settings import RaftSettings
from uring.raft_node.raft.storage import Storage
from uring.raft_node.raft.types import NOBODY, ConfState, HardState, Role, SoftState


@define(eq=False)
class State:
    """The state of one core between two calls.

    ``messages`` can be sent at once, ``after_append`` only when all entries and the hard state are
    durable.  No membership change can be proposed before ``pending_conf_index`` is applied.
    ``term_start`` is the index of the leader's first entry of its term.  ``uncommitted_bytes`` is
    an estimate.  ``may_campaign`` is described at :attr:`RawNode.may_campaign`.
    """

    settings: RaftSettings
    log: RaftLog
    random: Random

    id: int
    term: int = 0
    vote: int = NOBODY
    role: Role = Role.FOLLOWER
    leader: int = NOBODY

    config: Configuration = Factory(Configuration)
    conf_state: ConfState = Factory(ConfState)
    progress: ProgressMap = Factory(dict)
    peers: tuple[Progress, ...] = ()
    may_campaign: bool = True
    votes: dict[int, bool] = Factory(dict)

    messages: list[Message] = Factory(list)
    after_append: list[Message] = Factory(list)
    read_states: list[ReadState] = Factory(list)
    reads: ReadQueue = Factory(ReadQueue)
    early_reads: list[ReadIndex] = Factory(list)

    lead_transferee: int = NOBODY
    pending_conf_index: int = 0
    term_start: int = 0
    uncommitted_bytes: int = 0

    election_elapsed: int = 0
    heartbeat_elapsed: int = 0
    randomized_timeout: int = 0

    @property
    def soft_state(self) -> SoftState:
        return SoftState(self.leader, self.role)

    @property
    def hard_state(self) -> HardState:
        """The term, the vote and the commit index."""
        return HardState(self.term, self.vote, self.log.committed)

    @property
    def is_promotable(self) -> bool:
        """True if this node can campaign: it is a voter, and has no snapshot to install."""
        own = self.progress.get(self.id)
        is_voter = own is not None and not own.is_learner
        return is_voter and self.may_campaign and self.log.snapshot is None

    def send(self, message: Message) -> None:
        """Send ``message`` without waiting for any write."""
        self.messages.append(message)

    def send_after_append(self, message: Message) -> None:
        """Send ``message`` when the state that it depends on is durable (thesis 3.8)."""
        self.after_append.append(message)

    def install(self, config: Configuration, progress: ProgressMap) -> ConfState:
        """Set the current configuration."""
        self.config = config
        self.progress = progress
        self.peers = tuple(progress[node] for node in sorted(progress) if node != self.id)
        self.conf_state = config.conf_state()
        return self.conf_state

    def changer(self) -> Changer:
        """Return a changer that starts from the current configuration."""
        return Changer(
            self.config,
            self.progress,
            self.log.last_index,
            self.settings.max_inflight_messages,
            self.settings.max_inflight_bytes,
        )

    def restore_configuration(self, conf_state: ConfState) -> None:
        """Replace the configuration by that of the disk or of a snapshot.

        Raises :exc:`ConfChangeError` if it is invalid.
        """
        self.install(*self.changer().restore(conf_state))

    def reset(self, term: int) -> None:
        """Clear the state of the previous role, and in a new term the vote."""
        if term < self.term:
            invariants.violated("figure 2", f"term would fall from {self.term} to {term}")
        if term != self.term:
            self.term = term
            self.vote = NOBODY
        self.leader = NOBODY
        self.election_elapsed = 0
        self.heartbeat_elapsed = 0
        ticks = self.settings.election_ticks
        self.randomized_timeout = ticks + self.random.randrange(ticks)
        self.lead_transferee = NOBODY
        self.votes = {}
        last = self.log.last_index
        for each in self.progress.values():
            each.reset(last + 1, last if each.id == self.id else 0)
        self.pending_conf_index = 0
        self.uncommitted_bytes = 0
        self.reads = ReadQueue()
        self.early_reads = []

    def committed_in_term(self) -> bool:
        """True if this leader has committed an entry of its own term.

        Before that, its commit index may be behind that of an earlier leader (paper, section 8).
        """
        return self.log.committed >= self.term_start


def initial(settings: RaftSettings, storage: Storage, random: Random) -> State:
    """Return the state of a core that starts from ``storage``.

    Raises :exc:`InvariantViolation` or :exc:`ConfChangeError` if the storage is inconsistent.
    """
    log = RaftLog(storage, settings.max_committed_bytes_per_ready)
    state = State(settings, log, random, id=settings.node_id)
    hard_state, conf_state = storage.initial_state()
    state.restore_configuration(conf_state)
    state.term = hard_state.term
    state.vote = hard_state.vote
    # Applied or compacted entries were committed, even if the node crashed before it wrote the
    # commit index: with asynchronous writes, no other step waits for that write.
    log.commit_to(max(hard_state.commit, settings.applied))
    if settings.applied:
        log.applied_to(settings.applied, 0)
    return state
