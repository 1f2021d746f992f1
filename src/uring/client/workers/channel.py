"""A connection between two workers: its frames, its messages and its flow control.

A frame has a vnode's number, a length, and a piece of that vnode's data.  With the number -1, it
has a message in MessagePack instead.  A transfer goes like this::

    <- Challenge      -> Hello      <- Welcome      (both prove that they know the ring's secret)
    -> Offer          <- Accepted
    -> pieces         <- Loaded, for each piece
    -> End            <- Received

The sender closes the connection after its commit.  The receiver can send Refusal at any time.
A router's connection uses a channel only for the handshake.
"""

import struct
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

import msgspec

from uring.client.workers.errors import StepFailed, StepTimedOut
from uring.core.recipes.rings.fields import ShortId
from uring.core.recipes.rings.state import Parties
from uring.utils.inputs.escaping import one_line
from uring.utils.runtime.base import Condition, Runtime
from uring.utils.runtime.network import Receiver, Stream

HANDSHAKE_SECONDS = 5.0
NONCE_BYTES = 16
PIECE_BYTES_MAX = 16 << 20
REASON_LENGTH = 300
BATCH_MAX = 256
"""The maximum number of vnodes in one transfer."""
WINDOW_BYTES = 2 << 20
WINDOW_PIECES = 32
"""The sender waits while this much has not been loaded.  Small pieces can be slow to load, too."""
STRANGER_BYTES = 4096
"""How much unread data a connection may have before its peer has proved who it is."""
PEER_BYTES = WINDOW_BYTES + PIECE_BYTES_MAX + (1 << 20)
_FRAME_OVERHEAD = 256
"""The bytes added to each frame's size, so that even empty pieces count towards the limits."""
_HEADER = struct.Struct(">iI")
_MESSAGE = -1


class _Message(msgspec.Struct, frozen=True, tag=True):
    pass


class Challenge(_Message, frozen=True):
    nonce: bytes


class Hello(_Message, frozen=True):
    ring: str
    parties: Parties
    nonce: bytes
    proof: bytes
    purpose: str = ""


class Welcome(_Message, frozen=True):
    proof: bytes


class Offer(_Message, frozen=True):
    attempt: int
    """Rises with each transfer of one sender."""
    generations: dict[int, int]
    patience: float
    """How long the sender waits for progress."""
    transfer: ShortId = ""


class Accepted(_Message, frozen=True):
    refused: dict[int, str]


class Loaded(_Message, frozen=True):
    size: int
    failure: tuple[int, str] | None = None
    """The vnode and the reason, if it cannot be loaded.  Its further pieces are pointless."""


class End(_Message, frozen=True):
    complete: list[int]


class Received(_Message, frozen=True):
    failed: dict[int, str]


class Refusal(_Message, frozen=True):
    reason: str


class Piece(NamedTuple):
    vnode: int
    data: bytes


Message = Challenge | Hello | Welcome | Offer | Accepted | Loaded | End | Received | Refusal
_DECODER: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


def frame_size(data: bytes) -> int:
    return len(data) + _FRAME_OVERHEAD


