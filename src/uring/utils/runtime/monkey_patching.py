"""Finds out what gevent and freezegun have replaced in the standard library."""

from __future__ import annotations

import selectors
import sys
import time
from types import BuiltinFunctionType, ModuleType
from typing import Any


def is_time_frozen() -> bool:
    """Tell whether ``time.monotonic`` was replaced, so that the timers of asyncio may not fire."""
    return not isinstance(time.monotonic, BuiltinFunctionType)


def has_gevent_without_threads() -> bool:
    """Tell whether gevent has patched sockets or selectors, while threads are still real.

    Its objects then belong to the hub of one thread, so the client's threads cannot share them.
    """
    monkey = sys.modules.get("gevent.monkey")
    return (
        monkey is not None
        and not monkey.is_module_patched("threading")
        and any(map(monkey.is_module_patched, ("socket", "select", "selectors")))
    )


def for_threads(module: ModuleType, name: str) -> Any:
    """Return an attribute of a module, in the version that works in all threads."""
    if has_gevent_without_threads():
        return sys.modules["gevent.monkey"].get_original(module.__name__, name)
    return getattr(module, name)


def new_selector() -> selectors.BaseSelector:
    """Return a selector in which one thread can wait, while others register sockets."""
    if not has_gevent_without_threads():
        return selectors.DefaultSelector()
    import select

    class NativeSelector(selectors.PollSelector):  # gevent removes epoll
        _selector_cls = for_threads(select, "poll")

    return NativeSelector()
