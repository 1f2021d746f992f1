"""Calls the application for an own session, with uvicorn's own task, ``receive`` and ``send``.

A session has no lease to check for each message, and only the end of a stop interrupts it.  uvicorn
can do that from the outside, so the request need not pay for an ``AppCall``.
"""

from __future__ import annotations

import asyncio
from http import HTTPStatus
from typing import Any, cast

from uring.client.routers.live_key import LiveKey
from uring.client.routers.session_owners import SessionOwners
from uring.client.routers.uses import Use, UseKind
from uring.integrations.asgi.exchange import INTERRUPTED, answer
from uring.integrations.asgi.interface import Scope, Send
from uring.integrations.asgi.servers import Uvicorn
from uring.integrations.asgi.session_tags import Carrier
from uring.integrations.asgi.worker import Worker
from uring.utils.runtime.asyncio import AsyncioRuntime

_runtime = AsyncioRuntime()


class DirectCall(Use):
    """:param request: uvicorn's object for the request; see :attr:`Uvicorn.request_types`."""

    kind: UseKind = "request"
    send: Send

    def __init__(self, server: Uvicorn, request: Any, task: Any, sessions: LiveKey) -> None:
        self.sessions = sessions
        self._server = server
        self._request = request
        self._task = task

    def is_in_thread(self) -> bool:
        return False

    def interrupt(self) -> None:
        self._server.abandon(self._task)
        _runtime.spawn(self._break_off())

    def cancel(self) -> None:
        self._task.cancel()

    async def _break_off(self) -> None:
        request = self._request
        # A stalled client would suspend the answer, and the application could then begin its own.
        if not (request.response_started or request.flow.write_paused):
            await answer(request.scope, request.send, HTTPStatus.BAD_GATEWAY, INTERRUPTED)
        if not request.response_complete:
            request.transport.abort()
        request.disconnected = True  # uvicorn now discards the application's messages


class DirectPath:
    def __init__(self, worker: Worker, server: Uvicorn, carrier: Carrier) -> None:
        tag = cast(SessionOwners, worker.owners).tag
        self._worker = worker
        self._server = server
        self._carrier = carrier
        self._prefix = f"{tag}.".encode()
        self._sessions = worker.owners.table.keys[tag]

    def admit(self, scope: Scope, send: Send) -> DirectCall | None:
        """Add a call to the sessions, unless the request must take the ordinary path."""
        request = getattr(send, "__self__", None)
        if type(request) not in self._server.request_types or self._worker.is_draining:
            return None
        if not self._carrier.has_prefix(self._prefix, scope):
            return None
        task = asyncio.current_task(self._worker.host.loop)
        call = DirectCall(self._server, request, task, self._sessions)
        if not self._sessions.admit(call):
            return None
        call.send = self._carrier.enter_own(self._prefix, scope, send)
        return call
