"""The client's interface for ``uring.integrations`` and ``uring.cli``.  It is not a public API.

Those packages import only the public client modules and this one, and use no private attribute of a
client object.  The functions accept the objects of both the blocking and the asynchronous clients.
The other names are imported on first use, so that a command loads only the modules that it needs.
"""

# ruff: noqa: F401

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Iterator
from typing import TYPE_CHECKING, Any

from uring.client.wrappers import core_of

if TYPE_CHECKING:
    pass

_MODULES = {
    "data_types": ("DataType",),
}

if not TYPE_CHECKING:  # with __getattr__, a type checker would accept misspelt names

    def __getattr__(name: str) -> object:
        for module, names in _MODULES.items():
            if name in names:
                # Unlike import_module, __import__ also loads a name that is a submodule.
                source = __import__(f"uring.client.{module}".rstrip("."), fromlist=[name])
                return getattr(source, name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def client_with(context: Context, kind: type[Any]) -> Any:
    """Create a blocking client of the class ``kind`` from a ready-made context."""
    client = kind.__new__(kind)
    client._attach(context)
    return client


def set_limits(client: Any, configuration: Configuration) -> None:
    """Make ``client`` use the timeouts of a configuration that was read after its creation."""
    client._core._context.timeout = configuration.timeout
    client._core._limits = configuration.limits


def context_of(owner: Any) -> Context:
    """Return the context of a client, or of an object that a client has created."""
    return core_of(owner)._context


def requester_of(client: Any) -> Any:
    """Return the coroutine function with which ``client`` sends a REST request."""
    return core_of(client)._do


def tries_of(calls: KeyCalls, subject: str) -> Iterator[KeyCalls]:
    """Yield the calls for each attempt of a compare-and-swap loop, within one timeout."""
    return calls._tries(subject)


def data_type_of(timers_or_items: Any) -> DataType:
    return core_of(timers_or_items)._data_type


def keep_of(timers: Any) -> int | None:
    """Return the timer set's ``keep`` option in milliseconds."""
    return core_of(timers)._keep


async def cancel_page(timers: Any, *arguments: Any) -> tuple[int, str | None]:
    """Cancel or count one page of timers; see ``Timers._cancel_page`` for the arguments."""
    return await core_of(timers)._cancel_page(*arguments)


def execution_of(run: Any) -> Executing | None:
    """Return the state of the run's current attempt, or None if no worker executes it."""
    return core_of(run)._execution


def is_running(service: Any) -> bool:
    """Return whether the worker of a schedule or set has started, and has not stopped."""
    return core_of(service)._is_running


async def serve_items(items: Any, work: Callable[[Any], Any], **options: Any) -> None:
    """Like ``Assignments.run``, but leave the handling of signals to the caller."""
    await core_of(items)._serve(work, **options)
