"""Splits a byte stream into length-prefixed frames."""

import struct
from collections.abc import Iterator

_LENGTH = struct.Struct(">I")


class FrameError(ValueError):
    """A frame is empty or larger than the limit."""


class FrameDecoder:
    """A frame has an optional byte of flags, a length (four bytes, big-endian) and a payload.

    :param limit: The maximum size of a payload.  It may be changed between frames.
    :param has_flags: Whether frames have that byte, as in gRPC.  Only such frames may be empty.
    """

    def __init__(self, limit: int, has_flags: bool = False) -> None:
        self.limit = limit
        self.flags = 0
        """The flags of the frame that was taken last."""
        self.buffer = bytearray()
        """The data that has not been taken yet."""
        self._flag_bytes = int(has_flags)

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Buffer ``data``, and return an iterator that takes the complete frames."""
        self.buffer += data
        return iter(self.take, None)

    def take(self) -> bytes | None:
        """Remove the next frame and return its payload, or return None if it is incomplete.

        Raises FrameError as soon as an invalid length has arrived.
        """
        buffer = self.buffer
        start = self._flag_bytes + _LENGTH.size
        if len(buffer) < start:
            return None
        (length,) = _LENGTH.unpack_from(buffer, self._flag_bytes)
        if length > self.limit or not (length or self._flag_bytes):
            raise FrameError(f"a frame of {length} bytes; 1 to {self.limit} are allowed")
        end = start + length
        if len(buffer) < end:
            return None
        if self._flag_bytes:
            self.flags = buffer[0]
        payload = memoryview(buffer)[start:end].tobytes()
        del buffer[:end]
        return payload


def encode_frame(payload: bytes, limit: int) -> bytes:
    """Return a frame without flags.  Raises FrameError if ``payload`` is empty or too large."""
    if not 0 < len(payload) <= limit:
        raise FrameError(f"a frame of {len(payload)} bytes; 1 to {limit} are allowed")
    return _LENGTH.pack(len(payload)) + payload
