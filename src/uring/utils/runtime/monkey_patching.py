"""Detects and works around the standard library patches of gevent and freezegun."""

import selectors
import sys
import time
from types import BuiltinFunctionType, ModuleType
from typing import Any


def is_time_frozen() -> bool:
    """Return whether a library such as freezegun has patched ``time.monotonic``.

    In that case, asyncio's timers may never fire.
    """
    return not isinstance(time.monotonic, BuiltinFunctionType)


def has_gevent_without_threads() -> bool:
    """Return whether gevent has patched sockets or selectors, but not threading.

    The patched objects are then tied to one thread's gevent hub, so the client's threads cannot
    share them.
    """
    monkey = sys.modules.get("gevent.monkey")
    return (
        monkey is not None
        and not monkey.is_module_patched("threading")
        and any(map(monkey.is_module_patched, ("socket", "select", "selectors")))
    )


def for_threads(module: ModuleType, name: str) -> Any:
    """Return a version of ``module.name`` that works across native threads.

    If gevent is in use but hasn't patched threads, this is the original, unpatched object.
    """
    if has_gevent_without_threads():
        return sys.modules["gevent.monkey"].get_original(module.__name__, name)
    return getattr(module, name)


def new_selector() -> selectors.BaseSelector:
    """Return a selector that one thread can wait on while other threads register sockets."""
    if not has_gevent_without_threads():
        return selectors.DefaultSelector()
    import select

    class NativeSelector(selectors.PollSelector):  # gevent's patching removes epoll
        _selector_cls = for_threads(select, "poll")

    return NativeSelector()