class Channel:
    """Every wait raises StepFailed if the connection fails, or makes no progress for too long."""

    def __init__(self, runtime: Runtime, kind: str = "ring") -> None:
        self.kind = kind
        """Whether the workers belong to a "ring" or to a "router"."""
        self.patience = HANDSHAKE_SECONDS
        self.limit = STRANGER_BYTES
        self.error = ""
        """Why the connection has ended, or "" while it is open."""
        self._runtime = runtime
        self._stream: Stream | None = None
        self._successor: Receiver | None = None
        self._vnode: int | None = None
        """The number in the last header, or None while a header is being read."""
        self._chunks: list[memoryview] = []
        """The beginning of a header or of its content.  Joining it later copies it only once."""
        self._missing = _HEADER.size
        self._frames: deque[tuple[Message | Piece, int]] = deque()
        self._queued = 0
        self._in_flight = 0
        self._pieces_in_flight = 0
        self._failures: dict[int, str] = {}
        self._progress_at = runtime.seconds()
        self._changed = Condition(runtime)

    # -- the connection ----------------------------------------------------------------------------

    def connection_made(self, stream: Stream) -> None:
        self._stream = stream
        if self.error:
            stream.abort()
        self.note_progress()

    def connection_lost(self, error: BaseException | None) -> None:
        if self._successor is not None:
            self._successor.connection_lost(error)
        self._fail("the connection was closed")

    def hand_over(self, successor: Receiver) -> Stream:
        """Pass the connection on to another protocol, and return its stream."""
        stream = self._stream
        has_more = self._frames or self._chunks or self._vnode is not None
        if stream is None or self.error or has_more:
            raise StepFailed(self.error or "the connection ended with its handshake")
        self._stream = None
        self._successor = successor
        return stream

    def abort(self, reason: str = "the connection was closed") -> None:
        self._frames.clear()
        self._fail(reason)

    def _fail(self, reason: str) -> None:
        if not self.error:
            self.error = reason
            self._chunks.clear()
            if self._stream is not None:
                self._stream.abort()
            self._changed.notify()

    def data_received(self, data: bytes) -> None:
        if self._successor is not None:
            self._successor.data_received(data)
            return
        rest = memoryview(data)
        while not self.error and len(rest) >= self._missing:
            content = b"".join([*self._chunks, rest[: self._missing]])
            rest = rest[self._missing :]
            self._chunks.clear()
            self._add_part(content)
        if rest and not self.error:
            self._chunks.append(rest)
            self._missing -= len(rest)
        # Only a peer that has proved who it is can keep the connection open by sending slowly.
        if self.limit > STRANGER_BYTES:
            self._progress_at = self._runtime.seconds()

    def _add_part(self, content: bytes) -> None:
        """Handle a complete header, or the content that follows it."""
        vnode = self._vnode
        if vnode is None:
            self._vnode, self._missing = _HEADER.unpack(content)
            if self._queued + self._missing > self.limit:
                self.abort(f"the peer is not a worker of this {self.kind}, or has sent too much")
        else:
            self._vnode = None
            self._missing = _HEADER.size
            self._add_frame(vnode, content)
            self._changed.notify()

    def _add_frame(self, vnode: int, content: bytes) -> None:
        try:
            frame = _DECODER.decode(content) if vnode == _MESSAGE else Piece(vnode, content)
        except msgspec.DecodeError, UnicodeError, RecursionError:
            self.abort(f"the peer is not a worker of this {self.kind}")
            return
        if isinstance(frame, Refusal):
            self.abort(one_line(frame.reason[:REASON_LENGTH]))  # a stranger's text is logged, too
        elif isinstance(frame, Loaded):
            self._in_flight -= frame.size
            self._pieces_in_flight -= 1
            if frame.failure is not None:
                self._failures.update([frame.failure])
        else:
            self._frames.append((frame, frame_size(content)))
            self._queued += frame_size(content)

    # -- waiting -----------------------------------------------------------------------------------

    def note_progress(self) -> None:
        self._progress_at = self._runtime.seconds()
        self._changed.notify()

    async def until(self, holds: Callable[[], object], awaited: Callable[[], str]) -> None:
        """Wait until ``holds()`` is true.  ``awaited()`` says what has stalled, for the error."""
        self._progress_at = self._runtime.seconds()
        while True:
            if self.error:
                raise StepFailed(self.error)
            if holds():
                return
            left = self._progress_at + self.patience - self._runtime.seconds()
            if left <= 0:
                self.abort(f"{awaited()} has made no progress for {self.patience:g} s")
                raise StepTimedOut(self.error)
            await self._changed.wait(left)

    async def until_connected(self) -> None:
        await self.until(lambda: self._stream is not None, lambda: "the connection")

    @property
    def is_full(self) -> bool:
        return self._in_flight >= WINDOW_BYTES or self._pieces_in_flight >= WINDOW_PIECES

    # -- frames ------------------------------------------------------------------------------------

    async def next_frame(self) -> Message | Piece:
        await self.until(lambda: self._frames, lambda: "the other worker")
        frame, size = self._frames.popleft()
        self._queued -= size
        return frame

    async def receive[M: Message](self, kind: type[M]) -> M:
        frame = await self.next_frame()
        if not isinstance(frame, kind):
            raise StepFailed(f"the peer has sent {type(frame).__name__} instead of {kind.__name__}")
        return frame

    def send(self, message: Message) -> None:
        self._write(_MESSAGE, msgspec.msgpack.encode(message))

    async def send_piece(self, vnode: int, data: bytes) -> None:
        """Send a piece, and wait until the window has room for another one."""
        self._in_flight += frame_size(data)
        self._pieces_in_flight += 1
        self._write(vnode, data)
        await self.until(lambda: not self.is_full, lambda: "the other worker")
        if vnode in self._failures:
            raise StepFailed(f"at the target, {self._failures[vnode]}")

    def _write(self, vnode: int, content: bytes) -> None:
        if self._stream is not None and not self.error:
            self._stream.write(_HEADER.pack(vnode, len(content)) + content)
            self._progress_at = self._runtime.seconds()
