"""ASGI middleware that brings each request to the process that owns its key.

See docs/guides/router.md.  Start with ``router.py``, ``ring_router.py`` or ``session_router.py``.

- ``middleware.py`` finds a request's key, with ``keys.py`` or ``session_tags.py``.  ``lifespan.py``
  starts and stops the ``worker.py`` of this process, which handles or forwards the request.
- ``servers.py`` and ``signals.py`` notice a stop earlier than the lifespan does, and
  ``draining.py`` delays it.
- ``call.py`` calls the application, and ``owned.py`` is what that sees of its key.  ``threads.py``
  and ``claims.py`` follow what a call has started and claimed.
- ``relay.py`` and ``inbound.py`` are the entry's and the owner's ends of a forwarded request.
- ``exchange.py`` lets all of them interrupt a conversation with a client.
- ``bypass.py`` refuses a server that does not run the router at all.

:mod:`uring.client.routers` decides each key's owner, and how the key ends.
"""

from typing import TYPE_CHECKING

from uring.integrations.asgi.owned import Owned
from uring.integrations.asgi.ring_router import RingRouter
from uring.integrations.asgi.router import Router
from uring.integrations.asgi.session_router import SessionRouter

__all__ = ["FolderStorage", "Owned", "RingRouter", "Router", "SessionRouter"]

if TYPE_CHECKING:
    from uring.integrations.asgi.folder_storage import FolderStorage
else:

    def __getattr__(name: str) -> object:
        """Import the code for files and backups only in programs that use it."""
        if name != "FolderStorage":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from uring.integrations.asgi.folder_storage import FolderStorage

        return FolderStorage
