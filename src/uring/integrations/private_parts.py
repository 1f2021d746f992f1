"""The private and undocumented attributes of other libraries that the integrations rely on.

Any release of a library can drop one of them, so every use goes through this list.  If a part is
missing, uring raises an error where it cannot go on safely, and otherwise logs one warning.

This module imports none of the libraries.  Functions that are imported by name are not listed,
because a missing one already stops the program with an ImportError.
"""

import logging
import platform
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextvars import Context
from datetime import datetime
from functools import cache
from importlib import import_module
from importlib.metadata import PackageNotFoundError, version
from types import CodeType
from typing import Protocol, cast

from attrs import field, frozen

log = logging.getLogger("uring.integrations")


@frozen
class Part:
    library: str
    """The name under which the library is installed."""
    owner: str
    """The class or module that has the attribute."""
    name: str
    purpose: str
    """The feature that needs the part, as a phrase that can follow "uring cannot"."""
    advice: str = field(
        default="upgrade uring, or install an earlier version of that library", kw_only=True
    )

    def describe_absence(self) -> str:
        return (
            f"uring cannot {self.purpose}, because {self.library} {_version_of(self.library)} "
            f"has no {self.owner}.{self.name}; {self.advice}"
        )


@frozen
class Attribute[T](Part):
    """An attribute that its owner always has."""

    def get(self, owner: object) -> T:
        """Return the attribute, or raise RuntimeError if it is missing."""
        try:
            return cast("T", getattr(owner, self.name))
        except AttributeError as error:
            raise RuntimeError(self.describe_absence()) from error

    def find(self, owner: object) -> T | None:
        """Return the attribute, or warn and return None if it is missing."""
        try:
            return cast("T", getattr(owner, self.name))
        except AttributeError:
            _warn_once(self)
            return None

    def set(self, owner: object, value: T) -> None:
        """Replace the attribute.  Raises RuntimeError if it is missing, as nobody would read it."""
        self.get(owner)
        setattr(owner, self.name, value)


@frozen
class Marker(Part):
    """An attribute that the library sets only on some objects, or only at some times.

    An object without it proves nothing, so the marker counts as missing if the module that sets it
    no longer contains its name.
    """

    module: str = field(kw_only=True)

    def require(self) -> None:
        """Raise RuntimeError if the library no longer sets the marker."""
        if not self._is_present():
            raise RuntimeError(self.describe_absence())

    def check(self) -> bool:
        """Return whether the library still sets the marker, and warn if it does not."""
        is_present = self._is_present()
        if not is_present:
            _warn_once(self)
        return is_present

    def _is_present(self) -> bool:
        return _mentions(self.module, self.name)


@frozen
class Variable(Marker):
    """A local variable that uring reads from a stack.  Its owner is a method or a whole class."""

    def _is_present(self) -> bool:
        return _mentions(self.module, self.name, local_to=self.owner)


@cache
def _warn_once(part: Part) -> None:
    log.warning("%s", part.describe_absence())


def _version_of(library: str) -> str:
    if library == "Python":
        return platform.python_version()
    try:
        return version(library)
    except PackageNotFoundError:
        return "(unknown version)"


@cache
def _mentions(module: str, name: str, local_to: str | None = None) -> bool:
    """Return whether a module's code contains ``name``, or such a variable in ``local_to``.

    The code comes from the module's loader, so monkey patches make no difference.
    """
    try:
        loader = import_module(module).__loader__
    except ImportError:
        return False
    # Some import hooks do not reveal the code, which is no reason to refuse the library.
    code = loader.get_code(module) if loader and hasattr(loader, "get_code") else None
    if code is None:
        return True
    return name in (_names_in(code) if local_to is None else _variables_in(code, local_to))


def _variables_in(code: CodeType, owner: str) -> Iterator[str]:
    if f"{code.co_qualname}.".startswith(f"{owner}."):
        yield from code.co_varnames + code.co_cellvars
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _variables_in(constant, owner)


def _names_in(code: CodeType) -> Iterator[object]:
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names_in(constant)
        elif isinstance(constant, tuple):
            yield from constant
        else:
            yield constant


class Pool(Protocol):
    """The documented part of psycopg's connection pool that uring uses."""

    @property
    def closed(self) -> bool: ...


# -- Django --------------------------------------------------------------------------------------

_CONNECTION = "BaseDatabaseWrapper"
_TRANSACTIONS = "tie changes to the open transaction"
_TESTS = "keep tests away from the real cluster"
_PRIMARY = "tell the primary database from a replica"
_LENDING = "put a time limit on a query"

