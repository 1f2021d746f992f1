"""Finds the key of a request."""

from __future__ import annotations

import inspect
import re
import sys
from collections.abc import Callable
from typing import TypeAlias
from uuid import UUID

from uring.client.errors import InvalidType, InvalidValue
from uring.core.recipes.routers import key_problem
from uring.integrations.asgi.interface import Scope

KeyFunction: TypeAlias = Callable[[Scope], str | None]

_PATTERN = re.compile(r"((?:/[^/{}]+)*/)\{key(?::(str|int|uuid))?\}((?:/[^/{}]+)*)/?")
_INTEGER = re.compile(r"\s*([+-]?[0-9]+)(?:\.0+)?\s*")
_INNER = ("app", "application", "inner", "other_asgi_app")
"""The attributes in which middleware keeps the application that it wraps."""
_DEPTH_MAX = 50
"""A proxy or a mock can have an endless chain of them."""


class InvalidKey(InvalidValue):
    """The router answers 400."""


def _as_int(text: str) -> str:
    found = _INTEGER.fullmatch(text)
    if found is None:
        raise InvalidKey("the key must be an integer")
    return str(int(found[1]))


def _as_uuid(text: str) -> str:
    try:
        return str(UUID(text))
    except ValueError:
        raise InvalidKey("the key must be a UUID") from None


_NORMALIZERS = {"int": _as_int, "uuid": _as_uuid}


def route_path(scope: Scope, own_roots: tuple[str, ...] = ()) -> str:
    """Return the path without ``root_path``.  Only some servers include that in the path."""
    path: str = scope["path"]
    for root in (*own_roots, scope.get("root_path")):
        if root and path.startswith(root) and path[len(root) : len(root) + 1] in ("", "/"):
            return path[len(root) :]
    return path


class KeyExtractor:
    """The ``key`` option of a router."""

    def __init__(self, key: str | KeyFunction) -> None:
        self.roots: tuple[str, ...] = ()
        """The application's own settings, which replace the server's ``root_path``."""
        self._normalize: Callable[[str], str] | None = None
        if isinstance(key, str):
            self._find = self._parse(key)
        elif not callable(key):
            raise InvalidType(
                f'key must be a path such as "/chats/{{key}}", or a function: {key!r}'
            )
        elif inspect.iscoroutinefunction(key):
            raise InvalidType("key must be an ordinary function, not `async def`")
        else:
            self._find = key

    def _parse(self, pattern: str) -> KeyFunction:
        found = _PATTERN.fullmatch(pattern)
        if found is None:
            raise InvalidValue(
                f"{pattern!r} is not a valid key; it must be a path with exactly one whole segment "
                '{key}, {key:int} or {key:uuid}, such as "/chats/{key}", or a function'
            )
        self._normalize = _NORMALIZERS.get(found[2])
        # The path of the collection itself, such as "/chats/", has no key.
        before = re.escape(found[1])
        after = re.escape(found[3])
        match = re.compile(rf"{before}(?!\Z)([^/]*){after}(?:/|$)").match

        def find(scope: Scope) -> str | None:
            found = match(route_path(scope, self.roots))
            return None if found is None else found[1]

        return find

    def of(self, scope: Scope) -> str | None:
        """Return the request's key, if it has one.  Raises InvalidKey."""
        key = self._find(scope)
        return None if key is None else self.check(key)

    def check(self, key: str) -> str:
        """Return the normal form of ``key``, or raise InvalidKey."""
        if problem := key_problem(key):
            raise InvalidKey(problem)
        key = str.__str__(key)
        return key if self._normalize is None else self._normalize(key)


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
