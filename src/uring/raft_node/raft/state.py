"""The mutable state of the Raft core, and the updates that several modules share.

Elections, replication, snapshots, membership changes and reads are implemented in their own
modules, as functions that take this state.  :mod:`uring.raft_node.raft.step` dispatches each
message to one of these functions.
"""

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
    """The in-memory Raft state of one node.

    - ``messages`` are outgoing messages that can be sent immediately.
    - ``after_append`` are outgoing messages that must wait until all current entries and the hard
      state are durable.
    - ``pending_conf_index`` is the log index that must be applied before another membership change
      can be proposed.
    - ``term_start`` is the index of the first entry that this leader appended in its term.
    - ``uncommitted_bytes`` estimates the size of the leader's uncommitted entries.
    - ``may_campaign`` is described at :attr:`RawNode.may_campaign`.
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
        """The state to persist: the term, the vote and the commit index."""
        return HardState(self.term, self.vote, self.log.committed)

    @property
    def is_promotable(self) -> bool:
        """Whether this node can start an election: it is a voter with no snapshot pending."""
        own = self.progress.get(self.id)
        is_voter = own is not None and not own.is_learner
        return is_voter and self.may_campaign and self.log.snapshot is None

    def send(self, message: Message) -> None:
        """Queue ``message`` to be sent without waiting for a disk write."""
        self.messages.append(message)

    def send_after_append(self, message: Message) -> None:
        """Queue ``message`` to be sent once the current log and hard state are durable.

        Use this for votes and acknowledgements, because the node must not forget them in a crash
        (thesis 3.8).
        """
        self.after_append.append(message)

    def install(self, config: Configuration, progress: ProgressMap) -> ConfState:
        """Make ``config`` the current configuration, and return its stored form."""
        self.config = config
        self.progress = progress
        self.peers = tuple(progress[node] for node in sorted(progress) if node != self.id)
        self.conf_state = config.conf_state()
        return self.conf_state

    def changer(self) -> Changer:
        """Return a :class:`Changer` that derives new configurations from the current one."""
        return Changer(
            self.config,
            self.progress,
            self.log.last_index,
            self.settings.max_inflight_messages,
            self.settings.max_inflight_bytes,
        )

    def restore_configuration(self, conf_state: ConfState) -> None:
        """Replace the configuration with one that was loaded from disk or from a snapshot.

        Raises :exc:`ConfChangeError` if ``conf_state`` is invalid.
        """
        self.install(*self.changer().restore(conf_state))

    def reset(self, term: int) -> None:
        """Enter ``term`` and clear the previous role's state.  A new term also clears the vote."""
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
        """Return whether this leader has committed an entry of its own term.

        Until it has, its commit index may be lower than a previous leader's, so a read at that
        index could be stale (paper, section 8).
        """
        return self.log.committed >= self.term_start


def initial(settings: RaftSettings, storage: Storage, random: Random) -> State:
    """Build a node's initial state from what is saved in ``storage``.

    Raises :exc:`InvariantViolation` or :exc:`ConfChangeError` if the storage is inconsistent.
    """
    log = RaftLog(storage, settings.max_committed_bytes_per_ready)
    state = State(settings, log, random, id=settings.node_id)
    hard_state, conf_state = storage.initial_state()
    state.restore_configuration(conf_state)
    state.term = hard_state.term
    state.vote = hard_state.vote
    # The saved commit index can be too low after a crash, because entries are applied and compacted
    # without waiting for the commit index to be written.  Any applied or compacted entry must have
    # been committed, so raise the commit index to cover it.
    log.commit_to(max(hard_state.commit, settings.applied))
    if settings.applied:
        log.applied_to(settings.applied, 0)
    return state
