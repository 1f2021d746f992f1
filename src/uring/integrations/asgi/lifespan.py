"""Starts a router after its application, and stops it before."""

from contextlib import AbstractAsyncContextManager, AsyncExitStack

from uring.integrations.asgi.interface import App, Message, Receive, Scope, Send
from uring.utils.runtime.standard_log import StandardLog

_log = StandardLog()


class ServerLifespan:
    """Passes the lifespan's events on, and answers them if the application does not, like Django.

    :param running: The router runs while this context manager is entered.
    """

    def __init__(
        self, running: AbstractAsyncContextManager[object], receive: Receive, send: Send
    ) -> None:
        self._running = running
        self._receive = receive
        self._send = send
        self._stack = AsyncExitStack()
        self._received: set[str] = set()
        self._is_started = False
        self._error: Exception | None = None
        self._outcome: Message = {"type": "lifespan.shutdown.complete"}
        """The last message, which is held back until both the application and the router end."""

    @property
    def _has_failed(self) -> bool:
        return bool(self._outcome["type"] == "lifespan.startup.failed")

    async def run(self, app: App, scope: Scope) -> None:
        async with self._stack:
            try:
                await app(scope, self._receive_for_app, self._send_for_app)
            except Exception:
                if self._outcome["type"].endswith(".failed") and not self._is_serving:
                    await self._send(self._outcome)
                    raise
                if self._received:
                    _log.failure("the application's lifespan has failed")
            if not (self._is_started or self._has_failed):
                if not self._received:
                    await self._receive_for_app()
                await self._start()
            while self._is_serving:
                await self._receive_for_app()
        await self._send(self._outcome)
        if self._error is not None:  # Starlette's TestClient ignores the message, and would hang
            raise self._error

    @property
    def _is_serving(self) -> bool:
        return self._is_started and "lifespan.shutdown" not in self._received

    async def _receive_for_app(self) -> Message:
        if self._has_failed:  # the router has failed to start, so let the application clean up
            return {"type": "lifespan.shutdown"}
        message = await self._receive()
        self._received.add(message["type"])
        if message["type"] == "lifespan.shutdown":
            await self._stack.aclose()
        return message

    async def _send_for_app(self, message: Message) -> None:
        if not message["type"].startswith("lifespan."):
            raise RuntimeError(f"{message['type']!r} is no answer to a lifespan event")
        if message["type"] == "lifespan.startup.complete":
            await self._start()
        elif not self._has_failed:
            self._outcome = message

    async def _start(self) -> None:
        try:
            await self._stack.enter_async_context(self._running)
        except Exception as error:
            self._error = error
            text = f"the router cannot start: {error}"
            _log.error("{text}", text=text)  # not every server shows the message
            self._outcome = {"type": "lifespan.startup.failed", "message": text}
        else:
            self._is_started = True
            await self._send({"type": "lifespan.startup.complete"})
