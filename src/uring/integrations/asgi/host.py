"""The application, and the surroundings in which its server runs it."""

import asyncio
from collections.abc import Callable
from contextvars import Context
from typing import Any

from attrs import frozen

from uring.integrations.asgi.interface import App
from uring.integrations.asgi.servers import Uvicorn


@frozen
class Host:
    app: App
    loop: asyncio.AbstractEventLoop
    seconds: Callable[[], float]
    scope: dict[str, Any]
    """What this process adds to a forwarded request's scope: the lifespan's state, and "app"."""
    variables: Context
    """The context variables with which a forwarded request starts."""
    uvicorn: Uvicorn | None
    note_call: Callable[[str], None] = lambda key: None
    """Counts a call of the application for a key.  Sessions are not counted."""
    conceal: Callable[[str], str] = str
    """Returns a forwarded key as a ``SecretKey``, if the router's keys are secret."""
