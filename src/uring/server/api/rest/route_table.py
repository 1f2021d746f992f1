"""Collects the REST routes without importing klein until they are served.

Importing klein installs Twisted's global reactor.  A program that imports the server, for example
through :mod:`uring.testing`, may not have chosen its reactor yet.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property
from typing import Any, TypeVar

F = TypeVar("F", bound=Callable[..., Any])


class RouteTable:
    """Records routes through Klein's decorator API, and builds the Klein app on first use.

    It is a descriptor: accessed through an instance, it returns the real app.
    """

    def __init__(self) -> None:
        self._routes: list[tuple[str, dict[str, Any], Callable[..., Any]]] = []
        self._error_handlers: list[tuple[type[Exception], Callable[..., Any]]] = []

    def route(self, path: str, **options: Any) -> Callable[[F], F]:
        def add(handler: F) -> F:
            self._routes.append((path, options, handler))
            return handler

        return add

    def handle_errors(self, kind: type[Exception]) -> Callable[[F], F]:
        def add(handler: F) -> F:
            self._error_handlers.append((kind, handler))
            return handler

        return add

    @property
    def url_map(self) -> Any:
        return self._klein.url_map

    @cached_property
    def _klein(self) -> Any:
        from klein import Klein

        app: Any = Klein()
        app.url_map.merge_slashes = False  # Keys may contain consecutive slashes.
        for path, options, handler in self._routes:
            app.route(path, **options)(handler)
        for kind, handler in self._error_handlers:
            app.handle_errors(kind)(handler)
        return app

    def __get__(self, instance: object, owner: type) -> Any:
        return self if instance is None else self._klein.__get__(instance, owner)
