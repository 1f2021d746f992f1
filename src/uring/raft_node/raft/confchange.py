"""Cluster configurations (who votes), and the valid transitions between them.

A configuration consists of voters and of learners, which receive all entries but do not vote.
During a membership change it can be *joint*: every decision then needs a majority of both the old
(outgoing) and the new (incoming) voters (paper, section 6).
"""

from collections.abc import Iterable, Mapping
from copy import copy

from attrs import Factory, define, evolve

from uring.raft_node.raft.progress import Inflights, Progress
from uring.raft_node.raft.quorum import VoteResult, committed_index, vote_result
from uring.raft_node.raft.types import ConfChangeKind, ConfChangeSingle, ConfState


class ConfChangeError(ValueError):
    """A membership change is not valid in the current configuration."""


@define
class Configuration:
    """The cluster's voters and learners.  This is the mutable form of :class:`ConfState`."""

    incoming: set[int] = Factory(set)
    outgoing: set[int] = Factory(set)
    learners: set[int] = Factory(set)
    learners_next: set[int] = Factory(set)
    auto_leave: bool = False

    @property
    def is_joint(self) -> bool:
        """Whether decisions need a majority of both the incoming and the outgoing voters."""
        return bool(self.outgoing)

    @property
    def voters(self) -> set[int]:
        return self.incoming | self.outgoing

    def conf_state(self) -> ConfState:
        return ConfState(
            voters=tuple(sorted(self.incoming)),
            learners=tuple(sorted(self.learners)),
            voters_outgoing=tuple(sorted(self.outgoing)),
            learners_next=tuple(sorted(self.learners_next)),
            auto_leave=self.auto_leave,
        )

    def vote_result(self, votes: Mapping[int, bool]) -> VoteResult:
        """Tally ``votes`` and return the result.

        In a joint configuration, the vote must be won among both the incoming and the outgoing
        voters.  Losing among either set loses the vote.
        """
        results = {vote_result(self.incoming, votes), vote_result(self.outgoing, votes)}
        if len(results) == 1:
            return results.pop()
        return VoteResult.LOST if VoteResult.LOST in results else VoteResult.PENDING

    def committed_index(self, acked: Mapping[int, int]) -> int:
        """Return the highest index that a majority of the voters has acknowledged.

        A joint configuration needs a majority of both the incoming and the outgoing voters.
        """
        return min(committed_index(self.incoming, acked), committed_index(self.outgoing, acked))


ProgressMap = dict[int, Progress]
Changed = tuple[Configuration, ProgressMap]


