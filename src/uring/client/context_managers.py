"""Runs an ``async with`` block's cleanup, even if its generator or coroutine is being closed."""

import sys
from collections.abc import Awaitable, Callable
from inspect import CO_ASYNC_GENERATOR
from typing import Any

from uring.utils.runtime.base import Runtime

type InLoop = Callable[[Callable[[], object]], None]
"""A thread-safe function that schedules a call in an event loop; see :meth:`Runtime.threadsafe`."""


async def end_block(
    runtime: Runtime,
    in_loop: InLoop,
    end: Callable[[], Awaitable[None]],
    kind: Any,
    raised: tuple[Any, ...],
) -> None:
    """Await ``end()``, or start it in the background if the block cannot await anything.

    ``kind`` and ``raised`` are the arguments of ``__aexit__``.
    """
    if can_await(kind, raised):
        await end()
    else:
        # The garbage collector may be closing the block, possibly in another thread, so schedule
        # the cleanup in a thread-safe way.
        in_loop(lambda: runtime.spawn(end()))


def can_await(kind: Any, raised: tuple[Any, ...]) -> bool:
    """Return whether a block that is exiting with this exception may still await.

    A coroutine must not await after GeneratorExit.  An asynchronous generator may do so if it is
    being closed by ``aclose()``.  That is guaranteed only if the event loop has installed a
    finalizer hook.
    """
    if kind is not GeneratorExit:
        return True
    origin = raised[-1] if raised else None
    if origin is None or sys.get_asyncgen_hooks().finalizer is None:
        return False
    while origin.tb_next is not None:
        origin = origin.tb_next
    return bool(origin.tb_frame.f_code.co_flags & CO_ASYNC_GENERATOR)
