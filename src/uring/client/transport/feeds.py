"""The messages that a node keeps sending for one request, such as a watch."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol


class Feed:
    """Connects a consumer with one source after the other.

    ``on_message`` gets each message as the WebSocket has it.  ``on_end`` is called when the source
    has ended, but not after :meth:`close`.
    """

    __slots__ = ("_on_end", "_stop", "can_move", "on_message")

    def __init__(
        self, on_message: Callable[[dict[str, Any]], None], on_end: Callable[[], None]
    ) -> None:
        self.on_message, self._on_end = on_message, on_end
        self.can_move = True
        """Whether the feed can continue at another node without loss, when the client moves on."""
        self._stop: Callable[[], object] | None = None

    @property
    def is_open(self) -> bool:
        return self._stop is not None

    def open(self, stop: Callable[[], object]) -> None:
        """Begin with a source, which ``stop`` ends."""
        self._stop = stop

    def close(self) -> None:
        """Stop the source."""
        stop, self._stop = self._stop, None
        if stop is not None:
            stop()

    def end(self) -> None:
        """Stop the source, and tell the consumer."""
        if self.is_open:
            self.close()
            self._on_end()


class Subscriber(Protocol):
    """A connection that can carry feeds."""

    def subscribe(self, name: str, fields: dict[str, Any], feed: Feed) -> None:
        """Send a command that has no reply of its own; ``feed`` also gets its refusal."""
