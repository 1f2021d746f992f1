"""Keeps the keys that a request or a socket has claimed, for as long as it is open."""

from contextvars import ContextVar

from uring.client.routers.live_key import LiveKey

_current: ContextVar[Claims | None] = ContextVar("uring_claims", default=None)


class Claims:
    """Surrounds a call of the application.  MCP's SSE transport invents an ID in such a call."""

    _keys: tuple[LiveKey, ...] = ()
    _is_open = True

    def adopt_context(self) -> None:
        """Keep the keys that are claimed from the current context."""
        _current.set(self)

    def close(self) -> None:
        self._is_open = False
        for live in self._keys:
            live.remove_claimer()

    def __enter__(self) -> None:
        self._outer = _current.get()
        self.adopt_context()

    def __exit__(self, *raised: object) -> None:
        if _current.get() is self:  # the garbage collector closes a call in any context
            _current.set(self._outer)
        self._outer = None
        self.close()

    def keep(self, live: LiveKey) -> None:
        if self._is_open:
            self._keys += (live,)
            live.add_claimer()


def keep_for_caller(live: LiveKey) -> None:
    if (claims := _current.get()) is not None:
        claims.keep(live)
