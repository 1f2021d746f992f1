"""A connection over which an entry forwards ASGI messages to an owner, one exchange at a time.

Each frame is a length and a message in MessagePack.  An *exchange* is one request or WebSocket::

    -> Request
    <- Refusal                 the application has not seen it; or:
    <- Wanted                  the application waits for input
    -> Event  <- Event         ASGI messages
    <- Ended                   the application has returned, unless its response was complete

A stalled exchange stops reading, so TCP slows the other side down, and no other exchange.  Either
side ends an exchange early by closing the connection.  An owner sends Goodbye only between
exchanges, and ignores all frames afterwards.
"""

import asyncio
import math
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import Any, NotRequired, TypedDict, cast

import msgspec

from uring.client.routers.refusal import Refusal
from uring.client.workers.channel import Channel
from uring.utils.runtime.base import resolve
from uring.utils.runtime.frames import FrameDecoder, FrameError, encode_frame
from uring.utils.runtime.network import PausableStream

FRAME_BYTES_MAX = 65 << 20
"""The largest message between two workers.  It leaves room for a WebSocket message of 64 MiB."""
QUEUED_BYTES_MAX = 128 << 10
"""A connection stops reading while more than this many received bytes wait to be consumed."""
UNANSWERED_SECONDS_MAX = 90.0
"""A connection is aborted at the latest when its packets have gone unacknowledged for this long."""
LINGER_SECONDS = 5.0
"""How long a closing connection has to deliver what was written."""
SILENCE_SECONDS = 0.25
_FRAME_OVERHEAD = 256


class ForwardedScope(TypedDict):
    """The fields of an ASGI scope that an entry forwards.  Each means what it does in ASGI."""

    type: str
    asgi: NotRequired[dict[str, Any]]
    http_version: NotRequired[str]
    method: NotRequired[str]
    scheme: NotRequired[str]
    path: str
    raw_path: NotRequired[bytes | None]
    query_string: NotRequired[bytes]
    root_path: NotRequired[str]
    headers: list[tuple[bytes, bytes]]
    client: NotRequired[tuple[Any, ...] | None]
    server: NotRequired[tuple[Any, ...] | None]
    subprotocols: NotRequired[list[str]]
    extensions: NotRequired[dict[str, Any]]


class _Frame(msgspec.Struct, array_like=True, tag=True):
    pass


class Request(_Frame):
    """The message with which an entry offers an HTTP request or a WebSocket to another worker."""

    key: str
    """The key as the client has sent it, and not its digest."""
    may_claim: bool
    """Whether the worker may become the key's owner, or start a session, if there is none."""
    seconds: float
    """How long the worker may wait for the key to become live before it refuses."""
    scope: ForwardedScope
    may_evict: bool = False
    """Whether the worker may end another key to make room, because all workers are full."""


class Event(_Frame):
    message: dict[str, Any]


class Wanted(_Frame):
    """Asks the entry for the client's input, because the application has called ``receive``."""


class Ended(_Frame):
    error: str | None
    """A description of the exception that the application has raised, or None if it returned."""


class Goodbye(_Frame):
    """Tells the entry that the owner takes no further requests on this connection."""


class Ping(_Frame):
    """A message that tests whether a worker responds.  It is echoed on an idle connection."""


Frame = Request | Refusal | Event | Wanted | Ended | Goodbye | Ping


class FrameTooLarge(ValueError):
    pass


def _as_builtin(value: object) -> object:
    """Convert a value that ASGI servers accept but msgspec does not, such as a header generator."""
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, int):
        return int(value)
    if isinstance(value, bytes | bytearray):
        return memoryview(value)
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, Iterable):
        return list(value)
    raise TypeError(f"an ASGI message cannot contain a {type(value).__name__}")


_encode = msgspec.msgpack.Encoder(enc_hook=_as_builtin).encode
_decode = msgspec.msgpack.Decoder(Frame).decode


