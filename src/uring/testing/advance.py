"""Moves the job clock forward in a test, and waits for the jobs that become due."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack

from uring.client.context_managers import InLoop
from uring.client.jobs import time_travel
from uring.client.jobs.time_travel import TestNode, Worker
from uring.client.key_calls import KeyCalls
from uring.client.sync import Client
from uring.utils.runtime.base import monotonic
from uring.utils.runtime.threaded import run

POLL_SECONDS = 0.005
QUIET_ROUNDS = 2


def advance(node: TestNode, seconds: float, timeout: float) -> None:
    deadline = monotonic() + timeout

    def workers() -> dict[Worker, InLoop]:
        everyone = list(time_travel.workers.items())
        return {
            it: loop for it, loop in everyone if node.serves(it._context) and not it.is_stopping
        }

    def wait_for(is_done: Callable[[Worker, KeyCalls], Awaitable[bool]]) -> None:
        # A running job can create due work for a worker that this loop has already checked.  All
        # workers must therefore be idle in several consecutive passes.
        quiet_rounds = 0
        while quiet_rounds < QUIET_ROUNDS:
            busy = [each._title for each in workers() if not run(is_done(each, client._core))]
            if any(each.is_relaying_to(node) for each in list(time_travel.outboxes)):
                busy.append("changes in the outbox")
            quiet_rounds = 0 if busy else quiet_rounds + 1
            if busy and monotonic() > deadline:
                raise TimeoutError(f"after {timeout:g} s, these are still due: {', '.join(busy)}")
            for pause in pauses or [time.sleep]:
                pause(POLL_SECONDS if busy else 0)

    with Client(node.endpoint) as client, ExitStack() as stack:
        pauses = [stack.enter_context(each()) for each in time_travel.inline_workers]
        wait_for(lambda worker, calls: worker._is_stored(calls))
        time_travel.offsets[node] = time_travel.offsets.get(node, 0) + seconds
        for worker, in_loop in workers().items():
            in_loop(worker._wake)
        wait_for(lambda worker, calls: worker._is_idle(calls))
