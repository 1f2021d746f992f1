"""A fast parser and encoder for the most common WebSocket frames (RFC 6455)."""

import struct
from collections.abc import Sequence

from uring.utils.reactor.websocket_payloads import apply_mask

COUNT_MAX = 1 << 30
_LENGTH64 = struct.Struct(">Q")
_HEAD16 = struct.Struct(">BBH")
_HEAD64 = struct.Struct(">BBQ")

_FINAL = 0x80
_TEXT = 0x01
_FINAL_TEXT = _FINAL | _TEXT
_MASKED = 0x80
_MASKED16 = 0x80 | 126
_MASKED64 = 0x80 | 127


def text_frames(payloads: Sequence[bytes]) -> bytes:
    """Encode each payload as a final, unmasked (server-to-client) text frame (section 5.2)."""
    parts = []
    for payload in payloads:
        size = len(payload)
        if size < 126:
            parts.append(bytes((_FINAL_TEXT, size)))
        elif size < 65536:
            parts.append(_HEAD16.pack(_FINAL_TEXT, 126, size))
        else:
            parts.append(_HEAD64.pack(_FINAL_TEXT, 127, size))
        parts.append(payload)
    return b"".join(parts)


def fragment_head(size: int, is_first: bool, is_last: bool) -> bytes:
    """Return the frame header for one fragment of a text message (section 5.4)."""
    kind = (_TEXT if is_first else 0) | (_FINAL if is_last else 0)
    if size < 126:
        return bytes((kind, size))
    return _HEAD16.pack(kind, 126, size) if size < 65536 else _HEAD64.pack(kind, 127, size)


def parse_text_frames(
    data: bytes, limit: int, position: int = 0, count: int = COUNT_MAX
) -> tuple[int, list[bytes]]:
    """Parse up to ``count`` plain frames.  Return the offset after them and their payloads.

    A plain frame is a complete, final, masked text frame with no reserved bits set.  Its payload is
    at most ``limit`` bytes of valid UTF-8, and its length uses the shortest encoding.  Parsing
    stops at any other frame, which is left for autobahn to handle or reject.
    """
    texts: list[bytes] = []
    end = len(data)
    while end - position >= 6 and len(texts) < count:
        if data[position] != _FINAL_TEXT:
            break
        size = data[position + 1]
        if size == _MASKED16:
            start = position + 8
            size = data[position + 2] << 8 | data[position + 3]
            if size < 126:
                break
        elif size == _MASKED64:
            start = position + 14
            if start > end:
                break
            (size,) = _LENGTH64.unpack_from(data, position + 2)
            if size < 65536:
                break
        else:
            start = position + 6
            size -= _MASKED
        if not 0 <= size <= limit or start + size > end:
            break
        text = apply_mask(data[start : start + size], data[start - 4 : start])
        if not text.isascii():
            try:
                text.decode()
            except UnicodeDecodeError:
                break
        texts.append(text)
        position = start + size
    return position, texts
