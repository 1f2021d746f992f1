"""ASGI middleware that brings each request to the process that owns its key.

See docs/guides/router.md.  Start with ``router.py`` and ``ring_router.py``, the public classes.

- ``middleware.py`` finds a request's key with ``keys.py``, and ``lifespan.py`` starts and stops the
  ``worker.py`` of this process, which handles or forwards the request.  ``servers.py`` notices a
  stop earlier than the lifespan does.
- ``call.py`` calls the application, and ``owned.py`` is what that sees of its key.  ``threads.py``
  and ``claims.py`` follow what a call has started and claimed.
- ``relay.py`` and ``inbound.py`` are the entry's and the owner's ends of a forwarded request.
- ``exchange.py`` lets all of them interrupt a conversation with a client.

:mod:`uring.client.routers` decides each key's owner, and how the key ends.
"""

from uring.integrations.asgi.folder_storage import FolderStorage
from uring.integrations.asgi.owned import Owned
from uring.integrations.asgi.ring_router import RingRouter
from uring.integrations.asgi.router import Router

__all__ = ["FolderStorage", "Owned", "RingRouter", "Router"]
