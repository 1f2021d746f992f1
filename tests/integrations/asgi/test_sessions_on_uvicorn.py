"""Own sessions on a real uvicorn."""

import asyncio
import contextlib
import logging
import signal

import httpx

from tests.integrations.asgi.fakes import hang
from tests.integrations.asgi.session_support import SessionTestCase
from tests.integrations.asgi.support import NEVER, Server, body, eventually, start
from tests.integrations.asgi.uvicorn_support import serving
from tests.selection import slow
from uring.client.routers import drain, endings


class UvicornTests(SessionTestCase):
    def setUp(self):
        super().setUp()
        self.patch(endings, "GRACE_SECONDS", 0.01)
        self.patch(endings, "CANCELLED_SECONDS", 0.15)
        logging.getLogger("uvicorn").addHandler(self._log)
        self.addCleanup(logging.getLogger("uvicorn").removeHandler, self._log)

    @slow
    async def test_a_request_keeps_its_session_and_passes_its_exception_on(self):
        @self.view
        async def show(scope, receive, send):
            await send({**start(), "headers": [(b"id", dict(scope["headers"])[b"id"])]})
            await send(body())

        @self.view
        async def fail(scope, receive, send):
            raise ValueError("on purpose")

        router = self.router(self.application("a"), header="id")
        async with serving(router) as server:
            session = {"id": (await server.http.get("/show", headers={"id": "7"})).headers["id"]}
            response = await server.http.get("/show", headers=session)
            self.assertEqual(response.headers["id"], session["id"])
            await server.http.get("/fail", headers=session)
            self.assertRegex(self.log, "(?s)Exception in ASGI application.*on purpose")
            self.assertEqual(router._worker().owners._sessions.uses, {})

    @slow
    async def test_a_stop_closes_a_socket_and_refuses_later_requests(self):
        router = self.router(self.application("a"))
        async with serving(router) as server:
            cookie = (await server.http.get("/")).headers["set-cookie"].encode()
            socket = Server(router).socket("/", headers=[(b"cookie", cookie)])
            await socket.message(0)
            router._worker().stop()
            self.assertEqual((await socket.message(1))["code"], 1012)
            await router._worker().owners.stopping.finish()
            self.assertEqual((await server.http.get("/")).status_code, 503)

    async def test_a_stop_ends_every_response_and_does_not_wait_for_a_call_that_goes_on(self):
        @self.view
        async def stubborn(scope, receive, send):
            try:
                await hang()
            except asyncio.CancelledError:
                # uvicorn 0.30 announces a version of ASGI in which this raises.
                with contextlib.suppress(OSError):
                    await send(start())
                self.events.append("cancelled")
                await hang()

        @self.view
        async def stream(scope, receive, send):
            await send(start())
            try:
                await hang()
            finally:
                raise ValueError("in the cleanup")

        async with serving(self.router(self.application("a"), shutdown_timeout=0)) as server:
            await server.http.get("/")
            unanswered = asyncio.create_task(server.http.post("/stubborn"))
            begun = asyncio.create_task(server.http.get("/stream"))
            await eventually(lambda: len(self.calls) == 3)
            server.should_exit = True
            self.assertEqual((await unanswered).status_code, 502)
            with self.assertRaises(httpx.TransportError):
                await begun
            await server.task
        await eventually(lambda: self.events == ["cancelled"] and "in the cleanup" in self.log)
        self.assertNotIn("ASGI", self.log)

    async def test_a_stop_wakes_a_new_session_that_is_sending_to_a_stalled_client(self):
        @self.view
        async def stream(scope, receive, send):
            await send(start())
            (connection,) = server.server_state.connections
            connection.flow.pause_writing()
            await send(body(b"late"))
            self.events.append(connection.flow.write_paused)

        async with serving(self.router(self.application("a"), shutdown_timeout=0)) as server:
            async with server.http.stream("GET", "/stream"):
                server.should_exit = True
                await server.task
            self.assertEqual(self.events, [True])

    @slow
    async def test_a_drain_serves_a_session_and_stops_the_server_once_that_is_idle(self):
        self.patch(drain, "SETTLE_SECONDS", 0)
        signal.signal(signal.SIGTERM, lambda *_: None)  # uvicorn raises it again at its end
        router = self.router(self.application("a"), drain=NEVER, idle=NEVER)
        async with serving(router) as server:
            self.assertNotIn("connection", (await server.http.get("/")).headers)
            self.assertIs(signal.getsignal(signal.SIGTERM).__self__, server)
            self.assertRegex(router._worker().owners._membership.record.sockets, r"^\d+$")
            signal.raise_signal(signal.SIGTERM)
            await eventually(lambda: "is draining" in self.log)
            self.assertEqual((await server.http.get("/")).headers["connection"], "close")
            uvicorn = router._worker().host.uvicorn
            await uvicorn.close_listeners()
            with self.assertRaises(httpx.ConnectError):
                await server.http.get("/")
            self.assertEqual((uvicorn.is_accepting(), server.should_exit), (True, False))
            router._worker().owners._sessions.idle_since -= NEVER
            await server.task
            self.assertFalse(uvicorn.is_accepting())
