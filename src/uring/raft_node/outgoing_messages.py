"""Sends Raft messages to other nodes.  Under load, two kinds of Append are briefly delayed.

The first kind is the commit notice, an Append that has no entries and only carries a new commit
index.  Under load, an Append with entries soon follows and carries the same index.  The notice is
then dropped, which saves half of all messages.  Raft allows a follower to learn of a commit late
(Raft paper, 5.3).  A notice is not delayed if the follower is waiting for commands that it
forwarded.

The second kind is an Append to a slow follower.  A commit needs only the fastest majority, so the
entries for each other follower are combined into one Append, which takes a single disk sync.  If a
fast follower slows down, another follower takes its place in the majority, and is no longer subject
to the delay.

Raft tolerates late and lost messages, so it is safe to delay an Append or to drop a notice.  Two
Appends are merged only if the second continues the first.  Merging never lowers the commit index
that is sent with an entry.  This matters for membership changes: a follower that receives a change
must know that the previous change is committed, or it could be elected by an outdated majority.
"""

from collections.abc import Callable, Sequence

from attrs import define, field
from msgspec import Struct
from msgspec.structs import replace
from twisted.internet.interfaces import IDelayedCall, IReactorTime

from uring.raft_node.raft.messages import Append, Message
from uring.raft_node.raft.storage import data_size

NOTICE_SECONDS = 0.005
"""How long a busy leader delays an Append that only carries a new commit index, in seconds.

The leader is busy if it sent its latest entries less than NOTICE_SECONDS after the previous Append.
"""
BATCH_SECONDS = 0.05
"""The longest delay of an Append to a follower outside the fastest majority, in seconds."""
BATCH_BYTES = 64 << 10
"""An Append is never delayed if its entries total at least this many bytes."""
_EARLY_SECONDS = NOTICE_SECONDS / 100
"""When the timer fires, it also sends the delayed Appends that are due within this many seconds."""


class _Held(Struct, frozen=True, gc=False):
    append: Append
    since: float
    due: float


@define(eq=False)
class _Follower:
    has_clients: bool = False
    """If True, the follower has clients that watch or write, so it gets entries immediately."""
    has_forwarded: bool = False
    """Whether the follower has forwarded commands since its last health report."""
    awaited: int = 0
    """The log index of the last batch that the follower forwarded."""
    commit: int = 0
    """The commit index in the latest Append addressed to the follower."""
    held: _Held | None = None


@define(eq=False)
class OutgoingMessages:
    _clock: IReactorTime
    _send: Callable[[int, Sequence[Message]], None]
    _guarded: Callable[[Callable[[], None]], None]
    _followers: dict[int, _Follower] = field(factory=dict, init=False)
    _unneeded: Sequence[int] = field(default=(), init=False)
    """The IDs of the followers that were not part of the last commit's majority."""
    _committed_at: float = field(default=float("-inf"), init=False)
    _is_steady: bool = field(default=False, init=False)
    """Whether the last two commits were close together, which indicates a steady load."""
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
        follower.has_clients = True
        follower.has_forwarded = True

    def awaited(self, by: int, index: int) -> None:
        """Record that follower ``by`` is waiting for the entry at ``index``, which it forwarded."""
        self._follower(by).awaited = index

    def reported(self, by: int, has_watches: bool) -> None:
        follower = self._follower(by)
        follower.has_clients = has_watches or follower.has_forwarded
        follower.has_forwarded = False

    def committed(self, lacking: Sequence[int]) -> None:
        """Record a commit.  ``lacking`` lists the followers that have not acknowledged it yet."""
        before, self._committed_at = self._committed_at, self._clock.seconds()
        self._is_steady = self._committed_at - before < BATCH_SECONDS / 2
        self._unneeded = lacking

    # -- sending -----------------------------------------------------------------------------------

    def send(self, messages: Sequence[Message]) -> None:
        """Send ``messages`` as one frame per receiver.  Some Appends may be delayed briefly."""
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
        """Send or delay ``frame``.  ``commit`` is the commit index of its last Append, if any."""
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
        """Return the number of seconds by which ``append`` may be delayed."""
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
        # Keep a timer that fires before ``due``: it sets a new timer if an Append is still waiting
        # by then.  That is rare, because most delayed Appends leave early, together with the next
        # Append.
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
        """Send all delayed Appends immediately."""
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
    """Merge two Appends if ``second`` continues ``first``.  Otherwise return both messages."""
    end = first.prev_index + len(first.entries)
    if type(second) is Append and (second.term, second.prev_index) == (first.term, end):
        commit = max(first.commit, second.commit)
        return [replace(first, entries=first.entries + second.entries, commit=commit)]
    return [first, second]
