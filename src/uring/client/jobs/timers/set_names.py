"""Keeps control characters out of the names of new timer sets."""

from __future__ import annotations

import re

from uring.client.calls.keys import KeyCalls
from uring.client.errors import InvalidValue
from uring.core.recipes.timers import TimerKeys

CONTROL_CHARACTER = re.compile("[\x00-\x1f\x7f-\x9f]")


async def check_new_set(calls: KeyCalls, name: str) -> None:
    """Refuse such a name, unless the set exists.  Other names cost no request."""
    if CONTROL_CHARACTER.search(name):
        found = await calls.page(TimerKeys(name).prefix, None, 1)
        if not found.items:
            raise InvalidValue(
                f"the name of a new set of timers cannot contain a control character: {name!r}"
            )
