"""The base class for REST routes, which passes requests to the engine and returns JSON."""

from collections.abc import Callable, Collection
from functools import cached_property, partial, wraps
from typing import Any, NoReturn

from attrs import define
from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.web.http import Request

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read, write
from uring.errors import BadRequest, UringError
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
from uring.server.api.rest.conditional_requests import parse_call, refuse_conditions
from uring.server.api.rest.parameters import (
    ReadParameters,
    parse_query,
    refuse_body,
    refuse_unknown_parameters,
)
from uring.utils.inputs.repeated_names import require_unique_names


def _add_for_matching(add: Callable[[Any], None], rule: Any) -> None:
    """Add a werkzeug rule without compiling its functions that build URLs.

    No route builds a URL, and compiling them would take a tenth of a node's start.  If werkzeug
    renames the private method, the start only becomes slower.
    """
    rule._compile_builder = lambda append_unknown: _no_urls
    add(rule)


def _no_urls(rule: Any, **values: Any) -> NoReturn:
    raise NotImplementedError("a node's routes cannot build URLs")


class RouteTable:
    """Records routes through Klein's decorator API, and builds the Klein app on first use.

    Importing klein installs Twisted's global reactor.  A program that imports the server, for
    example through :mod:`uring.testing`, may not have chosen its reactor yet.

    This is a descriptor: accessed through an instance, it returns the real app.
    """

    def __init__(self) -> None:
        self._routes: list[tuple[str, dict[str, Any], Callable[..., Any]]] = []
        self._error_handlers: list[tuple[type[Exception], Callable[..., Any]]] = []

    def route[F: Callable[..., Any]](
        self, path: str, query: Collection[str] = (), **options: Any
    ) -> Callable[[F], F]:
        """Add a route.

        Unless it only reads, it refuses conditional headers, and parameters that ``query`` lacks.
        """

        advice = "remove it" if query else "other options go in the JSON body"

        def add(handler: F) -> F:
            @wraps(handler)
            def checked(routes: object, request: Request, **arguments: Any) -> Any:
                refuse_unknown_parameters(request.uri, query, advice)
                refuse_conditions(request.requestHeaders)
                return handler(routes, request, **arguments)

            self._routes.append(
                (path, options, handler if "GET" in options["methods"] else checked)
            )
            return handler

        return add

    def handle_errors[F: Callable[..., Any]](self, kind: type[Exception]) -> Callable[[F], F]:
        def add(handler: F) -> F:
            self._error_handlers.append((kind, handler))
            return handler

        return add

    @property
    def url_map(self) -> Any:
        return self._klein.url_map

    @cached_property
    def _klein(self) -> Any:
        from klein import Klein

        app: Any = Klein()
        app.url_map.merge_slashes = False  # Keys may contain consecutive slashes.
        app.url_map.redirect_defaults = False  # A redirect would need a URL.
        app.url_map.add = partial(_add_for_matching, app.url_map.add)
        for path, options, handler in self._routes:
            app.route(path, **options)(handler)
        for kind, handler in self._error_handlers:
            app.handle_errors(kind)(handler)
        return app

    def __get__(self, instance: object, owner: type) -> Any:
        return self if instance is None else self._klein.__get__(instance, owner)


@define(eq=False, slots=False)
class Routes:
    """The base class for groups of routes.  All subclasses register on the same ``app``."""

    engine: Engine
    limits: Limits
    passes: JobPasses
    reactor: Any
    app = RouteTable()

    async def run(self, request: Request, arguments: Write | Read | Task, status: int = 0) -> bytes:
        """Execute the operation ``arguments``, and return its result as a JSON response.

        If ``status`` is given, it replaces the HTTP status code of a successful response.
        """
        _refuse_unread_body(request)
        if isinstance(arguments, Task):
            outcome = await self.outcome(request, arguments)
        elif isinstance(arguments, Read):
            (result,) = await read(self.engine, arguments.request(), stale=is_stale(request))
            outcome = arguments.outcome(result)
        else:
            if isinstance(arguments, Repeatable):
                key, stamp = parse_call(request.requestHeaders)
                arguments = replace(arguments, idempotency_key=key, stamp=stamp)
            (result,) = await write(self.engine, arguments.request_for(self.engine))
            outcome = arguments.outcome(result)
        return respond(request, (status or outcome[0], *outcome[1:]))

    def outcome(self, request: Request, task: Task) -> Deferred[Outcome]:
        """Run ``task`` and return its outcome.  The task continues if the client disconnects."""
        _refuse_unread_body(request)
        if isinstance(task, ChangingTask):
            running = run_once(self.engine, task, *parse_call(request.requestHeaders))
        elif isinstance(task, ReadingTask):
            running = task.run(self.engine, is_stale(request))
        else:
            running = task.run(self.engine)
        return shielded(Deferred.fromCoroutine(running))

    async def all_sets(self, request: Request, kind: JobKind) -> bytes:
        """Respond with a list of sets.  Headers give the summary's age, and count its omissions."""
        summary = await list_sets(self.engine, self.passes, kind, is_stale(request))
        request.setHeader(b"Uring-Summary-Age", str(summary.age).encode())
        request.setHeader(b"Uring-Left-Out", b"%d" % len(summary.left_out))
        return as_json(request, 200, summary.jobs[kind])


def _refuse_unread_body(request: Any) -> None:
    if request.method not in (b"GET", b"HEAD"):
        refuse_body(request.content.read())


def is_stale(request: Request) -> bool:
    return parse_query(request.uri, ReadParameters).is_stale()


def body[T](request: Any, shape: type[T]) -> T:
    """Decode the request body into the type ``shape``.  Raises BadRequest if it is invalid."""
    content = request.content.read()
    found = decode(content, shape)
    try:
        require_unique_names(content)
    except ValueError as problem:
        raise BadRequest(str(problem)) from None
    return found


def shielded[T](change: Deferred[T]) -> Deferred[T]:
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
