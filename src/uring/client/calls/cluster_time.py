"""Reads the cluster's time, for processes whose own clock may be wrong."""

import sys
import time
from statistics import median_high

from uring.client.configuration import TESTING_VARIABLE
from uring.client.context import Context
from uring.client.errors import is_transient
from uring.client.transport.rest_operations import Operation
from uring.errors import NotFound, UringError
from uring.utils.inputs.environment import getenv

TRUST_VARIABLE = "URING_TRUST_CLOCK"


async def read_origin(context: Context) -> float | None:
    """Return the offset to add to ``runtime.seconds()`` to get the cluster's time.

    Returns None if the process should use its own clock.  The cluster's time is the median of the
    nodes' clocks, so that one wrong clock cannot mislead clients.  Raises UringError if no node
    responds.
    """
    if trusts_own_clock(context):
        return None
    try:
        members = (await context.transport.ask(Operation("GetCluster", {}))).expect(200).data
    except UringError as error:
        if is_transient(error) and not isinstance(error, NotFound):
            raise
        return None
    times = [
        each["wall_time"] + each.get("age", 0)
        for each in (members if isinstance(members, list) else ())
        if isinstance(each, dict) and each.get("wall_time")
    ]
    return median_high(times) - context.runtime.seconds() if times else None


def trusts_own_clock(context: Context) -> bool:
    if context.configuration.etcd or getenv(TESTING_VARIABLE):
        return True
    return (getenv(TRUST_VARIABLE) or "").lower() in ("1", "true", "yes", "on") or _is_mocked()


def _is_mocked() -> bool:
    """Return whether a test has moved the clock with freezegun or time-machine."""
    time_machine = sys.modules.get("time_machine")
    if time_machine is not None and time_machine.escape_hatch.is_travelling():
        return True
    return getattr(time.time, "__module__", "") == "freezegun.api"
