"""Unmasks and validates WebSocket payloads, in place of autobahn's own code.

autobahn's native extension needs SSE4, and kills the process on other CPUs, such as QEMU's default
one.  Its fallback loops over each byte in Python.  This code is fast on every CPU.
"""

import codecs

from autobahn.websocket import protocol
from websockets.frames import apply_mask  # type: ignore[attr-defined]

__all__ = ["Masker", "Utf8Validator", "apply_mask", "install"]


class Masker:
    """Masks or unmasks the payload of one frame, piece by piece."""

    def __init__(self, mask: bytes, length: int | None = None) -> None:
        self._mask = bytes(mask)
        self._position = 0

    def pointer(self) -> int:
        return self._position

    def process(self, data: bytes) -> bytes:
        shift = self._position % len(self._mask)
        self._position += len(data)
        return apply_mask(data, self._mask[shift:] + self._mask[:shift])


class Utf8Validator:
    """Validates a text whose pieces may end within a character."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self._undecoded = b""
        self._position = 0

    def validate(self, data: bytes) -> tuple[bool, bool, int, int]:
        """Return (is valid, ends with a whole character, offset in ``data``, total offset)."""
        text = self._undecoded + data
        try:
            _, decoded = codecs.utf_8_decode(text, "strict", False)
        except UnicodeDecodeError as error:
            offset = max(0, error.start - len(self._undecoded))
            self._undecoded = b"\xff"  # The text stays invalid, whatever follows.
            self._position += offset
            return False, False, offset, self._position
        self._undecoded = text[decoded:]
        self._position += len(data)
        return True, not self._undecoded, len(data), self._position


def install() -> None:
    """Make autobahn use these classes.

    AUTOBAHN_USE_NVX is not enough, because Twisted's plugin search may have imported autobahn.
    """
    protocol.create_xor_masker = Masker  # type: ignore[attr-defined,assignment]
    protocol.Utf8Validator = Utf8Validator  # type: ignore[attr-defined,assignment,misc]
