"""Keeps control characters out of the names of new timer sets."""

from uring.client.calls.keys import KeyCalls
from uring.core.recipes.jobs.timer_arguments import CONTROL_CHARACTER, unprintable_set_name
from uring.core.recipes.jobs.timers import TimerKeys


async def check_new_set(calls: KeyCalls, name: str) -> None:
    """Refuse such a name, unless the set exists.  Other names cost no request."""
    if CONTROL_CHARACTER.search(name):
        found = await calls.page(TimerKeys(name).prefix, None, 1)
        if not found.items:
            raise unprintable_set_name(name)
