"""Withholds SIGTERM from the server while the routers of its process drain.

A draining worker is also an entry, and its stop would cut the sockets and streams that it relays
for other workers.  So it waits for those, too.  To get no new ones, it stops accepting connections
once a successor accepts them instead, or once it has nothing else to wait for.
"""

from __future__ import annotations

import asyncio
import math
import os
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import cast

from uring.client.routers.drain import Drain
from uring.client.routers.endings import POLL_SECONDS
from uring.client.routers.member_owners import MemberOwners
from uring.integrations.asgi.host import Host
from uring.integrations.asgi.interface import Message, Scope, Send
from uring.integrations.asgi.servers import Uvicorn
from uring.integrations.asgi.signals import intercepting_sigterm
from uring.integrations.asgi.worker import AsgiWorker
from uring.utils.runtime.standard_log import StandardLog

MARGIN_SECONDS = 10.0
"""The time for the last steps of a stop, and for the lifespans' exits."""
SETTLE_SECONDS = 1.0
"""How long accepted connections have to send their requests.  A stopping uvicorn resets them."""
_log = StandardLog()


class ServerDrain:
    """Drains all workers of one server together."""

    def __init__(self, host: Host) -> None:
        self.workers: dict[AsgiWorker, float] = {}
        """The option ``drain`` of each worker."""
        self.stack = ExitStack()
        self._host = host
        self._task: asyncio.Task[None] | None = None
        self._closed_at = math.inf

    def begin(self, pass_on: Callable[[], None]) -> None:
        if self._task is None:  # gunicorn repeats its signal every second
            self._task = self._host.loop.create_task(self._run(pass_on))

    async def _run(self, pass_on: Callable[[], None]) -> None:
        began = self._host.seconds()
        try:
            drains = [_begin(worker, seconds) for worker, seconds in self.workers.items()]
            while drains := [each for each in drains if not each.must_end()]:
                is_idle = all(each.is_idle for each in drains)
                is_replaced = any(each.is_replaced() for each in drains)
                if is_replaced or (is_idle and self._has_balancer_had_time(began)):
                    await self._stop_accepting(drains, is_replaced)
                if is_idle and self._is_entry_idle():
                    break
                await asyncio.sleep(POLL_SECONDS)
        finally:
            pass_on()
        if self._host.uvicorn is not None:
            for worker in self.workers:  # or a session could start before the stop is noticed
                worker.stop(self._host.uvicorn.is_accepting)

    def _has_balancer_had_time(self, began: float) -> bool:
        server = self._host.uvicorn
        return server is None or self._host.seconds() >= began + server.lame_duck_seconds

    async def _stop_accepting(self, drains: list[Drain], for_successor: bool) -> None:
        if self._host.uvicorn is not None and self._closed_at == math.inf:
            await self._host.uvicorn.close_listeners()
            self._closed_at = self._host.seconds()
            for drain in drains:
                drain.note_closed(for_successor)

    def _is_entry_idle(self) -> bool:
        has_settled = self._host.seconds() >= self._closed_at + SETTLE_SECONDS
        if self._host.uvicorn is not None and not has_settled:
            return False
        return not any(worker.has_lasting_relays() for worker in self.workers)


def _begin(worker: AsgiWorker, seconds: float) -> Drain:
    text = "{subject} is draining for up to {seconds:g} seconds; `kill -INT {pid}` stops it now"
    _log.warn(text, subject=worker.owners.subject, seconds=seconds, pid=os.getpid())
    worker.is_draining = True
    return cast(MemberOwners, worker.owners).drain(seconds)


_drains: dict[asyncio.AbstractEventLoop, ServerDrain] = {}


@contextmanager
def drained_on_sigterm(worker: AsgiWorker, seconds: float) -> Iterator[None]:
    host = worker.host
    # Servers show other programs' messages only from the level of warnings.
    _log.warn(
        "{subject} drains on SIGTERM, so its supervisor must allow {total:g} seconds for a stop",
        subject=worker.owners.subject,
        total=seconds + worker.owners.table.shared.options.shutdown_timeout + MARGIN_SECONDS,
    )
    if host.uvicorn is not None:
        _warn_of_server_options(host.uvicorn, worker.owners.subject)
    drain = _drains.get(host.loop)
    if drain is None:
        drain = ServerDrain(host)
        drain.stack.enter_context(intercepting_sigterm(drain.begin))
        _drains[host.loop] = drain
    drain.workers[worker] = seconds
    try:
        yield
    finally:
        del drain.workers[worker]
        if not drain.workers:
            _drains.pop(host.loop).stack.close()


def _warn_of_server_options(server: Uvicorn, subject: str) -> None:
    if server.has_request_limit:
        text = (
            "{subject} has both drain and a request limit.  The limit stops a worker without a "
            "drain, and can end its predecessor's drain; remove --max-requests"
        )
        _log.warn(text, subject=subject)
    if server.reloads:
        text = (
            "{subject} has drain, so each reload waits for its sessions or for successor_timeout; "
            "pass drain=0 with --reload"
        )
        _log.warn(text, subject=subject)


def closing_connection(scope: Scope, send: Send) -> Send:
    """End a persistent connection after this response, so that no request races with the stop."""

    def send_closing(message: Message) -> Awaitable[None]:
        if message["type"] == "http.response.start":
            kept = [it for it in message.get("headers") or () if it[0].lower() != b"connection"]
            message = {**message, "headers": [*kept, (b"connection", b"close")]}
        return send(message)

    return send_closing if scope.get("http_version") == "1.1" else send
