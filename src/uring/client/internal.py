"""Gives ``uring.integrations`` and ``uring.cli`` access to the private members of client objects.

It is not a public API.  The functions accept the objects of both the blocking and the asynchronous
clients.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from uring.client.wrappers import core_of

if TYPE_CHECKING:
    from uring.client.configuration import (
        Configuration,
    )
    from uring.client.context import Context
    from uring.client.data_types import DataType
    from uring.client.jobs.run import Executing, GiveUpCall
    from uring.core.recipes.rings.state import RingState


def client_with(context: Context, kind: type[Any]) -> Any:
    """Create a blocking client of the class ``kind`` from a ready-made context."""
    client = object.__new__(kind)
    client._attach(context)
    return client


def set_limits(client: Any, configuration: Configuration) -> None:
    """Make ``client`` use the timeouts of a configuration that was read after its creation."""
    client._core._context.timeout = configuration.timeout
    client._core._limits = configuration.limits


def nested_settings(
    context: Context, outer_prefix: Callable[[], str], prefix: str, decode: Callable[[Any], Any]
) -> Any:
    """Return lazy live settings for ``outer_prefix() + prefix``, computed when they connect."""
    from uring.client.live_settings import Settings

    settings = Settings(context, prefix, decode, lazy=True)
    settings._outer_prefix = outer_prefix
    return settings


def context_of(owner: Any) -> Context:
    """Return the context of a client, or of an object that a client has created."""
    return core_of(owner)._context


def requester_of(client: Any) -> Any:
    """Return the coroutine function with which ``client`` sends a REST request."""
    return core_of(client)._do


def raise_revision(client: Any) -> None:
    """Raise the revision of a blocking client's cluster above that of any earlier cluster."""
    from uring.utils.runtime.threaded import run

    run(core_of(client)._do("RaiseRevision", changes=False))


def ring_state_of(ring: Any) -> RingState:
    """Read the state of a blocking client's named ring."""
    from uring.utils.runtime.threaded import run

    return run(core_of(ring)._calls.read())


def change_ring(ring: Any, operation: str, **fields: Any) -> Any:
    """Send a request for a blocking client's named ring."""
    from uring.utils.runtime.threaded import run

    return run(core_of(ring)._calls.change(operation, **fields))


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
    core = core_of(service)
    return core._is_running or (core._companion is not None and core._companion._is_running)


def limit_shutdown(service: Any, seconds: float | None) -> None:
    """Lower the ``shutdown_timeout`` of a worker that has started."""
    core_of(service)._limit_shutdown(seconds)


def add_give_up_callback(timers: Any, callback: Callable[..., Any]) -> None:
    """Give a running worker an ``on_give_up`` callback, unless it has one.  This is thread-safe."""
    core = core_of(timers)
    core._in_loop(lambda: core._add_callback(callback))


def give_up_call_of(run: Any) -> GiveUpCall | None:
    """Return the call of ``on_give_up`` to which ``run`` is passed, or None for a job's run."""
    return core_of(run)._give_up_call


async def serve_items(items: Any, work: Callable[[Any], Any], **options: Any) -> None:
    """Like ``Assignments.run``, but leave the handling of signals to the caller."""
    await core_of(items)._serve(work, **options)


def advise_when_full(items: Any, remedy: str) -> None:
    """Replace the advice in the error of an item beyond ``max_items``."""
    core_of(items)._remedy = remedy


def await_interrupted_jobs(service: Any) -> None:
    """Keep a timed-out or interrupted run claimed until its job returns.  Call this before run."""
    core_of(service)._awaits_return = True


def hand_over_runs(service: Any) -> None:
    """Interrupt a stopping worker's jobs, as ``shutdown_timeout`` does.  Call this in the loop."""
    core_of(service)._on_shutdown_timeout()


def exclusive_until(holder: Any) -> float:
    """Return the time until which a lock, run, partition or item surely has no other holder."""
    return core_of(holder)._exclusive_until
