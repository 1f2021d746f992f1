"""Watchers that are cut off, stall, and come back elsewhere: no change is missed or doubled."""

from collections import Counter
from collections.abc import Sequence
from functools import partial
from itertools import groupby
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from attrs import define, field

from tests.long.sim.clients import KEYS
from tests.long.sim.ring import PREFIX
from uring.core.keyspace import history
from uring.core.keyspace.changes import Change
from uring.core.keyspace.commands import Range, RangeResult
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT
from uring.core.watch import Notification, Subscription, Watch
from uring.errors import UringError
from uring.request_handlers.encoding.watch_events import read_keys, read_ring

if TYPE_CHECKING:
    from tests.long.sim.process import Life
    from tests.long.sim.world import World

PATIENCE = 4.0
"""Seconds without a word, not even a mark, after which to try another node."""
PROGRESS = 1.0


@define(eq=False)
class Connection:
    """A sink: what one subscription is told, as long as the watcher listens to it."""

    watcher: Watcher
    life: Life
    full: bool = False
    subscription: Subscription | None = None
    is_open: bool = True
    items: list[Any] = field(factory=list)
    incomplete: list[Notification] = field(factory=list)
    """The first parts of a revision."""

    def subscribed(self, revision: int) -> None:
        """Nothing to check: it may be anything."""

    def on_events(self, batch: Sequence[Notification]) -> None:
        self.incomplete += batch
        if self.is_open and not batch[-1].has_more:
            whole, self.incomplete = self.incomplete, []
            self.watcher.told(whole)

    def compacted(self, revision: int, oldest: int) -> None:
        if self.is_open:
            self.watcher.heard("compacted")

    def snapshot(self, revision: int, items: Sequence[Any], last: bool) -> None:
        self.items.extend(items)
        if self.is_open and last:
            self.watcher.restarted(revision, self.items)

    def progress(self, revision: int) -> None:
        if self.is_open:
            self.watcher.marked(revision)

    def ended(self, error: UringError, resume: int | None) -> None:
        if self.is_open:
            self.watcher.ended(self, error, resume)

    def close(self) -> None:
        """Hang up."""
        self.is_open = False
        if self.subscription is not None and self.life.alive:
            self.subscription.close()


