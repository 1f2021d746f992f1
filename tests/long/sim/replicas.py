"""Replicas apply the same entries, each batch once, and have equal states at equal indexes."""

from collections.abc import Callable, Iterable, Sequence
from functools import cache
from itertools import groupby
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from attrs import frozen

from tests.long.sim.leveldb import digest
from tests.long.sim.ring import RingHistory
from uring.core.keyspace.batch_deduplication import _INSTANCE_SHIFT, IN_ORDER_VERSION
from uring.core.keyspace.changes import Change
from uring.core.keyspace.entry_encoding import decode
from uring.core.keyspace.history import compacted_keys
from uring.core.keyspace.records import CLIENT
from uring.core.keyspace.state_machine import Applied, StateMachine
from uring.raft_node.applier import Outcomes
from uring.raft_node.context import Context
from uring.raft_node.node import Node
from uring.raft_node.raft.types import ConfState, Entry, EntryKind
from uring.raft_node.store.records import APPENDED_END, DATA
from uring.raft_node.store.state import StateStore
from uring.raft_node.store.value_log import resolve

if TYPE_CHECKING:
    from tests.long.sim.process import Life
    from tests.long.sim.world import World


def digest_of(state: StateStore, resolve: Callable[..., bytes]) -> tuple[int, int]:
    """Return hashes of the replicated records, without the history below the floor.

    This runs after every transaction, so the database keeps the hash of what it has.  Pending
    changes are not written, as iterating over the state does.
    """
    _, end = compacted_keys(state)
    stored, files = state.db.files, state.database.files
    with state.db.iterator(start=DATA + end, stop=APPENDED_END) as items:
        history = {key: resolve(files, key, value) for key, value in items}
    changed: dict[bytes, bytes | None] = {}
    for generation in (*state._pending.writing, state._pending.current):
        changed |= generation.writes
        appended = generation.appended.items()
        history |= {DATA + key: bytes(value) for key, value in appended if key >= end}
    total = stored.digest
    for key, value in changed.items():
        record = DATA + key
        total += digest(record, value) - digest(record, stored.view.get(record))
    return total, hash(frozenset(history.items()))


class WatchedNode(Node):
    """Shows what it applies."""

    def __init__(self, context: Context, watching: Callable[[Sequence[Entry]], None]) -> None:
        self.watching = watching
        super().__init__(context)

    def on_applied(self, outcomes: Outcomes) -> None:
        super().on_applied(outcomes)
        self.watching(outcomes.entries)


@frozen
class WatchedStateMachine(StateMachine):
    """Shows the outcome of every batch."""

    watch: Callable[[int, Applied, bytes], None] = lambda index, applied, data: None

    def apply(self, transaction: Any, index: int, data: bytes, term: int = 0) -> Applied:
        applied = super().apply(transaction, index, data, term)
        self.watch(index, applied, data)
        return applied


