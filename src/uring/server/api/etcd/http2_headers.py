"""HPACK header decoding (RFC 7541), with caching.

Results are cached because decoding a header block takes longer than serving a small call.  A result
depends on the block and on the connection's earlier blocks, so the caches take both into account.
"""

from copy import copy
from functools import lru_cache

from hpack import Decoder
from hpack.exceptions import HPACKError
from hpack.table import HeaderTable

from uring.core.etcd_protocol.http2_frames import HEADER_BYTES_MAX, Http2Error, Reason

type Headers = dict[bytes, bytes]

KNOWN_MAX = 64
"""The maximum number of header blocks in each cache."""
KNOWN_BYTES_MAX = 512
"""The maximum encoded size of a cached header block."""
FIRST_BLOCKS = 3
"""The number of header blocks at the start of a connection that are decoded through a cache shared
by all connections.  The shared cache helps after a failover, when thousands of clients connect at
the same time and start with the same calls."""


_STATIC = HeaderTable.STATIC_TABLE
_FIRST_DYNAMIC = len(_STATIC) + 1
_INDEXED, _TO_INDEX, _RESIZE = 0x80, 0x40, 0x20
"""The highest bit that is set in a field's first byte tells its kind."""
_ENTRY_BYTES = 32
"""The overhead of each header, which counts toward the limit with its name and value."""


class _Decoder(Decoder):
    """A decoder that looks up known headers itself, and so is twice as fast.

    A deadline or a trace ID is a new header in every call.  Go's client adds it to the table, which
    renumbers all other headers, so that no cache of whole blocks helps.
    """

    def headers_of(self, block: bytes) -> Headers:
        if block and _RESIZE <= block[0] < _TO_INDEX:
            return dict(self.decode(block, raw=True))  # type: ignore[arg-type]
        dynamic = self.header_table.dynamic_entries
        headers: Headers = {}
        size = 0
        position = 0
        while position < len(block):
            first = block[position]
            index = first - _INDEXED
            if 0 < index < 0x7F and index < _FIRST_DYNAMIC + len(dynamic):  # It fits in one byte.
                is_static = index < _FIRST_DYNAMIC
                name, value = _STATIC[index - 1] if is_static else dynamic[index - _FIRST_DYNAMIC]
                used = 1
            elif index >= 0:
                (name, value), used = self._decode_indexed(block[position:])
            elif _RESIZE <= first < _TO_INDEX:
                raise HPACKError("the table is resized in the middle of a block")
            else:
                (name, value), used = self._decode_literal(block[position:], first >= _TO_INDEX)
            headers[name] = value
            position += used
            size += _ENTRY_BYTES + len(name) + len(value)
            if size > HEADER_BYTES_MAX:
                raise HPACKError(f"the headers exceed {HEADER_BYTES_MAX} bytes")
        return headers


class HeaderDecoder:
    """Decodes one connection's header blocks in order.

    The results are cached, so callers must not modify them.
    """

    def __init__(self) -> None:
        self._decoder = _Decoder(HEADER_BYTES_MAX)
        self._first: tuple[bytes, ...] | None = ()
        """The connection's first header blocks, which form the key for the cache that all
        connections share.  None once this decoder has stopped using that cache."""
        self._known: dict[bytes, Headers] = {}
        """This connection's cache of decoded blocks.  Cleared when the HPACK dynamic
        table changes."""

    def decode(self, block: bytes) -> Headers:
        """Return the headers in ``block``.  Raises Http2Error if the block is malformed."""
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
        headers = self._decoder.headers_of(block)
        if size != len(table) or (table and table[0] is not newest):
            self._known.clear()
        elif len(self._known) < KNOWN_MAX and len(block) < KNOWN_BYTES_MAX:
            self._known[block] = headers
        return headers


@lru_cache(KNOWN_MAX)
def _decode_first(blocks: tuple[bytes, ...]) -> tuple[Headers, HeaderTable]:
    """Decode the first header ``blocks`` of a connection.

    Return the headers in the last of those blocks, and the resulting HPACK table.
    """
    decoder = Decoder(HEADER_BYTES_MAX)
    decoded = [dict(decoder.decode(block, raw=True)) for block in blocks]
    return decoded[-1], decoder.header_table
