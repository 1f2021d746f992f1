"""Finds the prefixes that an application itself removes from a request's path."""

from __future__ import annotations

import sys

from uring.integrations.asgi.interface import Scope

_INNER = ("app", "application", "inner", "other_asgi_app")
"""The attributes in which middleware keeps the application that it wraps."""
_DEPTH_MAX = 50
"""A proxy or a mock can have an endless chain of them."""


def root_paths(app: object, lifespan: Scope) -> tuple[str, ...]:
    """Return FastAPI's ``root_path`` and Django's ``FORCE_SCRIPT_NAME``, if they are set.

    FastAPI writes its setting to each scope, so ``lifespan`` shows it behind any middleware that
    does not copy the scope.
    """
    found = [lifespan.get("root_path")]
    for _ in range(_DEPTH_MAX):
        found.append(getattr(app, "root_path", None))
        app = next(filter(callable, (getattr(app, name, None) for name in _INNER)), None)
        if app is None:
            break
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    if settings is not None and settings.configured:
        found.append(settings.FORCE_SCRIPT_NAME)
    roots = (each.rstrip("/") for each in found if isinstance(each, str))
    return tuple(dict.fromkeys(filter(None, roots)))
