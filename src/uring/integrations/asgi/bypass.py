"""Fails the startup if a server runs the application that a router wraps, instead of the router.

No code of the router runs then.  So it leaves a middleware in the application, which only Starlette
and FastAPI allow.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any

from uring.core.recipes.routers import TROUBLESHOOTING
from uring.integrations.asgi.interface import App, Receive, Scope, Send
from uring.integrations.asgi.keys import nested_apps
from uring.utils.runtime.standard_log import StandardLog

_is_routed = ContextVar("uring_is_routed", default=False)
_log = StandardLog()


class BypassGuard:
    def __new__(cls, app: App, router: str) -> Any:
        # Starlette builds its middleware in its first call.  Behind a router, add none at all.
        return app if _is_routed.get() else super().__new__(cls)

    def __init__(self, app: App, router: str) -> None:
        self.app = app
        self._router = router

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if _is_routed.get() or not _is_lifespan_of_server(scope):
            await self.app(scope, receive, send)
            return
        text = (
            f"The server runs the application without its {self._router}, so no request would be "
            "routed. Name the variable that holds the router, as in `uvicorn MODULE:app`, "
            f"`fastapi run -e MODULE:app` or `fastapi dev -e MODULE:app`. See {TROUBLESHOOTING}"
        )
        await receive()
        _log.error("{text}", text=text)  # not every server shows the message
        await send({"type": "lifespan.startup.failed", "message": text})


def _is_lifespan_of_server(scope: Scope) -> bool:
    """Tests may run the inner application, and no test client states a ``spec_version``."""
    return scope["type"] == "lifespan" and "spec_version" in scope.get("asgi", ())


def refuse_bypass(app: object, router: str) -> None:
    starlette = sys.modules.get("starlette.applications")
    if starlette is None:
        return
    for each in nested_apps(app):
        if isinstance(each, starlette.Starlette) and not hasattr(each, "uring_refuses_bypass"):
            with suppress(RuntimeError):  # it has already started
                each.add_middleware(BypassGuard, router=router)
                each.uring_refuses_bypass = True


@contextmanager
def inside_router() -> Iterator[None]:
    """Surround the application's lifespan.  A mark in its scope would be visible to it."""
    _is_routed.set(True)
    try:
        yield
    finally:
        _is_routed.set(False)
