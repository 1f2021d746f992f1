"""A fast path for the most common commands: unconditional Put and Get of text values.

All other messages, including invalid ones, fall back to
:mod:`uring.request_handlers.websocket.messages`.  The fast path must produce the same engine
requests and replies as :mod:`uring.request_handlers.kv`.
"""

from collections.abc import Sequence
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta, Struct

from uring.core.engine.callbacks import Forgotten
from uring.core.keyspace.commands import Once, Put, PutResult, Range, RangeResult, Stamped
from uring.core.keyspace.limits import KEY_BYTES_MAX
from uring.core.keyspace.records import CLIENT, value_start
from uring.request_handlers.arguments import IdempotencyKey, Number, Stamp, Value
from uring.request_handlers.encoding.replies import refusal, reply, to_error
from uring.request_handlers.encoding.values import text_or_base64
from uring.request_handlers.websocket.messages import PROTOCOLS

RECORD_BYTES_MAX = 16 << 10

type _ShortKey = Annotated[str, Meta(min_length=1, max_length=KEY_BYTES_MAX // 4)]
"""A key short enough to need no size check, even if every character takes four bytes in UTF-8."""


class _Strict(Struct, forbid_unknown_fields=True, gc=False):
    pass


class _Get(_Strict):
    rid: Number
    key: _ShortKey


class _Put(_Get):
    store: Value
    returns: Literal["old", "revision"] = "old"
    idempotency_key: IdempotencyKey | None = None
    stamp: Stamp | None = None


class _Reply(Struct, gc=False):
    """The fields needed to reply to a put.  The put's value is omitted to save memory."""

    rid: int
    has_revision: bool


class _GetMessage(_Strict):
    Get: _Get


class _PutMessage(_Strict):
    Put: _Put


_decode_get = msgspec.json.Decoder(_GetMessage).decode
_decode_put = msgspec.json.Decoder(_PutMessage).decode


def decode(texts: Sequence[bytes]) -> tuple[bool, list[Any], list[Any]] | None:
    """Decode messages into (is_read, arguments, engine requests).

    Return None unless the messages are all plain puts or all plain gets.
    """
    start = texts[0][:6]
    arguments: list[Any] = []
    requests: list[Any] = []
    try:
        if start == b'{"Put"':
            for text in texts:
                put = _decode_put(text).Put
                arguments.append(_Reply(put.rid, put.returns == "revision"))
                command = Put(CLIENT + put.key.encode(), put.store.encode())
                key = put.idempotency_key
                stamp = put.stamp
                if key:
                    requests.append(Stamped(key, command, stamp) if stamp else Once(key, command))
                elif stamp:
                    return None
                else:
                    requests.append(command)
            return False, arguments, requests
        if start == b'{"Get"':
            for text in texts:
                get = _decode_get(text).Get
                arguments.append(get)
                requests.append(Range(CLIENT + get.key.encode()))
            return True, arguments, requests
    except msgspec.DecodeError, UnicodeError:
        pass
    return None


def encode(arguments: Sequence[Any], results: Sequence[Any]) -> list[bytes] | None:
    """Encode the replies to requests from :func:`decode`, given the engine's ``results``.

    Return None if the fast path cannot handle a result: a large value, or a Forgotten result (a
    retried put whose original result is no longer fully stored).  The caller must then convert the
    arguments with :func:`in_full` and use the regular reply code.
    """
    replies = []
    for place, given in enumerate(arguments):
        rid = given.rid
        result = results[place]
        if type(result) is PutResult:
            if given.has_revision:
                replies.append(b'{"rid":%d,"code":201,"data":%d}' % (rid, result.revision))
                continue
            code = 201
            item = result.previous
        elif type(result) is RangeResult:
            code, item = (200, result.items[0]) if result.items else (404, None)
        elif type(result) is Forgotten:
            return None
        else:
            replies.append(refusal(rid, to_error(result)))
            continue
        if item is None:
            replies.append(reply(rid, code, None))
        elif len(record := item.record) <= RECORD_BYTES_MAX:
            replies.append(reply(rid, code, text_or_base64(record[value_start(record) :])))
        else:
            return None
    return replies


def in_full(arguments: _Get | _Reply) -> Any:
    """Convert fast-path arguments to the regular type, so the general code can build the reply."""
    commands = PROTOCOLS["KV"]
    if isinstance(arguments, _Get):
        return commands["Get"](rid=arguments.rid, key=arguments.key)
    returns = "revision" if arguments.has_revision else "old"
    return commands["Put"](rid=arguments.rid, key="", store="", returns=returns)
