"""The server's lifespan events, which start and stop a router."""

import asyncio
import socket
from contextlib import asynccontextmanager, nullcontext
from functools import partial

from fastapi import FastAPI, Request
from fastapi.testclient import TestClient

from contrib.cluster import free_ports
from tests.integrations.asgi.fakes import LoopTestCase, settle
from tests.integrations.asgi.support import NAME, Conversation, RouterTestCase, Server
from tests.selection import slow
from tests.support.servers import HOST
from uring.core.recipes.routers import workers_prefix
from uring.integrations.asgi import Router, SessionRouter
from uring.integrations.asgi.lifespan import ServerLifespan


class LifespanTestCase(RouterTestCase):
    def api(self, fails_at=None):
        @asynccontextmanager
        async def lifespan(app):
            self.events.append("startup")
            assert fails_at != "startup", "planned"
            yield {"home": app}
            self.events.append("shutdown")
            assert fails_at != "shutdown", "planned"

        api = FastAPI(lifespan=lifespan)

        @api.get("/rooms/{key}")
        def room(request: Request):
            assert request.app is request.state.home is api
            return request.state.owned.key

        api.get("/health")(lambda: "ok")
        return api

    def taken_address(self):
        (port,) = free_ports(1)
        self.enterContext(socket.create_server((HOST, port)))
        return f"{HOST}:{port}"


class ProtocolTests(LifespanTestCase):
    async def failed_startup(self, router):
        server = Server(router)
        self.servers.append(server)
        answer = await server.start()
        await asyncio.gather(server.lifespan.task, return_exceptions=True)
        self.assertEqual(server.lifespan.sent, [answer])
        self.assertEqual(answer["type"], "lifespan.startup.failed")
        self.assertEqual([each async for each in self.client.keys(workers_prefix(NAME))], [])
        return answer["message"]

    @slow
    async def test_keys_live_inside_the_applications_lifespan(self):
        worker = await self.worker(app=self.api())
        await worker.request("/rooms/k")
        self.assertEqual((await worker.shut_down()).sent[1], {"type": "lifespan.shutdown.complete"})
        self.assertEqual(self.events, ["startup", "start k", "end k", "shutdown"])
        self.assertEqual([each async for each in self.client.keys("routers/")], [])

    async def test_the_router_answers_for_an_application_that_raises_like_django(self):
        async def django(scope, receive, send):
            raise ValueError("Django can only handle ASGI/HTTP connections, not lifespan.")

        worker = await self.worker(app=django)
        self.assertEqual((await worker.shut_down()).sent[1], {"type": "lifespan.shutdown.complete"})
        self.assertEqual(self.log, "")

    async def test_the_router_answers_for_an_application_that_always_sends_a_response(self):
        async def hello(scope, receive, send):
            await send({"type": "http.response.start", "status": 200})

        worker = await self.worker(app=hello)
        self.assertEqual((await worker.shut_down()).sent[1], {"type": "lifespan.shutdown.complete"})

    async def test_a_failing_startup_is_reported_and_the_worker_never_joins(self):
        self.assertIn("planned", await self.failed_startup(self.router(self.api("startup"))))

    async def test_a_port_in_use_fails_the_startup_and_shuts_the_application_down(self):
        router = self.router(self.api(), listen=self.taken_address())
        self.assertIn("change listen=", await self.failed_startup(router))
        self.assertEqual(self.events, ["startup", "shutdown"])

    @slow
    async def test_a_failing_shutdown_is_reported_after_the_keys_have_ended(self):
        worker = await self.worker(app=self.api("shutdown"))
        await worker.app.claim("k")
        with self.assertRaises(AssertionError):
            await worker.shut_down()
        self.assertEqual(worker.lifespan.sent[1]["type"], "lifespan.shutdown.failed")
        self.assertEqual(self.events[2:], ["end k", "shutdown"])

    @slow
    async def test_add_middleware_gives_a_forwarded_request_the_owners_app(self):
        servers = []
        for api in (self.api(), self.api()):
            api.add_middleware(Router, NAME, key="/rooms/{key}")
            servers.append(await self.serve(api))
        self.assertEqual([(await each.request("/rooms/k")).text for each in servers], ['"k"'] * 2)

    async def test_a_second_startup_in_one_loop_fails_and_leaves_the_first_running(self):
        worker = await self.worker()
        second = Server(worker.app)
        self.assertIn("already running", (await second.start()).get("message", ""))
        with self.assertRaises(RuntimeError):
            await second.lifespan
        self.assertEqual((await worker.request("/rooms/k")).status, 200)

    async def test_a_request_during_the_applications_startup_or_shutdown_gets_503(self):
        @asynccontextmanager
        async def lifespan(app):
            responses.append(await server.request("/rooms/k"))
            yield
            responses.append(await server.request("/rooms/k"))

        for create in (partial(Router, key="/rooms/{key}"), partial(SessionRouter, cookie="s")):
            responses = []
            server = Server(create(FastAPI(lifespan=lifespan), NAME))
            await server.start()
            await server.shut_down()
            self.assertEqual([each.status for each in responses], [503, 503])
            self.assertIn("starts after", responses[0].text)
            with self.assertRaises(RuntimeError):
                await server.request("/rooms/k")

    async def test_the_shutdown_closes_a_client_that_the_router_has_created(self):
        async def record_close():
            await close()
            self.events.append("closed")

        router = Router(self.application("a"), NAME, key="/rooms/{key}")
        close = router.client.close
        self.patch(router.client, "close", record_close)
        await (await self.serve(router)).shut_down()
        self.assertEqual(self.events, ["closed"])


