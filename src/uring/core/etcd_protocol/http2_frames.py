"""Constants and helpers for HTTP/2 frames (RFC 9113)."""

import struct
from enum import IntEnum

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
"""The first bytes that every client sends."""


class Kind(IntEnum):
    """HTTP/2 frame types."""

    DATA = 0
    HEADERS = 1
    RST_STREAM = 3
    SETTINGS = 4
    PUSH_PROMISE = 5
    PING = 6
    GOAWAY = 7
    WINDOW_UPDATE = 8
    CONTINUATION = 9


class Reason(IntEnum):
    """HTTP/2 error codes, which are sent when a stream is reset or a connection is closed."""

    NO_ERROR = 0
    PROTOCOL_ERROR = 1
    FLOW_CONTROL_ERROR = 3
    FRAME_SIZE_ERROR = 6
    REFUSED_STREAM = 7
    CANCEL = 8
    COMPRESSION_ERROR = 9
    ENHANCE_YOUR_CALM = 11


END_STREAM = 0x1
ACK = 0x1
END_HEADERS, PADDED, WITH_PRIORITY = 0x4, 0x8, 0x20
"""HTTP/2 frame flags."""

FRAME_BYTES = 16_384
"""The largest frame size that every HTTP/2 implementation must support.  We never send or accept
larger frames."""
HEADER_BYTES_MAX = 32 * 1024
WINDOW_BYTES = 4 << 20
"""The flow-control window that we grant to a client.  It is larger than the largest message."""
UPDATE_BYTES = WINDOW_BYTES // 2
"""The number of received bytes after which we send a WINDOW_UPDATE."""
NUMBER_MAX = (1 << 31) - 1
"""The maximum stream ID, and the maximum flow-control window size."""
MAX_STREAMS = 3
INITIAL_WINDOW = 4
HEAD = struct.Struct(">HBBBL")
HEAD_BYTES = HEAD.size
SETTING = struct.Struct(">HL")
NUMBER = struct.Struct(">L")


class Http2Error(Exception):
    """The peer violated the protocol or exceeded a limit, so the connection must be closed."""

    def __init__(self, code: Reason, reason: str) -> None:
        super().__init__(reason)
        self.code = code


def frame(kind: int, flags: int, number: int, payload: bytes | memoryview = b"") -> bytes:
    size = len(payload)
    return HEAD.pack(size >> 8, size & 0xFF, kind, flags, number) + payload


def without_padding(payload: bytes) -> bytes:
    if payload[0] >= len(payload):
        raise Http2Error(Reason.PROTOCOL_ERROR, "the padding is too long")
    return payload[1 : len(payload) - payload[0]]
