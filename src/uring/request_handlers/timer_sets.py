"""Tells a misspelt name of a set of timers from a set in which a request finds nothing."""

from __future__ import annotations

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.recipes.timers import PREFIX, Keys
from uring.errors import Forbidden, NotFound
from uring.request_handlers.named_sets import prefix_range, set_names
from uring.utils.inputs.misspellings import suggestion


async def similar_set(engine: Engine, name: str, is_stale: bool = False) -> str:
    """Return the end of a message that suggests another set, if one has a similar name."""
    try:
        names = await set_names(engine, PREFIX, is_stale)
    except Forbidden:  # the token is only for some sets
        return ""
    return suggestion(name, set(names) - {name})


async def unknown_set(engine: Engine, name: str, is_stale: bool = False) -> str | None:
    """Return a message if nothing is stored for the set."""
    if "/" not in name:
        anything = prefix_range(Keys(name).prefix, limit=1, keys_only=True)
        try:
            (found,) = await read(engine, anything, stale=is_stale)
        except Forbidden:  # the token is only for a part of the set
            return None
        if found.items:
            return None
    return f"there is no set of timers {name!r}{await similar_set(engine, name, is_stale)}"


async def require_set(engine: Engine, name: str, is_stale: bool = False) -> None:
    """Raises NotFound."""
    if message := await unknown_set(engine, name, is_stale):
        raise NotFound(message)


async def set_warning(engine: Engine, name: str, is_stale: bool = False) -> dict[str, str]:
    """Return further fields for an empty answer, which programs expect for an unknown set too."""
    message = await unknown_set(engine, name, is_stale)
    return {"warning": message} if message else {}
