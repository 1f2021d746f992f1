"""The properties that must hold after every step of any seed (Raft paper, figure 3)."""

import hashlib
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NoReturn

from attrs import define, field

from uring.errors import UringError
from uring.raft_node.raft.messages import AppendResponse, Heartbeat, VoteResponse
from uring.raft_node.raft.types import ConfState, Entry, HardState, Role
from uring.raft_node.store.records import COVERED, Covered, decode
from uring.raft_node.store.snapshots import DATABASE

if TYPE_CHECKING:
    from tests.long.sim.process import Host, Life
    from tests.long.sim.world import World

STOPPED = "it was asked to stop"
"""Why a process ends that is stopped as the service is."""
LONELY_SECONDS = 2.0
"""How long a leader may go on without hearing from a majority: four election timeouts."""


class Violation(BaseException):
    """Something happened that must never happen.

    No Exception, so that a node does not take it for one of its own.
    """


@define(eq=False)
class Seen:
    """The state of one process at its last step."""

    terms: dict[int, int] = field(factory=dict)
    """The log as it was checked: index -> term."""
    last: int = 0
    last_term: int = 0
    commit: int = 0
    term: int = 0
    led: int = 0
    """The term that it leads, or 0."""
    led_since: float = 0.0
    """Since when it leads this term with these voters."""
    conf: ConfState = field(factory=ConfState)
    """The configuration in force; what is committed in a step may end it in the same step."""
    installed: tuple[int, int] = (0, 0)


def _content(entry: Entry) -> bytes:
    return hashlib.blake2b(bytes((entry.kind,)) + entry.data, digest_size=8).digest()


class Durable:
    """The log that the disk of a host would have after a power cut."""

    def __init__(self, host: Host) -> None:
        self._log = host.files.durable_log
        database = host.files.durable_names.get(DATABASE)
        self._tables: dict[bytes, bytes] = {} if database is None else database.tables

    @property
    def hard_state(self) -> HardState:
        return self._log.hard_state

    def holds(self, index: int, term: int) -> bool:
        """Return whether the entry is there, or compacted because it was applied."""
        if index in self._log.terms:
            return self._log.terms[index] == term
        record = self._tables.get(COVERED)
        return record is not None and decode(COVERED, record, Covered).index >= index