@define(eq=False)
class Watcher:
    """Watches all keys, or those with one prefix; knows how far it is, and nothing else."""

    world: World
    id: int
    counts: Counter[str] = field(factory=Counter, init=False)
    random: Any = field(init=False)
    _chance: Any = field(init=False)
    prefix: bytes = field(init=False)
    _position: int | None = field(default=None, init=False)
    """Everything up to this revision was told; None before the first snapshot."""
    _connection: Connection | None = field(default=None, init=False)
    _heard_at: float = field(default=0.0, init=False)
    _finishing: bool = field(default=False, init=False)
    _has_left: bool = field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        self.random = self.world.random(f"watcher {self.id}")
        self._chance = self.world.random(f"oldest revisions {self.id}")
        keys = [CLIENT + key.encode() for key in ("", "", *KEYS)]
        self.prefix = self.random.choice((*keys, PREFIX))

    def begin(self) -> None:
        self.world.schedule(self.random.random(), "", self._act)

    def finish(self) -> None:
        """From now on stay connected, to members only."""
        self._finishing = True
        connection = self._connection
        if connection is not None and connection.life.id not in self.world.replicas.members():
            self._hang_up("left a node that is no member")

    def leave(self) -> None:
        """Hang up for good."""
        self._has_left = True
        self._hang_up("left")

    def unrest(self) -> str | None:
        """Say what it has not heard of yet, or None."""
        missing = self._first_after(self._position or 0)
        if self._position is None or missing is not None:
            return f"watcher {self.id} stands at {self._position} and lacks {missing}"
        return None

    # -- connecting ------------------------------------------------------------------------------

    def _act(self) -> None:
        """Do something now and then: connect, hang up, stall, read again."""
        if self._has_left:
            return
        self.world.schedule(self.random.expovariate(1 / 0.3), "", self._act)
        connection = self._connection
        if connection is not None and self.random.random() < 0.3:
            connection.life.later(0.0, "", partial(self._read_old_revision, connection.life))
        if connection is None:
            self._connect()
        elif self.world.now - self._heard_at > PATIENCE:
            self._hang_up("lost patience")
        elif connection.full:
            connection.full = False
            self._inside(connection, "reads again")
        elif not self._finishing and self.random.random() < 0.3:
            connection.full = True
        elif not self._finishing and self.random.random() < 0.3:
            self._hang_up("hung up")

    def _inside(self, connection: Connection, what: str) -> None:
        subscription = connection.subscription
        if subscription is not None and connection.life.alive:
            connection.life.later(0.0, "", subscription.resume)
        self.counts[what] += 1

    def _hang_up(self, why: str) -> None:
        connection, self._connection = self._connection, None
        self.counts[why] += 1
        if connection is not None:
            connection.is_open = False
            connection.life.later(0.0, "", connection.close)

    def _connect(self) -> None:
        known = self.world.replicas.members() if self._finishing else self.world.nodes()
        life = self.world.hosts[self.random.choice(sorted(known))].life
        if life is None:
            return
        connection = self._connection = Connection(self, life)
        self._heard_at = self.world.now
        life.later(self.random.random() * 0.005, "", lambda: self._subscribe(connection))

    def _subscribe(self, connection: Connection) -> None:
        node, directory = connection.life.node, connection.life.directory
        if not connection.is_open or node is None or directory.failed:
            return
        oldest = history.floor(directory.state)
        if self._position is not None and oldest > 1 and self._chance.random() < 0.2:
            self._position = oldest - 1  # the node still has all that it needs
        position = self._position
        watch = Watch(
            prefix=self.prefix,
            read_snapshot=partial(read_ring if self.prefix == PREFIX else read_keys, self.prefix),
            start=None if position is None else position + 1,
            begins_with_snapshot=position is None,
            progress=PROGRESS,
            accepts_parts=True,
        )
        self.counts["connected"] += 1
        try:
            connection.subscription = node.engine.watch(watch, connection)
        except UringError:
            self._connection = None

    def lost(self, life: Life) -> None:
        """The connection is gone with the process."""
        if self._connection is not None and self._connection.life is life:
            self._connection.is_open = False
            self._connection = None
            self.counts["cut off"] += 1

    def _read_old_revision(self, life: Life) -> None:
        """Check that a node has the keys of any revision that was not compacted."""
        newest, known = life.node.hub.history.last, self.world.replicas
        revision = self.random.randint(1, newest)

        def done(answers: Sequence[Any]) -> None:
            (found,) = answers
            if isinstance(found, RangeResult):
                self.counts["old revisions"] += 1
                got = {item.key.decode(): item.value.decode() for item in found.items}
                if got != known.keys_at(revision):
                    self.world.properties.violated(
                        f"node {life.id} has {got} at {revision}, and should have"
                        f" {known.keys_at(revision)}"
                    )
            elif getattr(found, "code", "") not in ("compacted", "unavailable"):
                self.world.properties.violated(f"revision {revision} cannot be read: {found}")

        life.node.queries.run([Range(CLIENT, after(CLIENT), revision=revision)], done)

    # -- what is told ----------------------------------------------------------------------------

    def heard(self, what: str) -> None:
        self._heard_at = self.world.now
        self.counts[what] += 1

    def told(self, batch: Sequence[Notification]) -> None:
        """Check that each change comes once, in order, and with all others of its revision."""
        kept = [each for each in batch if each.is_kept]
        for revision, group in groupby(kept, attrgetter("revision")):
            self.heard("changes")
            events = [event for each in group for event in each.events]
            expected = self._first_after(self._known())
            if expected is None or revision != expected or events != self._changes(expected):
                self.world.properties.violated(
                    f"watcher {self.id} (prefix {self.prefix!r}) gets {revision}, {events}, and"
                    f" should get {expected} after {self._position}"
                )
            self._position = revision

    def restarted(self, revision: int, items: Sequence[Any]) -> None:
        """Check that a snapshot has the keys of its revision."""
        self.heard("snapshots")
        known = self.world.replicas
        got: dict[str, Any] = {}
        if self.prefix == PREFIX:
            wanted: dict[str, Any] = known.rings.vnodes_at(revision)
            for item in items[1:]:
                got.setdefault(item["id"], []).extend(item["vnodes"])
        else:
            held, prefix = known.keys_at(revision), self.prefix[1:].decode()
            wanted = {key: value for key, value in held.items() if key.startswith(prefix)}
            got = {item["key"]: item["value"] for item in items}
        if got != wanted or revision < (self._position or 0):
            self.world.properties.violated(
                f"watcher {self.id}, at {self._position}, gets a snapshot of {revision} with {got},"
                f" and should get {wanted}"
            )
        self._position = revision

    def marked(self, revision: int) -> None:
        """A mark says that everything up to it was told."""
        self.heard("marks")
        missing = self._first_after(self._known())
        if missing is not None and missing <= revision:
            self.world.properties.violated(
                f"watcher {self.id} is told that {revision} is reached, and lacks {missing}"
            )
        self._position = max(self._known(), revision)

    def ended(self, connection: Connection, error: UringError, resume: int | None) -> None:
        """It goes on from where it is told to resume; nothing may be lost by that."""
        self.counts["ended"] += 1
        if self.world.options.trace:
            self.world.note(connection.life, f"ends watcher {self.id}: {error}; from {resume}")
        connection.is_open = False
        if self._connection is connection:
            self._connection = None
        if resume is None:
            return
        missing = self._first_after(self._known())
        if missing is not None and missing < resume:
            self.world.properties.violated(
                f"watcher {self.id} is to resume from {resume}, and lacks {missing}"
            )
        self._position = resume - 1

    def _known(self) -> int:
        if self._position is None:
            self.world.properties.violated(f"watcher {self.id} is told changes before a snapshot")
        return self._position

    def _changes(self, revision: int) -> list[Change]:
        """Return the changes of a revision that this watcher gets."""
        changes = self.world.replicas.changes[revision]
        return [change for change in changes if change.name.startswith(self.prefix)]

    def _first_after(self, revision: int) -> int | None:
        """Return the next revision with changes for this watcher, if there is one yet."""
        revision = max(revision, 1)
        while (revision := revision + 1) in self.world.replicas.changes:
            if self._changes(revision):
                return revision
        return None
