"""Distinguishes a misspelled timer set name from an existing set with no matching timers."""

from functools import partial

from uring.core.engine.interface import Engine
from uring.core.engine.requests import compute, read
from uring.core.keyspace.ranges import prefix_range
from uring.core.recipes.jobs.timers import PREFIX, TimerKeys
from uring.errors import Forbidden, NotFound
from uring.request_handlers.named_sets import set_names
from uring.request_handlers.timers.keyed_counts import FEW_KEYS
from uring.utils.inputs.misspellings import suggestion


async def similar_set(engine: Engine, name: str, is_stale: bool = False) -> str:
    """Return a "did you mean" suffix for an error message, or "" if no set has a similar name."""
    try:
        names, _ = await set_names(engine, PREFIX, is_stale)
    except Forbidden:  # The token may not list all sets, so there is nothing to suggest.
        return ""
    work = partial(suggestion, name, set(names) - {name})
    return await compute(engine, work, len(names) > FEW_KEYS)


async def unknown_set(engine: Engine, name: str, is_stale: bool = False) -> str | None:
    """Return an error message if nothing is stored for the set, otherwise None."""
    if "/" not in name:
        anything = prefix_range(TimerKeys(name).prefix, limit=1, keys_only=True)
        try:
            (found,) = await read(engine, anything, stale=is_stale)
        except Forbidden:  # The token may not read the whole set, so assume that the set exists.
            return None
        if found.items:
            return None
    return f"there is no set of timers {name!r}{await similar_set(engine, name, is_stale)}"


async def require_set(engine: Engine, name: str, is_stale: bool = False) -> None:
    """Raise NotFound if nothing is stored for the set."""
    if message := await unknown_set(engine, name, is_stale):
        raise NotFound(message)


async def set_warning(engine: Engine, name: str, is_stale: bool = False) -> dict[str, str]:
    """Return ``{"warning": ...}`` if the set is unknown, otherwise an empty dictionary.

    Callers merge this into a reply that lists no timers.  An unknown set is a warning rather than
    an error, because existing programs expect an empty result.
    """
    message = await unknown_set(engine, name, is_stale)
    return {"warning": message} if message else {}
