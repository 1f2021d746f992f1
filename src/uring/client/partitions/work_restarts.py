"""Restarts a partition's work when it returns or fails, and gives up after too many failures."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from uring.client.fencing import LockLost
from uring.client.partitions.partition import Partition
from uring.runtime.base import Runtime

PAUSE_SECONDS, PAUSE_SECONDS_MAX = 1.0, 30.0
"""The initial and maximum delay before work is restarted.  The delay doubles with each failure."""
FAILURES_MAX = 5
"""The number of failures in a row after which another worker gets the partition."""
FAILURES_REPORTED = 3
"""The number of failures in a row after which ``uring doctor`` reports the partition."""


async def serve(
    runtime: Runtime,
    part: Partition,
    work: Callable[[Partition], Awaitable[Any]],
    on_exit: Callable[[SystemExit], None],
) -> None:
    """Call ``work(part)``, and restart it for as long as this worker owns the partition."""
    pause, failures = PAUSE_SECONDS, 0
    while part.is_held:
        # Work that has failed, and now runs for longer than any pause, has recovered.
        recover = partial(part._set_failing, False)
        recovered = runtime.call_later(PAUSE_SECONDS_MAX, recover) if failures else None
        try:
            await part.run(work(part))
            pause, failures = PAUSE_SECONDS, 0
        except SystemExit as error:  # it would only end the thread of blocking work
            on_exit(error)
            break
        except (Exception, runtime.Cancelled) as error:
            is_stop = isinstance(error, runtime.Cancelled | LockLost) and not part.is_held
            if is_stop or runtime.is_cancelling():
                break
            runtime.log.failure("the work on {part} has failed", part=part.title)
            pause, failures = min(2 * pause, PAUSE_SECONDS_MAX), failures + 1
        finally:
            if recovered is not None:
                recovered.cancel()
        part._set_failing(failures >= FAILURES_REPORTED)
        if failures >= FAILURES_MAX and not part.was_offered:
            part.give_up()
        await part.wait_lost(pause)