class EventTests(LoopTestCase):
    async def begin(self, app, *events):
        async def run(scope, receive, send):
            await ServerLifespan(nullcontext(), receive, send).run(app, scope)

        lifespan = Conversation(run, {"type": "lifespan"}, *events)
        await settle()
        return lifespan

    async def test_the_router_waits_for_the_startup_although_the_application_does_not(self):
        lifespan = await self.begin(lambda *_: asyncio.sleep(0))
        self.assertEqual(lifespan.sent, [])
        lifespan.say({"type": "lifespan.startup"})
        self.assertEqual(await lifespan.message(0), {"type": "lifespan.startup.complete"})

    async def test_an_exception_after_the_application_has_received_an_event_is_logged(self):
        async def app(scope, receive, send):
            await receive()
            raise KeyError("planned")

        await self.begin(app, {"type": "lifespan.startup"})
        self.assertIn("planned", self.log)

    async def test_a_response_to_a_lifespan_event_never_reaches_the_server(self):
        async def app(scope, receive, send):
            await send({"type": "http.response.start", "status": 200})

        lifespan = await self.begin(
            app, {"type": "lifespan.startup"}, {"type": "lifespan.shutdown"}
        )
        self.assertEqual(
            [each["type"] for each in lifespan.sent],
            ["lifespan.startup.complete", "lifespan.shutdown.complete"],
        )


class TestClientTests(LifespanTestCase):
    @slow
    def test_one_router_works_in_one_with_block_after_another(self):
        app = Router(self.api(), NAME, key="/rooms/{key}", lifespan=self.lifespan)
        for _ in range(2):
            with TestClient(app) as client:
                self.assertEqual(client.get("/rooms/k").json(), "k")
        self.assertEqual(self.events, ["startup", "start k", "end k", "shutdown"] * 2)

    @slow
    def test_two_clients_of_one_router_are_two_workers(self):
        app = Router(self.api(), NAME, key="/rooms/{key}", lifespan=self.lifespan)
        with TestClient(app) as first, TestClient(app) as second:
            self.assertEqual([it.get("/rooms/k").json() for it in (first, second)], ["k", "k"])
            self.assertEqual(self.events.count("start k"), 1)

    @slow
    def test_a_socket_works(self):
        app = Router(self.application("a"), NAME, key="/rooms/{key}")
        with TestClient(app) as client, client.websocket_connect("/rooms/k") as connection:
            connection.send_text("hello")
            self.assertEqual(connection.receive_text(), "hello")

    def test_without_with_a_request_with_a_key_names_the_fix(self):
        client = TestClient(Router(self.api(), NAME, key="/rooms/{key}"))
        self.assertEqual(client.get("/health").json(), "ok")
        self.assertIn(
            "with TestClient", str(self.assertRaises(RuntimeError, client.get, "/rooms/k"))
        )

    def test_a_mounted_router_names_the_fix(self):
        outer = FastAPI()
        outer.mount("/inner", Router(self.api(), NAME, key="/rooms/{key}"))
        with TestClient(outer) as client:
            error = self.assertRaises(RuntimeError, client.get, "/inner/rooms/k")
        self.assertIn("outermost", str(error))

    async def test_a_router_that_cannot_start_raises_as_a_test_client_needs(self):
        """Starlette's client ignores the message, and would wait forever for the shutdown."""
        server = Server(self.router(self.api(), listen=self.taken_address()))
        await server.start()
        with self.assertRaises(OSError):
            await server.lifespan
