"""Reads what the workers are doing with a set's timers.  Read the timers' records first."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from uring.client.jobs.store import ClientStore
from uring.client.key_calls import KeyCalls
from uring.core.recipes.give_up_calls import calls_keys, is_withdrawn, timer_of
from uring.core.recipes.timer_store import Scan
from uring.core.recipes.timers import ClaimInfo, Record, TimerKeys, is_creator_registered
from uring.integrations.application.reconciliation.rules import State


class Claim(NamedTuple):
    revision: int
    has_worker: bool


def state_of(record: Record | None, claim: Claim | None) -> State:
    if claim is not None:
        return "running" if claim.has_worker else "retrying"
    if record is None:
        return "waiting"
    if record.failed:
        return "given_up"
    return "retrying" if record.error is not None and record.past_attempts else "waiting"


async def read_claims(calls: KeyCalls, keys: TimerKeys) -> dict[str, Claim]:
    items = [item async for item in calls.keys(keys.run)]
    if not items:
        return {}
    workers = {item.key: item.created async for item in calls.keys(keys.worker)}
    claims = {}
    for item in items:
        info = ClaimInfo.of(item)
        # A claim that cannot be read may belong to a worker of a later release.
        has_worker = info is None or is_creator_registered(
            item.created, workers.get(keys.worker_key(info.lease), 0)
        )
        claims[item.key.removeprefix(keys.run)] = Claim(item.revision, has_worker)
    return claims


async def timers_with_calls(
    store: ClientStore, set_name: str, timers: Mapping[str, Record | None]
) -> set[str]:
    """Return those of the timers for which a call of ``on_give_up`` is pending or running."""
    keys = calls_keys(set_name)
    found = {timer_of(name) for name in await read_claims(store.calls, keys)} & timers.keys()
    # A mass failure leaves many calls, so read only the range of these timers.  "0" follows "/".
    end = keys.timer + max(f"{name}0" for name in timers)
    after: str | None = keys.timer + min(timers)
    while after is not None and after < end:
        [page] = await store.scan([Scan(keys.timer, after)])
        for key, item in page.items.items():
            name = timer_of(key.removeprefix(keys.timer))
            call = Record.of(item)
            if name in timers and (call is None or not is_withdrawn(call, timers[name])):
                found.add(name)
        after = page.end
    return found
