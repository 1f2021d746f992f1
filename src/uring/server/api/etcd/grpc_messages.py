"""gRPC's wire format: headers, trailers, message prefixes and compression."""

import math
import zlib
from urllib.parse import quote

from hpack.hpack import encode_integer

from uring.core.etcd_protocol.messages import Code
from uring.server.api.etcd.errors import TOO_LARGE, EtcdError

PREFIX_BYTES = 5
"""The size of a message's prefix: a one-byte compression flag and a four-byte length."""
_UNITS = {b"H": 3600, b"M": 60, b"S": 1, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
"""The length in seconds of each unit that the grpc-timeout header may use."""
_WINDOW_BITS = {b"gzip": 16 + zlib.MAX_WBITS, b"deflate": zlib.MAX_WBITS}


def timeout_seconds(timeout: bytes) -> float:
    """Convert a grpc-timeout header to seconds.  Return infinity if it is missing or invalid."""
    if not timeout[:-1].isdigit():
        return math.inf
    return int(timeout[:-1]) * _UNITS.get(timeout[-1:], math.inf)


def decompress(message: bytes, encoding: bytes, size_max: int) -> bytes:
    """Decompress a gRPC message.

    Raises EtcdError if the encoding is unsupported, the data is corrupt, or the result exceeds
    ``size_max`` bytes.
    """
    if encoding not in _WINDOW_BITS:
        raise EtcdError(Code.UNIMPLEMENTED, "only gzip and deflate are supported for compression")
    decompressor = zlib.decompressobj(_WINDOW_BITS[encoding])
    try:
        data = decompressor.decompress(message, size_max + 1)
    except zlib.error as problem:
        raise EtcdError(Code.INTERNAL, f"the message cannot be decompressed: {problem}") from None
    if len(data) > size_max:
        raise TOO_LARGE
    if not decompressor.eof:
        raise EtcdError(Code.INTERNAL, "the compressed message is incomplete")
    return data


def _literal(name: bytes, value: bytes) -> bytes:
    """Encode a header as an HPACK literal.

    A literal doesn't depend on a connection's HPACK table, so the result works on any connection.
    """
    sizes = (encode_integer(len(text), 7) for text in (name, value))
    return b"\0" + b"".join(size + text for size, text in zip(sizes, (name, value), strict=True))


HEADERS = b"\x88" + _literal(b"content-type", b"application/grpc")  # 0x88 is ":status: 200"
NOT_GRPC = _literal(b":status", b"415") + _literal(b"content-type", b"text/plain")
"""The response headers for requests that aren't gRPC.  A normal gRPC error has HTTP status 200,
which a non-gRPC client would mistake for success, so these headers use status 415."""
OK = _literal(b"grpc-status", b"0")


def error_trailers(error: EtcdError) -> bytes:
    message = quote(str(error), safe=" !\"#$&'()*+,/:;<=>?@[\\]^`{|}").encode()
    return _literal(b"grpc-status", b"%d" % error.code) + _literal(b"grpc-message", message)
