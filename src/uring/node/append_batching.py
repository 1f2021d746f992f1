"""Batching of Appends for the followers that a commit does not wait for.

A commit waits only for the fastest majority.  If small entries follow each other quickly, the other
followers get several of them in one Append, and need only one sync for them.  If a fast follower
slows down, another follower overtakes it, and its Appends are no longer delayed.

This only delays messages, which does not affect the safety of Raft.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from attrs import define, field
from msgspec.structs import replace
from twisted.internet.interfaces import IDelayedCall

from uring.raft.messages import Append, Message
from uring.raft.storage import data_size

BATCH_SECONDS = 0.02
"""The longest time that an Append is delayed."""
BATCH_BYTES = 64 << 10
"""An Append is not delayed if its entries have at least this size."""


@define
class AppendBatching:
    _clock: Any
    _send: Callable[[int, Sequence[Message]], None]
    _guarded: Callable[[Callable[[], None]], None]
    _has_clients: dict[int, bool] = field(factory=dict, init=False)
    """Whether each follower has watches or forwards commands.  Its Appends are then not delayed."""
    _has_forwarded: dict[int, bool] = field(factory=dict, init=False)
    """Whether each follower has forwarded commands since its last report."""
    _unneeded: Sequence[int] = field(default=(), init=False)
    """The followers that the last commit did not wait for."""
    _committed_at: float = field(default=float("-inf"), init=False)
    _held: dict[int, Append] = field(factory=dict, init=False)
    _call: IDelayedCall | None = field(default=None, init=False)

    def forwarded(self, by: int) -> None:
        self._has_clients[by] = self._has_forwarded[by] = True

    def reported(self, by: int, has_watches: bool) -> None:
        self._has_clients[by] = self._has_forwarded.pop(by, has_watches)

    def committed(self, lacking: Sequence[int]) -> None:
        """Record a commit.  The followers in ``lacking`` have not acknowledged its entry yet."""
        before, self._committed_at = self._committed_at, self._clock.seconds()
        self._unneeded = lacking if self._committed_at - before < BATCH_SECONDS / 2 else ()

    def send(self, to: int, messages: Sequence[Any]) -> None:
        """Send ``messages`` now or soon.  The order of all messages to one node is preserved."""
        if to in self._held:
            messages = [*_join(self._held.pop(to), messages[0]), *messages[1:]]
        if to in self._unneeded and len(messages) == 1 and self._can_wait(messages[0]):
            self._held[to] = messages[0]
            if self._call is None:
                self._call = self._clock.callLater(BATCH_SECONDS, self._guarded, self._release)
        else:
            self._send(to, messages)

    def _can_wait(self, message: Message) -> bool:
        return (
            type(message) is Append
            and not self._has_clients.get(message.to)
            and data_size(message.entries) < BATCH_BYTES
            and self._clock.seconds() - self._committed_at < BATCH_SECONDS
        )

    def _release(self) -> None:
        held, self._held, self._call = self._held, {}, None
        for to, append in held.items():
            self._send(to, [append])

    def stop(self) -> None:
        self._held.clear()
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
