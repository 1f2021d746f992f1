"""Raft messages on their way to other nodes.  Under load, two kinds of Appends wait for a moment.

- A commit notice is an Append that only carries a new commit index.  The next Append with entries
  follows soon, and carries the same index, which saves half of all messages.  Followers may learn
  of a commit late (Raft paper, 5.3), unless they wait for a batch that they have forwarded.
- A commit waits only for the fastest majority.  The other followers get several small entries in
  one Append, and need only one sync for them.  If a fast follower slows down, another one overtakes
  it, and its Appends are no longer delayed.

Raft allows messages to be late or lost, so it is safe to delay an Append, or to drop a notice.  Two
Appends are joined only if the second continues the first.  No entry leaves with a lower commit
index than the core gave it: a follower that has a change of the members must know that the one
before it is committed, or it could be elected by an outdated majority.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from attrs import define, field
from msgspec import Struct
from msgspec.structs import replace
from twisted.internet.interfaces import IDelayedCall, IReactorTime

from uring.raft_node.raft.messages import Append, Message
from uring.raft_node.raft.storage import data_size

NOTICE_SECONDS = 0.005
"""The delay of a notice, if the latest entries came within this time after the previous Append."""
BATCH_SECONDS = 0.05
"""The longest time that an Append waits for a follower that no commit needs."""
BATCH_BYTES = 64 << 10
"""Entries do not wait if they have at least this size together."""
_EARLY_SECONDS = NOTICE_SECONDS / 100
"""An Append that is due within this time is not worth another timer."""


class _Held(Struct, frozen=True, gc=False):
    append: Append
    since: float
    due: float


@define(eq=False)
class _Follower:
    has_clients: bool = False
    """Whether it has watches or forwards commands.  Its entries are then not delayed."""
    has_forwarded: bool = False
    """Whether it has forwarded commands since its last report."""
    awaited: int = 0
    """The index of the last entry that it has forwarded."""
    commit: int = 0
    """The commit index in the latest Append for it."""
    held: _Held | None = None


@define(eq=False)
class OutgoingMessages:
    _clock: IReactorTime
    _send: Callable[[int, Sequence[Message]], None]
    _guarded: Callable[[Callable[[], None]], None]
    _followers: dict[int, _Follower] = field(factory=dict, init=False)
    _unneeded: Sequence[int] = field(default=(), init=False)
    """The followers that the last commit did not wait for."""
    _committed_at: float = field(default=float("-inf"), init=False)
    _is_steady: bool = field(default=False, init=False)
    """Whether the last commit has closely followed the one before."""
    _append_at: float = field(default=float("-inf"), init=False)
    """The time of the last Append, with or without entries."""
    _is_busy: bool = field(default=False, init=False)
    """Whether more entries will probably be sent soon."""
    _call: IDelayedCall | None = field(default=None, init=False)
    _call_at: float = field(default=0.0, init=False)

    def _follower(self, node_id: int) -> _Follower:
        return self._followers.get(node_id) or self._followers.setdefault(node_id, _Follower())

    # -- what decides about a delay ----------------------------------------------------------------

    def forwarded(self, by: int) -> None:
        follower = self._follower(by)
        follower.has_clients = follower.has_forwarded = True

    def awaited(self, by: int, index: int) -> None:
        """Record that follower ``by`` waits for the entry at ``index`` to be applied."""
        self._follower(by).awaited = index

    def reported(self, by: int, has_watches: bool) -> None:
        follower = self._follower(by)
        follower.has_clients = has_watches or follower.has_forwarded
        follower.has_forwarded = False

    def committed(self, lacking: Sequence[int]) -> None:
        """Record a commit.  The followers in ``lacking`` have not acknowledged its entry yet."""
        before, self._committed_at = self._committed_at, self._clock.seconds()
        self._is_steady = self._committed_at - before < BATCH_SECONDS / 2
        self._unneeded = lacking

    # -- sending -----------------------------------------------------------------------------------

    def send(self, messages: Sequence[Message]) -> None:
        """Send ``messages`` now or soon, as one frame for each receiver."""
        frames: dict[int, list[Message]] = {}
        commits: dict[int, int] = {}
        has_entries = False
        for message in messages:
            frames.setdefault(message.to, []).append(message)
            if type(message) is Append:
                commits[message.to] = message.commit
                has_entries = has_entries or bool(message.entries)
        if commits:
            before, self._append_at = self._append_at, self._clock.seconds()
            if has_entries:
                self._is_busy = self._append_at - before < NOTICE_SECONDS
        for to, frame in frames.items():
            self._send_frame(to, frame, commits.get(to))

    def _send_frame(self, to: int, frame: list[Message], commit: int | None) -> None:
        """Send or hold ``frame``; ``commit`` is that of its last Append, if it has one."""
        follower = self._follower(to)
        held, follower.held = follower.held, None
        if held is not None:
            if held.append.entries:
                frame[:1] = _join(held.append, frame[0])
            elif commit is None or commit < held.append.commit:
                frame.insert(0, held.append)
        first = frame[0]
        if len(frame) == 1 and type(first) is Append and (delay := self._delay(follower, first)):
            since = self._append_at if held is None else held.since
            follower.held = _Held(first, since, since + delay)
            self._wake_at(since + delay)
        else:
            self._send(to, frame)
        if commit is not None:
            follower.commit = commit

    def _delay(self, follower: _Follower, append: Append) -> float:
        """Return how long ``append`` can wait."""
        if (
            self._is_steady
            and not follower.has_clients
            and self._append_at - self._committed_at < BATCH_SECONDS
            and append.to in self._unneeded
            and data_size(append.entries) < BATCH_BYTES
        ):
            return BATCH_SECONDS
        if append.entries or follower.commit < follower.awaited:
            return 0.0
        return NOTICE_SECONDS if self._is_busy else 0.0

    def _wake_at(self, due: float) -> None:
        # Most Appends leave with the next one, so a timer that is too early is not moved.
        if self._call is not None:
            if self._call_at <= due:
                return
            self._call.cancel()
        delay = max(0.0, due - self._clock.seconds())
        self._call = self._clock.callLater(delay, self._guarded, self._release)
        self._call_at = due

    def _release(self) -> None:
        self._call = None
        now = self._clock.seconds()
        for to, follower in self._followers.items():
            if (held := follower.held) is None:
                continue
            if held.due - now > _EARLY_SECONDS:
                self._wake_at(held.due)
            else:
                self._send_held(to, follower)

    def flush(self) -> None:
        """Send all that is held."""
        for to, follower in self._followers.items():
            self._send_held(to, follower)

    def _send_held(self, to: int, follower: _Follower) -> None:
        held, follower.held = follower.held, None
        if held is not None:
            self._send(to, [held.append])

    def stop(self) -> None:
        self._followers.clear()
        if self._call is not None:
            self._call.cancel()
            self._call = None


def _join(first: Append, second: Message) -> Sequence[Message]:
    """Return one Append if ``second`` continues ``first``, otherwise both messages."""
    end = first.prev_index + len(first.entries)
    if type(second) is Append and (second.term, second.prev_index) == (first.term, end):
        commit = max(first.commit, second.commit)
        return [replace(first, entries=first.entries + second.entries, commit=commit)]
    return [first, second]
