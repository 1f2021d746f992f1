"""Decoding the headers of HTTP/2 (RFC 7541), which takes longer than a small call.

The result depends only on the earlier blocks of the connection, so repeated work is cached.
"""

from __future__ import annotations

from copy import copy
from functools import lru_cache
from typing import TypeAlias

from hpack import Decoder
from hpack.exceptions import HPACKError
from hpack.table import HeaderTable

from uring.core.etcd_protocol.http2_frames import HEADER_BYTES_MAX, Http2Error, Reason

Headers: TypeAlias = dict[bytes, bytes]

KNOWN_MAX, KNOWN_BYTES_MAX = 64, 512
"""The most blocks in a cache, and the encoded size of each."""
FIRST_BLOCKS = 3
"""So many blocks are cached for all connections.  After a fail-over, thousands of clients connect
at once, and begin with the same calls."""


class HeaderDecoder:
    """Decodes the blocks of one connection in their order.  The results must not be changed."""

    def __init__(self) -> None:
        self._decoder = Decoder(HEADER_BYTES_MAX)
        self._first: tuple[bytes, ...] | None = ()
        """The blocks until now, while they come from the shared cache."""
        self._known: dict[bytes, Headers] = {}
        """Decoded blocks, until the client's compression table changes."""

    def decode(self, block: bytes) -> Headers:
        """Raises Http2Error."""
        try:
            return self._known.get(block) or self._decode(block)
        except HPACKError as error:
            raise Http2Error(Reason.COMPRESSION_ERROR, str(error)) from None

    def _decode(self, block: bytes) -> Headers:
        first = self._first
        if first is not None and len(first) < FIRST_BLOCKS and len(block) < KNOWN_BYTES_MAX:
            self._first = (*first, block)
            headers, shared = _decode_first(self._first)
            own = self._decoder.header_table = copy(shared)
            own.dynamic_entries = shared.dynamic_entries.copy()
            return headers
        self._first = None
        table = self._decoder.header_table.dynamic_entries
        size = len(table)
        newest = table[0] if table else None
        headers = dict(self._decoder.decode(block, raw=True))
        if size != len(table) or (table and table[0] is not newest):
            self._known.clear()
        elif len(self._known) < KNOWN_MAX and len(block) < KNOWN_BYTES_MAX:
            self._known[block] = headers
        return headers


@lru_cache(KNOWN_MAX)
def _decode_first(blocks: tuple[bytes, ...]) -> tuple[Headers, HeaderTable]:
    """Return the last of a connection's first blocks, and its compression table after them."""
    decoder = Decoder(HEADER_BYTES_MAX)
    decoded = [dict(decoder.decode(block, raw=True)) for block in blocks]
    return decoded[-1], decoder.header_table
