"""Delayed commit notices: under load, Appends that only carry a new commit index wait for a moment.

The next Append with entries follows soon, and carries the same index.  That saves half of all
messages.  Followers may learn of a commit late (Raft paper, 5.3).  Only the batches that they have
forwarded wait for it, so their notices are not delayed.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from attrs import define, field
from twisted.internet.interfaces import IDelayedCall

from uring.raft.messages import Append, Message

HOLD_SECONDS = 0.005
"""The delay of a notice, if the latest entries came within this time after the previous Append."""


@define
class CommitNotices:
    _clock: Any
    _send: Callable[[int, list[Message]], None]
    _guarded: Callable[[Callable[[], None]], None]
    _held: dict[int, Append] = field(factory=dict, init=False)
    _sent: dict[int, int] = field(factory=dict, init=False)
    """The commit index in the last Append to each follower."""
    _awaited: dict[int, int] = field(factory=dict, init=False)
    """The index of the last entry that each follower has forwarded."""
    _append_at: float = field(default=float("-inf"), init=False)
    """The time of the last Append, with or without entries."""
    _is_busy: bool = field(default=False, init=False)
    """Whether more entries will probably be sent soon."""
    _due: float = field(default=0.0, init=False)
    """When the notices that wait must be sent."""
    _call: IDelayedCall | None = field(default=None, init=False)

    def awaited(self, by: int, index: int) -> None:
        """Record that follower ``by`` waits for the entry at ``index`` to be applied."""
        self._awaited[by] = index

    def outgoing(self, messages: Sequence[Message]) -> dict[int, list[Message]]:
        """Return the messages to send now, by receiver."""
        frames: dict[int, list[Any]] = {}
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
                self._is_busy = self._append_at - before < HOLD_SECONDS
        if self._held:
            for to, batch in frames.items():
                held = self._held.pop(to, None)
                if held is not None and commits.get(to, -1) < held.commit:
                    batch.insert(0, held)
        elif commits:
            self._due = self._append_at + HOLD_SECONDS
        for to, commit in commits.items():
            if self._is_busy and len(frames[to]) == 1 and self._can_wait(frames[to][0]):
                self._hold(*frames.pop(to))
            self._sent[to] = commit
        return frames

    def _can_wait(self, append: Append) -> bool:
        sent = self._sent.get(append.to, 0)
        return not append.entries and sent >= self._awaited.get(append.to, 0)

    def _hold(self, append: Append) -> None:
        self._held[append.to] = append
        if self._call is None:
            self._call = self._clock.callLater(HOLD_SECONDS, self._guarded, self._release)

    def _release(self) -> None:
        self._call = None
        # The timer may belong to earlier notices.  Restart it if the current ones are not due yet.
        left = self._due - self._clock.seconds()
        if self._held and left > HOLD_SECONDS / 100:
            self._call = self._clock.callLater(left, self._guarded, self._release)
            return
        held, self._held = self._held, {}
        for to, append in held.items():
            self._send(to, [append])

    def stop(self) -> None:
        self._held.clear()
        if self._call is not None:
            self._call.cancel()
            self._call = None
