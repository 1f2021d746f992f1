"""Closes a vnode as a handoff would, so that a rollback costs its other tenants no write."""

from __future__ import annotations

from collections.abc import Callable

from uring.client.named_rings.resources import Resources
from uring.client.named_rings.transfers.drains import POLL_SECONDS
from uring.client.named_rings.transfers.handoffs import create_drain_policy


async def close_gracefully(
    resources: Resources, number: int, is_wanted: Callable[[], bool]
) -> None:
    gates = resources.gates
    policy = create_drain_policy(resources)

    def is_over() -> bool:
        return gates.close_if_drained(number) or not (gates.is_draining(number) and is_wanted())

    try:
        while gates.is_open(number) and is_wanted():
            if not policy.is_postponed(number):
                seconds = policy.patience(number)
                gates.drain(number)
                resources.changes.wake()  # waiting blocks may have become urgent
                with policy.draining([number]):
                    await resources.changes.until(is_over, seconds)
                gates.reopen(number)
                resources.changes.notify()
            if gates.is_open(number):
                policy.review(resources.runtime.seconds())
                await resources.runtime.sleep(POLL_SECONDS)
    finally:
        policy.clear()