class Link:
    """One end of a connection between two workers, with flow control in both directions.

    :param patience: The connection is aborted if its packets go unacknowledged for this long.
    """

    def __init__(self, channel: Channel, patience: float = UNANSWERED_SECONDS_MAX) -> None:
        self.is_closed = False
        self.has_heard = False
        """Whether any data has arrived since this flag was last reset."""
        self.on_frame: Callable[[Frame], bool] = lambda frame: True
        """Called with each message that arrives.  If it returns False, the message is dropped."""
        self.on_close: Callable[[], None] = lambda: None
        self._loop = asyncio.get_running_loop()
        self._decoder = FrameDecoder(FRAME_BYTES_MAX)
        self._frames: deque[tuple[Frame, int]] = deque()
        self._queued = 0
        self._is_reading = True
        self._held_back = b""
        self._flushing: asyncio.Handle | None = None
        self._is_congested = False
        self._waiters: list[asyncio.Future[None]] = []
        self._timer: asyncio.TimerHandle | None = None
        self._stream = cast(PausableStream, channel.hand_over(self))
        self._stream.watch_writes(self._set_congested)
        self._patience = min(patience, UNANSWERED_SECONDS_MAX)
        self._stream.keep_alive(math.ceil(self._patience / 3))
        self._checking = self._loop.call_later(self._patience, self._check_answers)

    # -- waiting -----------------------------------------------------------------------------------

    def wake(self) -> None:
        waiters = self._waiters
        self._waiters = []
        for waiter in waiters:
            resolve(waiter, None)

    def changed(self) -> asyncio.Future[None]:
        """Return a future that resolves on new input, room to write, a close, or :meth:`wake`."""
        waiter = self._loop.create_future()
        if self._waiters:
            self._waiters = [each for each in self._waiters if not each.done()]
        self._waiters.append(waiter)
        return waiter

    # -- reading -----------------------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        self.has_heard = True
        self._decoder.buffer += data
        while not self.is_closed:
            try:
                if (payload := self._decoder.take()) is None:
                    break
                frame = _decode(payload)
            except FrameError, msgspec.DecodeError, UnicodeError, RecursionError:
                self.abort()
                break
            if self.on_frame(frame):
                self._frames.append((frame, len(payload) + _FRAME_OVERHEAD))
                self._queued += len(payload) + _FRAME_OVERHEAD
        if self.is_closed:
            self._decoder.buffer.clear()
        elif self._queued > QUEUED_BYTES_MAX and self._is_reading:
            self._is_reading = False
            self._stream.pause_reading()
        if self._frames and self._waiters:
            self.wake()

    def take(self) -> Frame | None:
        if not self._frames:
            return None
        frame, size = self._frames.popleft()
        self._queued -= size
        if not self._is_reading and self._queued <= QUEUED_BYTES_MAX // 2:
            self._resume()
        return frame

    def discard_queued(self) -> None:
        self._frames.clear()
        self._queued = 0
        if not self._is_reading:
            self._resume()

    def _resume(self) -> None:
        self._is_reading = True
        self._stream.resume_reading()

    # -- writing -----------------------------------------------------------------------------------

    def send(self, frame: Frame, *, has_more: bool = False) -> None:
        """Write a frame.  With ``has_more``, let it share a system call with the next one."""
        data = _encode(frame)
        if len(data) > FRAME_BYTES_MAX:
            raise FrameTooLarge(
                f"a message of {len(data)} bytes cannot be forwarded; split it into messages of at "
                f"most {(FRAME_BYTES_MAX >> 20) - 1} MiB"
            )
        data = encode_frame(data, FRAME_BYTES_MAX)
        if self._flushing is not None:
            self._flushing.cancel()
            self._flushing = None
            data = self._held_back + data
            self._held_back = b""
        if has_more:
            self._held_back = data
            self._flushing = self._loop.call_soon(self._flush)
        elif not self.is_closed:
            self._stream.write(data)

    def _flush(self) -> None:
        if self._held_back and not self.is_closed:
            self._stream.write(self._held_back)
        self._held_back = b""
        self._flushing = None

    @property
    def is_congested(self) -> bool:
        return self._is_congested and not self.is_closed

    def _set_congested(self, is_congested: bool) -> None:
        self._is_congested = is_congested
        if not is_congested:
            self.wake()

    # -- closing -----------------------------------------------------------------------------------

    def close(self) -> None:
        """Close the connection once its output is sent.  Received messages can still be read."""
        if not self.is_closed:
            self._flush()
            self._stream.close()
            self._set_timer(LINGER_SECONDS, self._stream.abort)
            self._resume()  # with TLS, the peer's reply ends the connection
            self._mark_closed()

    def abort(self) -> None:
        self._stream.abort()
        self._mark_closed()

    def abort_when_silent(self) -> None:
        """Abort the connection once everything that the peer has already sent was read."""
        if not self.is_closed:
            self.has_heard = False
            self._set_timer(SILENCE_SECONDS, self._abort_if_silent)

    def _abort_if_silent(self) -> None:
        if self.has_heard or not self._is_reading:
            self.abort_when_silent()
        else:
            self.abort()

    def _check_answers(self) -> None:
        """Abort if sent packets stay unacknowledged, as when a firewall drops the connection."""
        if self._stream.unanswered_seconds() >= self._patience:
            self.abort()
        else:
            self._checking = self._loop.call_later(self._patience / 10, self._check_answers)

    def connection_lost(self, error: BaseException | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._mark_closed()

    def _set_timer(self, seconds: float, function: Callable[[], None]) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(seconds, function)

    def _mark_closed(self) -> None:
        if not self.is_closed:
            self.is_closed = True
            self._checking.cancel()
            self.wake()
            self.on_close()
