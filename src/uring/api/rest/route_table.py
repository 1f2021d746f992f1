"""The routes of the REST API, which klein serves.

Importing klein installs Twisted's global reactor.  A client whose data is in etcd calls these
routes within a program that may have another event loop, so klein is imported only for a site.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property
from typing import Any, TypeVar

from werkzeug.routing import Map, Rule

F = TypeVar("F", bound=Callable[..., Any])
REST_OF_PATH = "__rest__"
"""klein's name for what follows the path of a route with ``branch``."""


class RouteTable:
    """Has the decorators of a Klein app.  As an attribute of an instance, it is that app."""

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

    @cached_property
    def url_map(self) -> Map:
        """The rules, with the handlers as their endpoints."""
        rules = []
        for path, options, handler in self._routes:
            own = {name: value for name, value in options.items() if name != "branch"}
            rules.append(Rule(path, endpoint=handler, **own))
            if options.get("branch"):
                rules.append(Rule(f"{path}<path:{REST_OF_PATH}>", endpoint=handler, **own))
        return Map(rules, merge_slashes=False)

    @cached_property
    def _klein(self) -> Any:
        from klein import Klein

        app: Any = Klein()
        app.url_map.merge_slashes = False  # keys may hold slashes, also two in a row
        for path, options, handler in self._routes:
            app.route(path, **options)(handler)
        for kind, handler in self._error_handlers:
            app.handle_errors(kind)(handler)
        return app

    def __get__(self, instance: object, owner: type) -> Any:
        return self if instance is None else self._klein.__get__(instance, owner)
