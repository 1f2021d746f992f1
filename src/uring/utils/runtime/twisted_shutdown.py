"""Stops a worker's ``run()`` when the reactor shuts down, and lets its callers clean up.

Twisted handles SIGTERM by stopping the reactor, which abandons every coroutine.  Not even
``task.react`` waits for its own.  The end of an ``async with`` block around ``run()`` may have a
lease to revoke, so the shutdown waits for the coroutines that continue once ``run()`` has ended.
"""

import inspect
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from types import CoroutineType
from typing import Any

from twisted.internet.defer import Deferred

from uring.utils.runtime.base import Runtime

CLEANUP_SECONDS = 30.0
"""How long the shutdown waits for the callers of ``run()``, which may never finish."""
_POLL_SECONDS = 0.01

is_in_service: ContextVar[bool] = ContextVar("is_in_service", default=False)
"""True in the function of a service.  Its parent decides when it stops, and waits for it."""

type _Awaits = dict[CoroutineType[Any, Any, Any], object]
"""What each coroutine was awaiting at some moment, or None if it was running."""


@contextmanager
def stopped_at_shutdown(runtime: Runtime, reactor: Any, stop: Callable[[], None]) -> Iterator[None]:
    callers = _calling_coroutines()
    ended: Deferred[_Awaits] = Deferred()
    is_shutting_down = False

    async def shut_down() -> None:
        nonlocal is_shutting_down
        is_shutting_down = True
        stop()
        await _wait_for_cleanup(runtime, await ended)

    trigger = reactor.addSystemEventTrigger(
        "before", "shutdown", lambda: Deferred.fromCoroutine(shut_down())
    )
    try:
        yield
    finally:
        if is_shutting_down:
            ended.callback({caller: caller.cr_await for caller in callers})
        else:
            reactor.removeSystemEventTrigger(trigger)


def _calling_coroutines() -> list[CoroutineType[Any, Any, Any]]:
    """Return the program's coroutines on the stack.

    Twisted starts a coroutine inside its caller, so they include one that passes ``run()`` to
    ``gatherResults``.  uring's own are left out: they have merely woken the program up.
    """
    return [
        frame.f_generator
        for frame, _ in traceback.walk_stack(inspect.currentframe())
        if inspect.iscoroutine(frame.f_generator)
        and not frame.f_globals.get("__name__", "").startswith("uring.")
    ]


async def _wait_for_cleanup(runtime: Runtime, awaits: _Awaits) -> None:
    """Wait for the callers that have moved on.  The others were not waiting for ``run()``."""
    deadline = runtime.seconds() + CLEANUP_SECONDS
    while runtime.seconds() < deadline:
        await runtime.sleep(_POLL_SECONDS)
        busy = [
            caller for caller, before in awaits.items() if caller.cr_await not in (None, before)
        ]
        if not busy:
            return
    text = (
        "shutting down, although {name}() is still running {seconds:g} s after its worker stopped"
    )
    runtime.log.warn(text, name=busy[0].__qualname__, seconds=CLEANUP_SECONDS)