class Replicas:
    """The entries that any node of one world has applied."""

    def __init__(self, world: World) -> None:
        self.world = world
        self._violated = world.properties.violated
        self._formed = 0
        """Entries that the cluster began with."""
        self._outcomes: dict[int, tuple[Any, ...]] = {}
        self._batches: dict[tuple[int, int, int], int] = {}
        self._newest: dict[tuple[int, int], tuple[int, int]] = {}
        """(proposer, its disk) -> incarnation and sequence of the newest batch that was applied."""
        self._effective: dict[tuple[int, int], tuple[int, int]] = {}
        """The same for the last batch that has had an effect."""
        self._states: dict[int, tuple[Any, ...]] = {}
        """Applied index -> what the state holds then."""
        self._resolve = cache(resolve)  # the files of values never change, they only grow
        self._confs: dict[int, ConfState] = {}
        self.changes: dict[int, tuple[Change, ...]] = {}
        """The changes of each revision."""
        self.rings = RingHistory(world)
        self._stored: set[str] = set()
        """Every value that was ever stored."""
        self._refused: set[str] = set()
        """Values of which clients were told for certain that they were not stored."""

    def formed(self, count: int) -> None:
        """Note that the log begins with so many entries, each of which adds a member."""
        self._formed = count
        self._confs[count] = ConfState(voters=tuple(range(1, count + 1)))

    def members(self) -> set[int]:
        """Return the members as of the newest configuration known to be applied anywhere."""
        conf = self._confs[max(self._confs)]
        return {*conf.voters, *conf.learners, *conf.voters_outgoing}

    def outcome(self, life: Life, index: int, applied: Applied, data: bytes) -> None:
        """At one index the same is applied everywhere; a batch is applied at one index only."""
        results = None if applied.results is None else tuple(map(repr, applied.results))
        self._note_events(life, applied)
        for lease in filter(attrgetter("alive"), applied.leases):
            life.renewed[lease.id, lease.renewals] = self.world.now
        name = (applied.proposer, applied.incarnation, applied.sequence)
        if applied.proposer and index not in self._outcomes:
            proposal = decode(data)
            self._check_order(index, applied, proposal.version)
            self.world.deadlines.applied(proposal.commands, applied.results or ())
            for lease in applied.leases:
                if lease.alive and not lease.renewals:
                    self.world.effects.happened(f"grant {lease.ttl_ms} ms")
        if self._outcomes.setdefault(index, (name, results)) != (name, results):
            self._violated(
                f"node {life.id} applies {name} at {index} with {results}, others"
                f" {self._outcomes[index]}"
            )
        if results is not None and self._batches.setdefault(name, index) != index:
            self._violated(
                f"applied twice: batch {name} at {self._batches[name]} and {index} (node {life.id})"
            )

    def _check_order(self, index: int, applied: Applied, version: int) -> None:
        """A batch is left out only if it, or a newer one of the same disk, was applied before.

        The batches of a node take effect in their order, if they have the rules of version 4.  A
        node that is still catching up can make batches of an earlier version.
        """
        disk = (applied.proposer, applied.incarnation >> _INSTANCE_SHIFT)
        name, newest = (applied.incarnation, applied.sequence), self._newest.get(disk, (0, 0))
        if applied.results is None and name > newest:
            self._violated(f"batch {name} of {disk} is left out at {index}, after {newest}")
        self._newest[disk] = max(name, newest)
        if applied.results and version >= IN_ORDER_VERSION:
            if name < (last := self._effective.get(disk, name)):
                self._violated(f"batch {name} of {disk} takes effect at {index}, after {last}")
            self._effective[disk] = name

    def applied(self, life: Life, entries: Sequence[Entry]) -> None:
        """A node has applied entries: compare them, the membership and the whole state."""
        for entry in entries:
            if self.world.properties.committed.setdefault(entry.index, entry.term) != entry.term:
                self._violated(f"5.4.3: node {life.id} applies another entry {entry.index}")
            if entry.kind is not EntryKind.NORMAL:
                self._check_conf(life, entry, entries)
        if entries:
            self.compare(life)

    def _check_conf(self, life: Life, entry: Entry, entries: Sequence[Entry]) -> None:
        """Each configuration overlaps with the one before it (section 6; thesis 4.1)."""
        if entry.index <= self._formed:
            return
        later = [each for each in entries if each.index > entry.index]
        if any(each.kind is not EntryKind.NORMAL for each in later):
            return
        conf = life.node.raft.conf_state
        known = self._confs.get(entry.index)
        if known is not None:
            if known != conf:
                self._violated(f"6: node {life.id} has {conf} after {entry.index}, others {known}")
            return
        before = self._confs[max(index for index in self._confs if index < entry.index)]
        first = min(each.index for each in entries if each.kind is not EntryKind.NORMAL)
        if first == entry.index:
            self._check_overlap(before.voters, conf.voters, entry.index)
            self.world.upgrade.changed(entry, (*conf.voters, *conf.learners))
        members = self.members()
        self._confs[entry.index] = conf
        for node in sorted(members ^ self.members()):
            self.world.effects.happened(f"{'remove' if node in members else 'add'} member {node}")

    def _check_overlap(self, old: Iterable[int], new: Iterable[int], index: int) -> None:
        one, other = set(old), set(new)
        if len(one ^ other) > 1:
            self._violated(f"6: {sorted(one)} becomes {sorted(other)} at {index} without overlap")

    def compare(self, life: Life) -> None:
        """All replicas are equal at an equal applied index."""
        state = life.directory.state
        seen = (
            digest_of(state, self._resolve),
            state.conf_state,
            dict(state.member_addresses),
            state.cluster_version,
        )
        if self._states.setdefault(state.applied_index, seen) != seen:
            self._violated(f"node {life.id} has another state at {state.applied_index} than others")
        for registrar in self.world.registrars:
            registrar.look(life)

    def _note_events(self, life: Life, applied: Applied) -> None:
        """Check that a revision has the same changes everywhere."""
        changes = [event for event in applied.events if type(event) is Change]
        for revision, group in groupby(changes, attrgetter("revision")):
            found = tuple(group)
            if revision not in self.changes:
                self.changes[revision] = found
                self.rings.apply(revision, found)
                self.world.applied(found)
            elif self.changes[revision] != found:
                self._violated(f"node {life.id} has other changes at {revision} than others")
            for change in found:
                if change.name[:1] == CLIENT and change.kv is not None:
                    value = change.kv.value.decode()
                    self._stored.add(value)
                    if value in self._refused:
                        self.refused(value)

    def refused(self, value: str) -> None:
        """A client was told for certain that a value was not stored, and will not be."""
        self._refused.add(value)
        if value in self._stored:
            self._violated(f"{value!r} was stored, and its client was told that it was not")

    def keys_at(self, revision: int) -> dict[str, str]:
        """Return the keys of clients and their values at ``revision``."""
        held: dict[str, str] = {}
        for each in range(2, revision + 1):
            for change in self.changes[each]:
                key = change.name[1:].decode()
                if change.name[:1] != CLIENT:
                    continue
                if change.kv is None:
                    del held[key]
                else:
                    held[key] = change.kv.value.decode()
        return held
