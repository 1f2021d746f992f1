"""Encodes and sends large replies one fragment at a time, at the pace the client reads them.

Other clients are served between fragments.  Small replies to the same client have to wait until the
current large reply is complete.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from attrs import define, field
from twisted.logger import Logger

from uring.request_handlers.encoding.replies import LargeReply
from uring.server.api.websocket.fast_frames import fragment_head

_log = Logger(namespace="uring.websocket")


@define(eq=False)
class LargeReplies:
    _clock: Any
    _write: Callable[[bytes], None]
    _full: Callable[[], bool]
    _after_message: Callable[[], None]
    _abort: Callable[[], None]
    size: int = field(default=0, init=False)
    """The total size of the values in all queued replies, in bytes."""
    is_inside_message: bool = field(default=False, init=False)
    """Whether a fragmented message is partly sent.  No other message may be sent until it is
    complete (RFC 6455, 5.4)."""
    waiting: deque[LargeReply] = field(factory=deque, init=False)
    _next_step: Any = field(default=None, init=False)

    def add(self, replies: Sequence[LargeReply]) -> None:
        self.waiting.extend(replies)
        self.size += sum(each.size for each in replies)
        self.resume()

    def resume(self) -> None:
        if self.waiting and self._next_step is None:
            self._next_step = self._clock.callLater(0, self._step)

    def close(self) -> None:
        self.waiting.clear()
        if self._next_step is not None:
            self._next_step.cancel()
            self._next_step = None

    def _step(self) -> None:
        self._next_step = None
        if self._full():
            return
        try:
            piece, is_last = next(self.waiting[0].pieces)
        except Exception:
            _log.failure("failed to encode a reply")
            self._abort()
            return
        head = fragment_head(len(piece), not self.is_inside_message, is_last)
        self.is_inside_message = not is_last
        if is_last:
            self.size -= self.waiting.popleft().size
        self._write(head + piece)
        if is_last:
            self._after_message()
        self.resume()
