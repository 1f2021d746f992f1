"""Withholds SIGTERM from the server, for as long as :mod:`uring.client.routers.drain` says."""

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import cast

from uring.client.routers.drain import Action, Drain
from uring.client.routers.endings import POLL_SECONDS
from uring.client.routers.member_owners import MemberOwners
from uring.integrations.asgi.host import Host
from uring.integrations.asgi.interface import Message, Scope, Send
from uring.integrations.asgi.servers import Uvicorn
from uring.integrations.asgi.signals import intercepting_sigterm
from uring.integrations.asgi.worker import AsgiWorker
from uring.utils.runtime.standard_log import StandardLog

_log = StandardLog()


class _SigtermHandler:
    """A process has only one handler, so the routers of a server share it."""

    def __init__(self, host: Host) -> None:
        self.workers: dict[AsgiWorker, float] = {}
        """The option ``drain`` of each worker."""
        self.stack = ExitStack()
        self._host = host
        self._task: asyncio.Task[None] | None = None

    def __call__(self, pass_on: Callable[[], None]) -> None:
        if self._task is None:  # gunicorn repeats its signal every second
            self._task = self._host.loop.create_task(self._run(pass_on))

    async def _run(self, pass_on: Callable[[], None]) -> None:
        try:
            await _drain(self._host, self.workers)
        finally:
            pass_on()
        if self._host.uvicorn is not None:
            for worker in self.workers:  # or a session could start before the stop is noticed
                worker.stop(self._host.uvicorn.is_accepting)


async def _drain(host: Host, workers: dict[AsgiWorker, float]) -> None:
    server = host.uvicorn
    began = host.seconds()
    accept_until = None if server is None else began + server.lame_duck_seconds
    drain = Drain(began, accept_until, _warn_of_early_end)
    members = [_begin(worker, seconds) for worker, seconds in workers.items()]
    while True:
        statuses = [each.drain_status() for each in members]
        is_relaying = any(worker.has_lasting_relays() for worker in workers)
        action = drain.review(statuses, is_relaying, host.seconds())
        if action is Action.STOP:
            for worker in workers:
                worker.note_drain_end(host.seconds() - began)
            return
        if action is Action.CLOSE_LISTENERS and server is not None:
            await server.close_listeners()
            drain.note_closed(host.seconds())
            for each in members:
                each.announce_closed()
        await asyncio.sleep(POLL_SECONDS)


def _begin(worker: AsgiWorker, seconds: float) -> MemberOwners:
    owners = cast(MemberOwners, worker.owners)
    text = "{subject} is draining for up to {seconds:g} seconds; `kill -INT {pid}` stops it now"
    _log.warn(text, subject=owners.subject, seconds=seconds, pid=os.getpid())
    worker.is_draining = True
    owners.drain(seconds)
    return owners


def _warn_of_early_end(subject: str, reason: str) -> None:
    _log.warn("{subject} ends its drain, because {reason}", subject=subject, reason=reason)


_handlers: dict[asyncio.AbstractEventLoop, _SigtermHandler] = {}


@contextmanager
def drained_on_sigterm(worker: AsgiWorker, seconds: float) -> Iterator[None]:
    host = worker.host
    stop_log = worker.owners.table.shared.stop_log
    stop_log.drain = seconds
    # Servers show other programs' messages only from the level of warnings.
    _log.warn(
        "{subject} drains on SIGTERM, so its supervisor must allow {total:g} seconds for a stop",
        subject=worker.owners.subject,
        total=stop_log.grace_period,
    )
    if host.uvicorn is not None:
        _warn_of_server_options(host.uvicorn, worker.owners.subject)
    handler = _handlers.get(host.loop)
    if handler is None:
        handler = _SigtermHandler(host)
        handler.stack.enter_context(intercepting_sigterm(handler))
        _handlers[host.loop] = handler
    handler.workers[worker] = seconds
    try:
        yield
    finally:
        del handler.workers[worker]
        if not handler.workers:
            _handlers.pop(host.loop).stack.close()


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
