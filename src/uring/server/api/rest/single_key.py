"""The single-key REST routes, used by both twisted.web and the fast parser."""

from collections.abc import Callable, Sequence
from typing import Any

from msgspec.structs import replace
from twisted.logger import Logger
from twisted.web.http_headers import Headers
from twisted.web.resource import Resource
from twisted.web.server import NOT_DONE_YET

from uring.core.engine.interface import Engine
from uring.core.keyspace.commands import (
    DeleteRange,
    DeleteResult,
    Put,
    PutResult,
    Range,
    RangeResult,
    Txn,
    TxnResult,
)
from uring.core.keyspace.limits import VALUE_BYTES_MAX
from uring.core.keyspace.records import KeyValue
from uring.errors import BadRequest, NotFound, UringError
from uring.request_handlers import kv
from uring.request_handlers.arguments import Arguments, Id, Revision, Value
from uring.request_handlers.conditions import failure, repeatable
from uring.request_handlers.encoding import replies
from uring.request_handlers.encoding.decode import decode
from uring.request_handlers.encoding.replies import Response
from uring.request_handlers.encoding.values import dumps, key_name, key_to_json, text_or_base64
from uring.request_handlers.kv import previous_value
from uring.server.api.rest.conditional_requests import (
    HEADERS,
    Conditions,
    is_unchanged,
    parse_conditions,
)
from uring.server.api.rest.parameters import (
    ReadParameters,
    parse_query,
    refuse_body,
    refuse_unknown_parameters,
    text_after,
)

_log = Logger(namespace="uring.rest")

type Respond = Callable[[Response], None]
PREFIXES = (b"/kv/", b"/data/")
METHODS = frozenset({b"GET", b"POST", b"PUT", b"DELETE"})
_ALLOWED = b"DELETE, GET, HEAD, OPTIONS, POST, PUT"
_ALLOWED_CAS = b"OPTIONS, POST"
_CAS = b"/cas"
_NO_CAS = replies.not_allowed(_ALLOWED_CAS, "if the key ends in /cas, write %2Fcas")
_CONDITIONS = (
    "a condition goes in the header If-Match or If-None-Match, and a lease sets a lifetime"
)
_MISSING = replies.refused(NotFound("the key does not exist"))


class GetParameters(ReadParameters, frozen=True):
    raw: bool = False
    detail: bool = False
    revision: Revision = 0


class PutParameters(ReadParameters, frozen=True):
    lease: Id = 0


class PutBody(Arguments, frozen=True):
    value: Value


class CasBody(Arguments, frozen=True):
    store: Value
    check: Value | None = None