TEST_STATE = Attribute[object]("Django", "django.test.utils", "_TestState", _TESTS)
SAVED_DATA = Marker("Django", "_TestState", "saved_data", _TESTS, module="django.test.utils")
ROUTERS = Attribute[Sequence[object]]("Django", "ConnectionRouter", "routers", _PRIMARY)
IN_ATOMIC_BLOCK = Attribute[bool]("Django", _CONNECTION, "in_atomic_block", _TRANSACTIONS)
AUTOCOMMIT = Attribute[bool]("Django", _CONNECTION, "autocommit", _TRANSACTIONS)
ATOMIC_BLOCKS = Attribute[Sequence[object]]("Django", _CONNECTION, "atomic_blocks", _TRANSACTIONS)
SAVEPOINT_IDS = Attribute[Sequence[str | None]](
    "Django", _CONNECTION, "savepoint_ids", _TRANSACTIONS
)
RUN_ON_COMMIT = Attribute[Sequence[tuple[set[str | None], object, bool]]](
    "Django", _CONNECTION, "run_on_commit", _TRANSACTIONS
)
"""The commit hooks, each with its enclosing savepoints and whether it is robust."""
FROM_TESTCASE = Attribute[bool](
    "Django", "Atomic", "_from_testcase", "tell a TestCase's transaction from the program's own"
)
EXECUTE_WRAPPERS = Attribute[list[object]](
    "Django", _CONNECTION, "execute_wrappers", "keep a job's session state from the next job"
)
INC_THREAD_SHARING = Attribute[Callable[[], None]](
    "Django", _CONNECTION, "inc_thread_sharing", _LENDING
)
DEC_THREAD_SHARING = Attribute[Callable[[], None]](
    "Django", _CONNECTION, "dec_thread_sharing", _LENDING
)
POOL = Attribute[Pool | None](
    "Django", "DatabaseWrapper", "pool", "keep jobs from exhausting or polluting the pool"
)

# -- psycopg -------------------------------------------------------------------------------------

_POOL_CHECKS = "put a time limit on the pool's check of a connection"

POOL_CHECK = Attribute[Callable[[object], object] | None](
    "psycopg-pool", "ConnectionPool", "_check", _POOL_CHECKS
)
POOL_DRAIN = Attribute[Callable[[], None]](
    "psycopg-pool",
    "ConnectionPool",
    "drain",
    "replace all of the pool's connections after one has failed",
    advice="install psycopg-pool 3.3 or later",
)
"""This method is public, but older versions that Django accepts do not have it."""

# -- SQLAlchemy and Flask ------------------------------------------------------------------------

_JOB_SESSION = "keep a job from ending its own transaction"

PRE_PING = Attribute[bool]("SQLAlchemy", "Pool", "_pre_ping", _POOL_CHECKS)
FLUSHING = Attribute[bool]("SQLAlchemy", "Session", "_flushing", _PRIMARY)
IS_AUTOCOMMIT = Attribute[Callable[[], bool]](
    "SQLAlchemy", "Connection", "_is_autocommit_isolation", _TRANSACTIONS
)
BINDS = Attribute[Mapping[object, object]](
    "SQLAlchemy", "Session", "binds", "find the database of its tables"
)

# These methods are public, but SQLAlchemy does not promise that an instance can replace them.
DO_PING = Attribute[Callable[[object], object]]("SQLAlchemy", "Dialect", "do_ping", _POOL_CHECKS)
SESSION_GET_BIND = Attribute[object]("SQLAlchemy", "Session", "get_bind", _PRIMARY)
SESSION_COMMIT = Attribute[object]("SQLAlchemy", "Session", "commit", _JOB_SESSION)
SESSION_CLOSE = Attribute[object]("SQLAlchemy", "Session", "close", _JOB_SESSION)

FLASK_APPLICATION = Attribute[Callable[[], object]](
    "Flask", "current_app", "_get_current_object", "give jobs an application context"
)

# -- Celery --------------------------------------------------------------------------------------

CELERY_APPLICATION = Attribute[Callable[[], object]](
    "celery", "Proxy", "_get_current_object", "find the app behind current_app"
)
LIVE_RECEIVERS = Attribute[Callable[[str], Sequence[Callable[..., object]]]](
    "celery",
    "Signal",
    "_live_receivers",
    "keep the headers that before_task_publish adds for the caller of send_later, such as a tenant",
)
TASK_HEADER = Marker(
    "celery",
    "Task",
    "__header__",
    "check the arguments of a delayed task when it is set",
    module="celery.app.base",
)
PRODUCER_PREPARE = Attribute[object](
    "kombu", "Producer", "_prepare", "tell a task that cannot be encoded from a broker's outage"
)

