"""Restarts a partition's work when it returns or fails, and gives up after too many failures."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, TypeAlias

from uring.client.fencing import LockLost
from uring.client.partitions.partition import Partition
from uring.client.partitions.worker_problems import FAILURES_REPORTED
from uring.client.workers.error_text import describe_error
from uring.client.workers.tracing import Attributes, WorkScopes
from uring.utils.runtime.base import Runtime

PAUSE_SECONDS = 1.0
"""The initial delay before failed work is restarted.  It doubles with each failure."""
PAUSE_SECONDS_MAX = 30.0
FAILURES_MAX = 5
"""The number of consecutive failures after which the partition is offered to another worker."""
Work: TypeAlias = Callable[[Partition, WorkScopes], Awaitable[Any]]


async def serve(
    runtime: Runtime,
    part: Partition,
    work: Work,
    open_scopes: Callable[[Attributes], WorkScopes],
    on_exit: Callable[[SystemExit], None],
) -> None:
    """Call ``work``, and restart it for as long as this worker owns the partition."""
    pause = PAUSE_SECONDS
    failures = 0

    def recover() -> None:
        nonlocal pause, failures
        pause = PAUSE_SECONDS
        failures = 0
        part._set_failing(None)

    while part.is_held:
        # After a failure, the work counts as recovered once it has run for PAUSE_SECONDS_MAX.
        recovered = runtime.call_later(PAUSE_SECONDS_MAX, recover) if failures else None
        scopes = open_scopes({"uring.partition": part.number})
        try:
            await part.run(work(part, scopes))
            recover()
        # Stop the whole worker.  In blocking work, sys.exit() would stop only its own thread.
        except SystemExit as error:
            on_exit(error)
            break
        except (Exception, runtime.Cancelled) as error:
            is_stop = isinstance(error, runtime.Cancelled | LockLost) and not part.is_held
            if is_stop or runtime.is_cancelling():
                break
            with scopes.reporting(error):
                runtime.log.failure("the work on {part} has failed", part=part.title)
            pause = min(2 * pause, PAUSE_SECONDS_MAX)
            failures += 1
            if failures >= FAILURES_REPORTED:
                part._set_failing(describe_error(error))
        finally:
            if recovered is not None:
                recovered.cancel()
        if failures >= FAILURES_MAX and not part.was_offered:
            part.give_up()
        await part.wait_lost(pause)
