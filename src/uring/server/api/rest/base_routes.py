"""The base class for REST routes, which passes requests to the engine and returns JSON."""

from __future__ import annotations

from typing import Any, TypeVar

from attrs import define
from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.web.http import Request

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read, write
from uring.core.keyspace.commands import Query
from uring.errors import UringError
from uring.request_handlers.arguments import ChangingTask, Outcome, Read, ReadingTask, Task, Write
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.encoding import replies
from uring.request_handlers.encoding.decode import decode
from uring.request_handlers.encoding.values import dumps
from uring.request_handlers.idempotent_tasks import run_once
from uring.request_handlers.job_summary.all_jobs import list_sets
from uring.request_handlers.job_summary.passes import JobPasses
from uring.request_handlers.job_summary.summary import JobKind
from uring.request_handlers.kv import Repeatable
from uring.server.api.rest.conditional_requests import parse_call
from uring.server.api.rest.parameters import ReadParameters, parse_query
from uring.server.api.rest.route_table import RouteTable

T = TypeVar("T")


@define(eq=False, slots=False)
class Routes:
    """The base class for groups of routes.  All subclasses register on the same ``app``."""

    engine: Engine
    limits: Limits
    passes: JobPasses
    app = RouteTable()

    async def run(self, request: Request, arguments: Write | Read | Task, status: int = 0) -> bytes:
        """Execute the operation ``arguments``, and return its result as a JSON response.

        If ``status`` is given, it replaces the HTTP status code of a successful response.
        """
        if isinstance(arguments, Task):
            outcome = await self.outcome(request, arguments)
        elif isinstance(arguments, Read):
            outcome = arguments.outcome(await self.query(request, arguments.request()))
        else:
            if isinstance(arguments, Repeatable) and (call := parse_call(request.requestHeaders)):
                arguments = replace(arguments, idempotency_key=call.key, stamp=call.stamp)
            (result,) = await write(self.engine, arguments.request())
            outcome = arguments.outcome(result)
        return respond(request, (status or outcome[0], *outcome[1:]))

    def outcome(self, request: Request, task: Task) -> Deferred[Outcome]:
        """Run ``task`` and return its outcome.  The task continues if the client disconnects."""
        if isinstance(task, ReadingTask):
            return shielded(Deferred.fromCoroutine(task.run(self.engine, is_stale(request))))
        call = parse_call(request.requestHeaders) if isinstance(task, ChangingTask) else None
        return shielded(Deferred.fromCoroutine(run_once(self.engine, task, call)))

    async def all_sets(self, request: Request, kind: JobKind) -> bytes:
        """Respond with a list of sets.  Headers give the summary's age, and count its omissions."""
        summary = await list_sets(self.engine, self.passes, kind, is_stale(request))
        request.setHeader(b"Uring-Summary-Age", str(summary.age).encode())
        request.setHeader(b"Uring-Left-Out", b"%d" % len(summary.left_out))
        return as_json(request, 200, summary.jobs[kind])

    async def query(self, request: Request, query: Query) -> Any:
        """Run a query with the consistency that the request asks for."""
        (result,) = await read(self.engine, query, stale=is_stale(request))
        return result


def is_stale(request: Request) -> bool:
    return parse_query(request.uri, ReadParameters).is_stale()


def body(request: Any, shape: type[T]) -> T:
    """Decode the request body into the type ``shape``.  Raises BadRequest if it is invalid."""
    return decode(request.content.read(), shape)


def shielded(change: Deferred[T]) -> Deferred[T]:
    """Return a new Deferred with ``change``'s result.  Cancelling it leaves ``change`` running."""
    answer: Deferred[T] = Deferred()
    change.addBoth(answer.callback)
    return answer


def as_json(request: Request, status: int, value: Any) -> bytes:
    """Respond with ``value`` as JSON."""
    request.setResponseCode(status)
    return sized(request, replies.JSON, dumps(value))


def respond(request: Request, outcome: Outcome) -> bytes:
    code, data, error = outcome
    if error is not None:
        raise error
    return as_json(request, code, data)


def refuse(request: Request, error: UringError, **more: Any) -> bytes:
    """Respond with ``error``.  ``more`` adds fields to the problem details object."""
    response = replies.refused(error, **more)
    request.setResponseCode(response.code, replies.phrase(response.code))
    for name, value in response.headers():
        request.setHeader(name, value)
    return response.body


def sized(request: Request, kind: bytes, body: bytes) -> bytes:
    """Set the Content-Type and Content-Length headers for ``body``, and return it."""
    request.setHeader(b"Content-Type", kind)
    request.setHeader(b"Content-Length", b"%d" % len(body))
    return body
