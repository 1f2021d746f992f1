"""Encoding the keys of a large response in pieces, between which other clients are served."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any

from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater

from uring.api.etcd.encoding import LongList, Message
from uring.api.etcd.messages import DeleteRangeResponse, RangeResponse, TxnResponse

PIECE_KEYS = 1000
PIECE_BYTES = 2 << 20
"""Encoding a piece takes some 5 ms."""


async def encode_keys(
    response: Message,
    encode: Callable[[type[Message], str, Sequence[Any]], bytes],
    clock: IReactorTime,
) -> None:
    """Encode the lists of keys in ``response``, so that encoding the whole is quick afterwards.

    ``encode`` gets the type of a message, the name of its field, and some elements.
    """
    keys = size = 0
    for shape, name, found in _lists(response):
        piece = []
        for item in found:
            piece.append(item)
            keys += 1
            size += len(item.key) + len(item.value)
            if keys >= PIECE_KEYS or size >= PIECE_BYTES:
                found.pieces.append(encode(shape, name, piece))
                piece, keys, size = [], 0, 0
                await deferLater(clock, 0)
        if piece:
            found.pieces.append(encode(shape, name, piece))


def _lists(response: Message | None) -> Iterator[tuple[type[Message], str, LongList]]:
    if isinstance(response, TxnResponse):
        for part in response.responses:
            yield from _lists(
                part.response_range or part.response_delete_range or part.response_txn
            )
    elif isinstance(response, RangeResponse) and isinstance(response.kvs, LongList):
        yield RangeResponse, "kvs", response.kvs
    elif isinstance(response, DeleteRangeResponse) and isinstance(response.prev_kvs, LongList):
        yield DeleteRangeResponse, "prev_kvs", response.prev_kvs