class Properties:
    """All that is known of one world, and what it must agree with."""

    def __init__(self, world: World) -> None:
        self.world = world
        self._seen: dict[int, Seen] = {}
        self._leaders: dict[int, tuple[int, int]] = {}
        self._log: dict[tuple[int, int], tuple[int, bytes]] = {}
        """(index, term) -> term of the entry before, digest of the content."""
        self.committed: dict[int, int] = {}
        """Index -> term of what is committed."""
        self.highest = 0
        """The highest index that any node knows to be committed."""
        self._votes: dict[tuple[int, bytes, int], int] = {}
        self._hard: dict[tuple[int, bytes], HardState] = {}
        self._commits: dict[int, int] = {}
        """Commit index -> the term in which it was first seen to be reached."""

    def violated(self, text: str) -> NoReturn:
        """Raise Violation."""
        raise Violation(text)

    def formed(self, entries: Sequence[Entry]) -> None:
        """Note the log that the cluster begins with."""
        before = 0
        for entry in entries:
            self._log[entry.index, entry.term] = (before, _content(entry))
            self.committed[entry.index] = before = entry.term
        self.highest = len(entries)

    # -- a process begins or ends ----------------------------------------------------------------

    def started(self, life: Life) -> None:
        """Compare what a process comes back with to what is known."""
        state, hard = life.directory.state, life.directory.log.hard_state
        key = (life.id, life.host.instance)
        before = self._hard.get(key, HardState())
        if hard.term < before.term or (
            hard.term == before.term and before.vote not in (0, hard.vote)
        ):
            self.violated(f"node {life.id} had {before} on disk and comes back with {hard}")
        self._check_recovered(life)
        self._seen[life.id] = Seen(installed=state.installed, conf=state.conf_state)
        self.world.replicas.compare(life)

    def _check_recovered(self, life: Life) -> None:
        """Check that each synced entry is there, unless an unfinished write replaced it."""
        log, durable = life.directory.log, life.host.files.durable_log
        for index, term in durable.terms.items():
            if index < log.first_index() or (durable.uncertain and index >= durable.uncertain):
                continue
            if index > log.last_index() or log.term(index) != term:
                self.violated(f"node {life.id} has lost entry {index} of term {term}")
        entries = range(log.first_index(), log.last_index() + 1)
        durable.terms = {index: log.term(index) for index in entries}
        durable.last, durable.uncertain = log.last_index(), 0
        durable.hard_state = log.hard_state

    def stopped(self, life: Life) -> None:
        """A process ends itself: only a failing disk or a stop is a reason."""
        if life.stopped == STOPPED or life.disk_faulty:
            return
        if "cluster version" not in life.stopped or not self.world.upgrade.refused(life.host):
            self.violated(f"node {life.id} stops: {life.stopped}\n{life.failure}")

    # -- messages --------------------------------------------------------------------------------

    def sent(self, life: Life, to: int, message: Any) -> None:
        """A promise leaves: what it promises must be on disk."""
        if type(message) is VoteResponse and not (message.reject or message.pre):
            self._check_vote(life, to, message.term)
        elif type(message) is AppendResponse and not message.reject and message.index:
            raft = life.node.raft
            if message.term == raft.term and message.index <= raft.last_index:
                term = self._term(life, message.index)
                if not Durable(life.host).holds(message.index, term):
                    self.violated(
                        f"durability: node {life.id} acknowledges {message.index}, which is not on"
                        " its disk"
                    )
        elif type(message) is Heartbeat:
            self._check_contact(life)

    def _check_contact(self, life: Life) -> None:
        """A leader that hears from no majority steps down (thesis 6.2)."""
        since = self.world.now - LONELY_SECONDS
        voters = life.node.raft.conf_state.voters
        heard = [
            voter for voter in voters if life.heard.get(voter, 0.0) > since or voter == life.id
        ]
        stood_still = life.pauses and life.pauses[-1][1] > since
        if len(heard) * 2 > len(voters) or stood_still or self._seen[life.id].led_since > since:
            return
        self.violated(f"node {life.id} leads, and hears of {heard} of {voters} only")

    def _check_vote(self, life: Life, to: int, term: int) -> None:
        key = (life.id, life.host.instance, term)
        if self._votes.setdefault(key, to) != to:
            self.violated(
                f"5.2: node {life.id} votes for {self._votes[key]} and {to} in term {term}"
            )
        hard = Durable(life.host).hard_state
        if hard.term < term or (hard.term == term and hard.vote != to):
            self.violated(f"node {life.id} votes for {to} in term {term}, on its disk is {hard}")
        self._hard[life.id, life.host.instance] = max(
            self._hard.get((life.id, life.host.instance), HardState()),
            hard,
            key=lambda each: (each.term, each.vote),
        )

    def read(self, life: Life, committed: int, answer: Any) -> None:
        """A read sees everything that was committed, anywhere, when it was asked."""
        applied = life.directory.state.applied_index
        if applied < committed and not isinstance(answer, UringError):
            self.violated(
                f"linearizability: node {life.id} answers a read from {applied}, and {committed}"
                " was committed before"
            )

    # -- after every step ------------------------------------------------------------------------

    def look(self, life: Life) -> None:
        """Check what this process did in the step."""
        seen, raft = self._seen[life.id], life.node.raft
        log = raft._state.log
        term, commit = raft.term, log.committed
        if term < seen.term:
            self.violated(f"node {life.id}: the term falls from {seen.term} to {term}")
        if commit < seen.commit:
            self.violated(f"node {life.id}: commit falls from {seen.commit} to {commit}")
        seen.term = term
        if (log.last_index, log.last_term) != (seen.last, seen.last_term):
            self._look_at_log(life, seen, log)
        if raft.role is Role.LEADER:
            if seen.led != term:
                self._look_at_new_leader(life, log)
                seen.led, seen.led_since = term, self.world.now
        else:
            seen.led = 0
        if commit != seen.commit:
            self._look_at_commit(life, seen, commit)
            seen.commit = commit
        if seen.conf is not raft.conf_state:
            seen.conf, seen.led_since = raft.conf_state, self.world.now
        if life.directory.state.installed != seen.installed:
            seen.installed = life.directory.state.installed
            self.world.replicas.compare(life)

    def _term(self, life: Life, index: int) -> int:
        log = life.node.raft._state.log
        if index < log.first_index - 1:
            return self.committed.get(index, 0)
        return int(log.term(index))

    def _look_at_log(self, life: Life, seen: Seen, log: Any) -> None:
        """Log matching: the same index and term means the same entry, and the same before it."""
        last, first = log.last_index, log.first_index
        if seen.led and seen.led == life.node.raft.term and last < seen.last:
            self.violated(f"5.3: leader {life.id} shortens its log from {seen.last} to {last}")
        index = last
        while index >= first and seen.terms.get(index) != log.term(index):
            index -= 1
        if seen.led and seen.led == life.node.raft.term and index < seen.last:
            self.violated(f"5.3: leader {life.id} overwrites its log after {index}")
        for stale in range(last + 1, seen.last + 1):
            seen.terms.pop(stale, None)
        if index < last:
            before = log.term(index) if index >= first - 1 else 0
            for entry in log.slice(index + 1, last + 1, 1 << 62):
                self._match(life, entry, before)
                seen.terms[entry.index] = before = entry.term
        seen.last, seen.last_term = last, log.last_term

    def _match(self, life: Life, entry: Entry, before: int) -> None:
        record = (before, _content(entry))
        known = self._log.setdefault((entry.index, entry.term), record)
        if known != record:
            self.violated(
                f"5.3: node {life.id} has another entry {entry.index} of term {entry.term}, or"
                f" another one before it (terms {before} and {known[0]})"
            )

    def _look_at_new_leader(self, life: Life, log: Any) -> None:
        """Election safety and leader completeness; the votes of a quorum are on disks."""
        term = life.node.raft.term
        leader = self._leaders.setdefault(term, (life.id, life.number))
        if leader != (life.id, life.number):
            self.violated(f"5.2: {leader[0]} and {life.id} both lead term {term}")
        # A turn may elect a leader, commit what its log has, and apply a change of the members: the
        # election was held among those of before.
        confs = (self._seen[life.id].conf, life.node.raft.conf_state)
        lacking = [self._lacking_votes(life, term, conf) for conf in confs]
        if all(lacking):
            self.violated(f"5.2: {life.id} leads term {term} by the votes of {lacking[-1]}")
        if not any(life.id in (*conf.voters, *conf.voters_outgoing) for conf in confs):
            self.violated(f"6: {life.id} leads term {term} and is no voter")
        # A leader that wins an earlier term late may lack entries that a later term has committed.
        last = max((to for to, by in self._commits.items() if by < term), default=0)
        if log.last_index < last:
            self.violated(f"5.4: leader {life.id} of term {term} lacks {last}")
        for index in range(max(log.first_index - 1, 1), last + 1):
            if log.term(index) != self.committed[index]:
                self.violated(f"5.4: leader {life.id} of term {term} has another entry {index}")

    def _lacking_votes(self, life: Life, term: int, conf: ConfState) -> str:
        """Say whose votes there are and of whom, if these are no quorum of ``conf``; nothing if so.

        The leader's own must be among them: without it the node could lead the same term again.
        """
        for voters in (conf.voters, conf.voters_outgoing):
            states = {voter: Durable(self.world.hosts[voter]).hard_state for voter in voters}
            have = [
                voter
                for voter, hard in states.items()
                if (hard.term > term or (hard.term, hard.vote) == (term, life.id))
                and self._has_its_disk(life, voter)
            ]
            if voters and len(have) <= len(voters) // 2:
                return f"{have} of {voters}"
            if life.id in voters and life.id not in have:
                return f"{have} of {voters}, without its own"
        return "" if conf.voters else "nobody"

    def _has_its_disk(self, life: Life, voter: int) -> bool:
        """Return whether ``voter`` has the disk that the log records, as ``life`` knows it."""
        member = life.node.context.members.get(voter)
        return member is None or member.instance == self.world.hosts[voter].instance

    def _look_at_commit(self, life: Life, seen: Seen, commit: int) -> None:
        """Committed entries stay, and are on the disks of a quorum when they are committed."""
        log = life.node.raft._state.log
        for index in range(max(seen.commit, log.first_index - 1) + 1, commit + 1):
            term = log.term(index)
            if self.committed.setdefault(index, term) != term:
                self.violated(
                    f"5.4.3: node {life.id} has term {term} committed at {index}, others have"
                    f" {self.committed[index]}"
                )
        if commit > self.highest:
            if life.node.raft.is_leader:
                self._check_quorum(life, seen.conf, commit, log.term(commit))
            self._commits[commit] = life.node.raft.term
            self.highest = commit

    def _check_quorum(self, life: Life, before: ConfState, index: int, term: int) -> None:
        """A newly committed entry is durable on a majority, or on both joint ones (4.3)."""
        confs = (before, life.node.raft.conf_state)
        lacking = [self._lacking(life, conf, index, term) for conf in confs]
        if all(lacking):
            self.violated(
                f"5.3: {index} is committed by {life.id} and on the disks of {lacking[0]}"
            )

    def _lacking(self, life: Life, conf: ConfState, index: int, term: int) -> str:
        """Return which voters have an entry if they are no majority.

        A voter that has lost its disk may have acknowledged the entry before.
        """
        for voters in (conf.voters, conf.voters_outgoing):
            have = [
                voter
                for voter in voters
                if Durable(self.world.hosts[voter]).holds(index, term)
                or not self._has_its_disk(life, voter)
            ]
            if voters and len(have) <= len(voters) // 2:
                return f"{have} of {voters}"
        return ""