# -- django-celery-beat --------------------------------------------------------------------------

_BEAT = "django-celery-beat"
_LOADING = "load the periodic tasks safely"

DEFAULT_NOW = Attribute[Callable[[], datetime]](
    _BEAT, "ModelEntry", "_default_now", "record when a periodic task was sent"
)
NO_CHANGES = Attribute[bool](
    _BEAT, "PeriodicTask", "no_changes", "disable a periodic task without waiting for locks"
)
# uring overrides these methods, which would have no effect if they were renamed.
ALL_AS_SCHEDULE = Attribute[object](_BEAT, "DatabaseScheduler", "all_as_schedule", _LOADING)
SCHEDULE_CHANGED = Attribute[object](_BEAT, "DatabaseScheduler", "schedule_changed", _LOADING)

# -- Sentry --------------------------------------------------------------------------------------

HANDLED_BY_SENTRY = Marker(
    "sentry-sdk",
    "BaseException",
    "_handled_by_sentry",
    "report an exception object again that a later attempt raises",
    module="sentry_sdk.integrations.dedupe",
)

# -- uvicorn and threads -------------------------------------------------------------------------

_STOPS = "notice a stop without a signal"
_BREAKS = "break a response off without a traceback"

UVICORN_SERVER = (
    Variable("uvicorn", "Server.startup", "self", _STOPS, module="uvicorn.server"),
    *(
        Marker("uvicorn", "Server", name, _STOPS, module="uvicorn.server")
        for name in ("config", "lifespan", "server_state", "servers", "should_exit", "started")
    ),
    Marker("uvicorn", "LifespanOn", "state", _STOPS, module="uvicorn.lifespan.on"),
)
"""Without one of these, a router treats uvicorn like any other server."""
UVICORN_REQUEST = (
    Marker("uvicorn", "ServerState", "connections", _BREAKS, module="uvicorn.server"),
    *(
        Marker("uvicorn", "H11Protocol", name, _BREAKS, module="uvicorn.protocols.http.h11_impl")
        for name in ("cycle", "disconnected", "scope", "transport")
    ),
)
"""The protocol for httptools has the same parts, but importing it needs that package."""
UVICORN_FLOW = tuple(
    Marker(
        "uvicorn", owner, name, "respond at full speed", module="uvicorn.protocols.http.h11_impl"
    )
    for owner, name in (("RequestResponseCycle", "flow"), ("FlowControl", "write_paused"))
)
UVICORN_SOCKETS = Variable(
    "uvicorn",
    "Server.startup",
    "sockets",
    "leave a draining server's sockets to its successor",
    module="uvicorn.server",
)
LAME_DUCK = Attribute[bool]("uvicorn", "ServerState", "lame_duck", _STOPS)
"""Only versions with --timeout-lame-duck have this attribute."""
HEARTBEAT = Attribute[Callable[[], Awaitable[None]] | None](
    "uvicorn", "Config", "callback_notify", "keep gunicorn from killing a worker that is stopping"
)
REQUEST_LIMIT = Attribute[int | None](
    "uvicorn", "Config", "limit_max_requests", "warn of a drain with a request limit"
)
RELOAD = Attribute[bool]("uvicorn", "Config", "reload", "warn of a drain with --reload")

_THREADS = "wait for a request's threads"
_ANYIO = "anyio._backends._asyncio"

THREAD_PARTS = (
    Variable("anyio", "WorkerThread", "context", _THREADS, module=_ANYIO),
    Marker("anyio", "WorkerThread", "queue", _THREADS, module=_ANYIO),
    Variable("asgiref", "SyncToAsync", "context", _THREADS, module="asgiref.sync"),
    Variable("asgiref", "SyncToAsync.thread_handler", "func", _THREADS, module="asgiref.sync"),
)
WORK_FUTURE = Marker("Python", "_WorkItem", "future", _THREADS, module="concurrent.futures.thread")
DONE_CALLBACKS = Attribute[Sequence[object]](
    "Python", "concurrent.futures.Future", "_done_callbacks", _THREADS
)
FUTURE_CALLBACKS = Attribute[Sequence[tuple[object, Context]] | None](
    "Python", "asyncio.Future", "_callbacks", _THREADS
)