class KeyResource(Resource):
    isLeaf = True

    def __init__(self, engine: Engine) -> None:
        super().__init__()
        self.engine = engine

    def render(self, request: Any) -> Any:
        method = b"GET" if request.method == b"HEAD" else request.method
        if method not in METHODS:
            allowed = _ALLOWED_CAS if _is_cas(request.path) else _ALLOWED
            is_options = method == b"OPTIONS"
            request.answer(
                Response(204, b"", allow=allowed) if is_options else replies.not_allowed(allowed)
            )
            return NOT_DONE_YET
        headers = request.requestHeaders
        given = headers if any(map(headers.hasHeader, HEADERS)) else None
        self.serve(method, request.uri, request.content.read(), request.answer, given)
        return NOT_DONE_YET

    def serve(
        self,
        method: bytes,
        uri: bytes,
        body: bytes,
        respond: Respond,
        headers: Headers | None = None,
    ) -> None:
        """Serve a request for a path under PREFIXES, and call ``respond`` exactly once.

        ``method`` is one of METHODS, and ``uri`` is the request target in origin form.  ``headers``
        may be omitted if the request has no conditional headers.
        """
        try:
            is_cas = _is_cas(uri.partition(b"?")[0])
            key = _parse_key(uri, is_cas)
            if is_cas and method != b"POST":
                respond(_NO_CAS)
            elif method == b"GET":
                self._get(key, uri, headers, respond)
            else:
                refuse_unknown_parameters(uri, ("lease",), _CONDITIONS)
                lease = parse_query(uri, PutParameters).lease
                conditions = Conditions(lease=lease)
                if headers is not None:
                    conditions = parse_conditions(headers, lease)
                if is_cas:
                    if conditions.comparison or lease:
                        raise BadRequest(
                            "compare-and-swap takes its condition from the body, and neither "
                            "If-Match nor a lease"
                        )
                    self._cas(key, body, uri.startswith(b"/data/"), conditions, respond)
                elif method == b"DELETE":
                    refuse_body(body)
                    self._delete(key, conditions, respond)
                elif method == b"PUT":
                    self._put(key, body, conditions, respond)
                else:
                    self._post(key, body, conditions, respond)
        except UringError as error:
            respond(replies.refused(error))
        except Exception:
            _log.failure("a request failed")
            respond(replies.refused(replies.INTERNAL))

    def _get(self, key: bytes, uri: bytes, headers: Headers | None, respond: Respond) -> None:
        parameters = parse_query(uri, GetParameters)

        def done(answers: Sequence[Any]) -> None:
            (found,) = answers
            if not isinstance(found, RangeResult):
                respond(replies.refused(replies.to_error(found)))
            elif not found.items:
                respond(_MISSING)
            else:
                respond(_present(found.items[0], parameters, headers))

        query = Range(key, revision=parameters.revision)
        self.engine.query([query], done, parameters.is_stale())

    def _post(self, key: bytes, body: bytes, conditions: Conditions, respond: Respond) -> None:
        value = decode(body, PutBody).value

        def to_response(previous: KeyValue | None, revision: int) -> Response:
            data = {"key": text_or_base64(key[1:]), "value": value, "old": previous_value(previous)}
            return Response(201, dumps(data), etag=revision)

        self._change(Put(key, value.encode(), conditions.lease), conditions, to_response, respond)

    def _put(self, key: bytes, value: bytes, conditions: Conditions, respond: Respond) -> None:
        if len(value) > VALUE_BYTES_MAX:
            raise BadRequest(f"a value must have at most {VALUE_BYTES_MAX} bytes")

        def to_response(previous: KeyValue | None, revision: int) -> Response:
            data = {"key": text_or_base64(key[1:]), "revision": revision}
            return Response(201 if previous is None else 200, dumps(data), etag=revision)

        self._change(Put(key, value, conditions.lease), conditions, to_response, respond)

    def _delete(self, key: bytes, conditions: Conditions, respond: Respond) -> None:
        if conditions.lease:
            raise BadRequest("a key that is deleted cannot have a lease; omit ?lease")

        def to_response(previous: KeyValue | None, revision: int) -> Response:
            if previous is None:
                return _MISSING
            data = {"key": text_or_base64(key[1:]), "value": previous_value(previous)}
            return Response(200, dumps(data))

        self._change(DeleteRange(key), conditions, to_response, respond)

    def _change(
        self,
        op: Put | DeleteRange,
        conditions: Conditions,
        to_response: Callable[[KeyValue | None, int], Response],
        respond: Respond,
    ) -> None:

        def done(answers: Sequence[Any]) -> None:
            (result,) = answers
            if isinstance(result, TxnResult):
                if not result.succeeded:
                    respond(_failed(op.key, kv.found(result.results[0])))
                    return
                (result,) = result.results
            if isinstance(result, PutResult | DeleteResult):
                respond(to_response(kv.found(result), result.revision))
            else:
                respond(replies.refused(replies.to_error(result)))

        self.engine.submit([conditions.command(op)], done)

    def _cas(
        self, key: bytes, body: bytes, is_old: bool, conditions: Conditions, respond: Respond
    ) -> None:
        """Perform a compare-and-swap.

        On the legacy /data/ path (``is_old``), it also succeeds if the key is missing or already
        has the new value.
        """
        given = decode(body, CasBody)
        swap = kv.Cas(key[1:].decode(), given.store, given.check)
        command = swap.command()
        if is_old and given.check is not None:
            # On the legacy path, the write must also happen if the key is missing.  A comparison of
            # values is always false for a missing key, so use "!=" and swap the branches: the write
            # then happens if the value matches or the key is missing.
            compare = replace(command.compares[0], operator="!=")
            command = Txn((compare,), command.otherwise, command.then, command.label)

        def done(answers: Sequence[Any]) -> None:
            (result,) = answers
            if not isinstance(result, TxnResult):
                respond(replies.refused(replies.to_error(result)))
                return
            _, value, error = swap.outcome(result)
            if error is None or (is_old and value == swap.store):
                respond(Response(201, dumps({"key": swap.key, "value": swap.store})))
            else:
                respond(replies.refused(error, key=swap.key, value=value))

        self.engine.submit(
            [repeatable(command, conditions.idempotency_key, conditions.stamp)], done
        )


def _present(found: KeyValue, parameters: GetParameters, headers: Headers | None) -> Response:
    revision = found.mod_revision
    if headers is not None and is_unchanged(headers, found):
        return Response(304, b"", etag=revision)
    if parameters.raw:
        return Response(200, found.value, replies.BYTES, etag=revision)
    if parameters.detail:
        return Response(200, dumps(key_to_json(found)), etag=revision)
    data = {"key": text_or_base64(found.key), "value": text_or_base64(found.value)}
    return Response(200, dumps(data), etag=revision)


def _failed(name: bytes, found: KeyValue | None) -> Response:
    """Return the response for a failed precondition, including the key's current revision."""
    error, revision = failure(found)
    key = text_or_base64(name[1:])
    return replace(replies.refused(error, key=key, revision=revision), etag=revision or None)


def _is_cas(path: bytes) -> bool:
    """Return whether ``path`` ends in /cas, which requests a compare-and-swap.

    To access a key whose name ends in /cas, a client writes the suffix as %2Fcas.
    """
    return path.endswith(_CAS) and path[: -len(_CAS)] + b"/" not in PREFIXES


def _parse_key(uri: bytes, is_cas: bool) -> bytes:
    """Return the key's name, which is everything after /kv/ or /data/, including slashes."""
    path = uri.partition(b"?")[0]
    prefix = b"/data/" if path.startswith(b"/data/") else b"/kv/"
    key = text_after(path[: -len(_CAS)] if is_cas else path, prefix)
    if not key:
        raise NotFound("the key is missing; use /kv/KEY")
    return key_name(key)
