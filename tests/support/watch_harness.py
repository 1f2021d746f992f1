"""Hubs without a node, and subscribers that write down what they are told."""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any

from attrs import define, field
from twisted.internet.task import Clock

from tests.support.disk import ManualDisk
from tests.support.fake_engine import copy_of
from tests.support.memory_state import MemoryState
from uring.core.keyspace.changes import Change
from uring.core.keyspace.commands import Command
from uring.core.keyspace.entry_encoding import Proposal, encode
from uring.core.keyspace.history import floor
from uring.core.keyspace.records import CLIENT
from uring.core.keyspace.state_machine import StateMachine
from uring.core.watch import Hub, Notification, Subscription, Watch
from uring.core.watch.recent_changes import History
from uring.errors import UringError


@define(eq=False)
class Recorder:
    """A sink; ``full`` is what the test says."""

    full: bool = False
    begun: int = -1
    changes: list[tuple[int, str]] = field(factory=list)
    """(revision, key) of every change."""
    refused: list[tuple[int, str]] = field(factory=list)
    """The same of labelled transactions that have failed."""
    local: list[dict[str, object]] = field(factory=list)
    compactions: list[tuple[int, int]] = field(factory=list)
    items: list[Any] = field(factory=list)
    snapshots: list[int] = field(factory=list)
    """Revisions of the snapshots that are complete."""
    marks: list[int] = field(factory=list)
    error: UringError | None = None
    resume: int | None = None
    after_each: Callable[[], None] = lambda: None
    on_told: Callable[[Sequence[Notification]], None] = lambda batch: None

    def subscribed(self, revision: int) -> None:
        self.begun = revision

    def on_events(self, batch: Sequence[Notification]) -> None:
        self.on_told(batch)
        for notification in batch:
            for event in notification.events:
                if isinstance(event, dict):
                    self.local.append(event)
                else:
                    known = self.changes if isinstance(event, Change) else self.refused
                    known.append((notification.revision, event.name[1:].decode()))
        self.after_each()

    def compacted(self, revision: int, oldest: int) -> None:
        self.compactions.append((revision, oldest))

    def snapshot(self, revision: int, items: Sequence[Any], last: bool) -> None:
        self.items.extend(items)
        if last:
            self.snapshots.append(revision)
        self.after_each()

    def progress(self, revision: int) -> None:
        self.marks.append(revision)

    def ended(self, error: UringError, resume: int | None) -> None:
        self.error, self.resume = error, resume

    @property
    def revisions(self) -> list[int]:
        return [revision for revision, _ in self.changes]


def read_names(prefix: bytes, view: MemoryState) -> Iterator[tuple[Sequence[Any], bool]]:
    """Yield the names of all keys with ``prefix``, a hundred at a time."""
    names = [name for name, _ in view.iterate(prefix)]
    for start in range(0, len(names) or 1, 100):
        yield names[start : start + 100], start + 100 >= len(names)


@define(eq=False)
class Replica:
    """The machines of one node and its hub; ``log`` may be that of others, too."""

    log: list[list[Command]] = field(factory=list)
    clock: Clock = field(factory=Clock)
    disk: ManualDisk = field(factory=ManualDisk)
    state: MemoryState = field(factory=MemoryState)
    state_machine: StateMachine = field(factory=StateMachine)
    applied: int = 0
    hub: Hub = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.restart()

    def restart(self) -> None:
        """Begin with a hub that nobody is subscribed to, on the same state."""
        self.disk = ManualDisk()
        self.hub = Hub(
            clock=self.clock,
            history=History(self.state_machine.revision(self.state), floor(self.state)),
            submit=self.disk.submit,
            open_view=lambda: copy_of(self.state),
            read=self.read,
        )

    def read(self, work: Callable[[Any], Any], done: Callable[[Any], None]) -> bool:
        """Read the state in the thread, when the test lets it work."""
        self.disk.submit(lambda: work(self.state), done)
        return True

    def apply(self) -> None:
        """Apply the next entry of the log."""
        commands = self.log[self.applied]
        self.applied += 1
        data = encode(Proposal(1, 1, self.applied, self.applied, commands))
        outcome = self.state_machine.apply(self.state, self.applied, data)
        self.hub.publish([outcome])

    def do(self, *commands: Command) -> None:
        """Apply one more entry."""
        self.log.append(list(commands))
        while self.applied < len(self.log):
            self.apply()

    def install(self, other: Replica) -> None:
        """Get the state of another one, as by a snapshot."""
        self.state = copy_of(other.state)
        self.applied = other.applied
        self.hub.state_replaced(self.state_machine.revision(self.state), floor(self.state))

    def subscribe(self, recorder: Recorder, prefix: bytes = CLIENT, **more: Any) -> Subscription:
        """Begin a watch, whose snapshots have the keys as (name, value)."""
        watch = Watch(prefix=prefix, read_snapshot=partial(read_names, prefix), **more)
        return self.hub.subscribe(watch, recorder)

    def settle(self) -> None:
        """Let turns pass and the disk work until nothing is left to do."""
        for _ in range(10_000):
            self.clock.advance(0)
            if not self.disk.pending and not self.hub._queue:
                return
            self.disk.run_all()
        raise AssertionError("the hub does not come to rest")
