"""Refuses a server that runs the application that a router wraps, instead of the router.

No code of the router runs then.  So until a router is first called, its application gets a subclass
with a check.  Only an object's class can change what a call does, so a plain function has no check.
"""

import inspect
import traceback
from contextlib import suppress
from typing import Any

from uring.core.recipes.routers import TROUBLESHOOTING
from uring.integrations.asgi.interface import Receive, Scope, Send
from uring.integrations.asgi.keys import nested_apps
from uring.utils.runtime.standard_log import StandardLog

_SERVERS = {"daphne", "granian", "gunicorn", "hypercorn", "uvicorn"}
_log = StandardLog()


def refuse_bypass(app: object, router: str) -> None:
    for each in nested_apps(app):
        # Middleware can also wrap a WSGI application.
        if inspect.iscoroutinefunction(type(each).__call__) and not hasattr(each, "uring_router"):
            with suppress(TypeError, AttributeError):  # its class is final, or it is frozen
                each.__class__ = _guarded(type(each), router)


def lift_refusal(app: object) -> None:
    """Restore the classes, because the router is being served."""
    each: Any
    for each in nested_apps(app):
        if (router := vars(type(each)).get("uring_router")) is not None:
            each.__class__ = type(each).__base__
            with suppress(AttributeError):  # it has __slots__
                each.uring_router = router  # a router that is created later must not refuse it


def _guarded(original: Any, router: str) -> type:
    text = (
        f"The server runs the application without its {router}, so no request would be routed. "
        "Name the variable that holds the router, as in `uvicorn MODULE:app`, "
        "`fastapi run -e MODULE:app` or `fastapi dev -e MODULE:app`. In Django's asgi.py, assign "
        f"the router to `application`. See {TROUBLESHOOTING}"
    )

    async def call(self: object, scope: Scope, receive: Receive, send: Send) -> None:
        if not _is_from_server(scope):
            await original.__call__(self, scope, receive, send)
        elif scope["type"] == "lifespan":
            await receive()
            _log.error("{text}", text=text)  # not every server shows the message
            await send({"type": "lifespan.startup.failed", "message": text})
        else:
            raise RuntimeError(text)

    members = {"__call__": call, "__slots__": (), "__module__": original.__module__}
    return type(original.__name__, (original,), {**members, "uring_router": router})


def _is_from_server(scope: Scope) -> bool:
    """Tell a server from a test client, which may run the inner application.

    The scope alone cannot: Quart's and Falcon's test clients state a ``spec_version``, and daphne
    does not.  Neither can the stack, because a served program can use a test client.
    """
    modules = (frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_stack(None))
    servers = _SERVERS.intersection(name.partition(".")[0] for name in modules)
    return "daphne" in servers or (bool(servers) and "spec_version" in scope.get("asgi", ()))