@define
class Changer:
    """Derives new configurations from the current one, without modifying it.

    All public methods raise :exc:`ConfChangeError` for an invalid change.  ``last_index`` and the
    ``max_inflight_*`` limits initialize the :class:`Progress` of each new member.
    """

    config: Configuration
    progress: ProgressMap
    last_index: int
    max_inflight_messages: int
    max_inflight_bytes: int

    def enter_joint(self, auto_leave: bool, changes: Iterable[ConfChangeSingle]) -> Changed:
        """Enter a joint configuration.

        The current voters become the outgoing voters.  Applying ``changes`` to them gives the
        incoming voters.
        """
        new = self._copy()
        if new.config.is_joint:
            raise ConfChangeError("config is already joint")
        if not new.config.incoming:
            raise ConfChangeError("can't make a zero-voter config joint")
        new.config.outgoing = set(new.config.incoming)
        new._apply(changes)
        new.config.auto_leave = auto_leave
        return new._checked()

    def leave_joint(self) -> Changed:
        """Leave the joint configuration by dropping the outgoing voters.

        Outgoing voters that are in ``learners_next`` stay in the cluster as learners.
        """
        new = self._copy()
        config = new.config
        progress = new.progress
        if not config.is_joint:
            raise ConfChangeError("can't leave a non-joint config")
        for node in config.learners_next:
            config.learners.add(node)
            progress[node].is_learner = True
        config.learners_next = set()
        for node in config.outgoing - config.incoming - config.learners:
            del progress[node]
        config.outgoing = set()
        config.auto_leave = False
        return new._checked()

    def simple(self, changes: Iterable[ConfChangeSingle]) -> Changed:
        """Apply ``changes`` without a joint configuration.

        This is safe only if at most one voter is added or removed, because every old majority then
        overlaps every new one (thesis 4.1).
        """
        new = self._copy()
        if new.config.is_joint:
            raise ConfChangeError("can't apply simple config change in joint config")
        new._apply(changes)
        if len(new.config.incoming ^ self.config.incoming) > 1:
            raise ConfChangeError("more than one voter changed without entering joint config")
        return new._checked()

    def restore(self, conf_state: ConfState) -> Changed:
        """Build the configuration described by ``conf_state``, ignoring the current one."""
        config = Configuration(
            set(conf_state.voters),
            set(conf_state.voters_outgoing),
            set(conf_state.learners),
            set(conf_state.learners_next),
            conf_state.auto_leave,
        )
        new = evolve(self, config=config, progress={})
        for node in config.voters | config.learners:
            new._add_progress(node, is_learner=node in config.learners)
        return new._checked()

    def _copy(self) -> Changer:
        """Return a copy of this changer that is safe to modify.

        The :class:`Inflights` objects are shared, because a changer never modifies them.
        """
        config = self.config
        return evolve(
            self,
            config=Configuration(
                set(config.incoming),
                set(config.outgoing),
                set(config.learners),
                set(config.learners_next),
                config.auto_leave,
            ),
            progress={node: copy(each) for node, each in self.progress.items()},
        )

    def _apply(self, changes: Iterable[ConfChangeSingle]) -> None:
        for change in changes:
            if change.node_id == 0:
                # A node id of 0 marks a step that the Raft core's caller has cancelled.
                continue
            if change.kind is ConfChangeKind.ADD_NODE:
                self._make_voter(change.node_id)
            elif change.kind is ConfChangeKind.ADD_LEARNER:
                self._make_learner(change.node_id)
            elif change.kind is ConfChangeKind.REMOVE_NODE:
                self._remove(change.node_id)
        if not self.config.incoming:
            raise ConfChangeError("removed all voters")

    def _make_voter(self, node: int) -> None:
        self.config.incoming.add(node)
        if node not in self.progress:
            self._add_progress(node, is_learner=False)
            return
        self.progress[node].is_learner = False
        self.config.learners.discard(node)
        self.config.learners_next.discard(node)

    def _make_learner(self, node: int) -> None:
        config = self.config
        current = self.progress.get(node)
        if current is None:
            config.learners.add(node)
            self._add_progress(node, is_learner=True)
            return
        if current.is_learner:
            return
        self._remove(node)
        self.progress[node] = current
        # A node cannot be both a voter and a learner.  An outgoing voter still votes, so defer its
        # demotion until the cluster leaves the joint configuration.
        if node in config.outgoing:
            config.learners_next.add(node)
        else:
            current.is_learner = True
            config.learners.add(node)

    def _remove(self, node: int) -> None:
        self.config.incoming.discard(node)
        self.config.learners.discard(node)
        self.config.learners_next.discard(node)
        if node not in self.config.outgoing:
            self.progress.pop(node, None)

    def _add_progress(self, node: int, is_learner: bool) -> None:
        self.progress[node] = Progress(
            id=node,
            next=max(self.last_index, 1),
            inflights=Inflights(self.max_inflight_messages, self.max_inflight_bytes),
            is_learner=is_learner,
            # Count the new node as active.  Otherwise a quorum check could make the leader step
            # down before the node has had a chance to respond.
            recent_active=True,
        )

    def _checked(self) -> Changed:
        """Check that the configuration and the progress map are consistent, and return both."""
        config = self.config
        progress = self.progress
        if (
            progress.keys() != config.voters | config.learners
            or 0 in progress
            or config.voters & config.learners
            or not config.learners_next <= config.outgoing - config.incoming
            or any(each.is_learner != (node in config.learners) for node, each in progress.items())
            or (config.auto_leave and not config.is_joint)
            or (progress and not config.incoming)
        ):
            raise ConfChangeError(f"inconsistent configuration {config} of {sorted(progress)}")
        return config, progress
