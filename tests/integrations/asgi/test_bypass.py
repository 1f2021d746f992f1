"""A server that runs the inner application instead of the router serves nothing."""

from unittest.mock import patch

import httpx
from starlette.applications import Starlette
from starlette.middleware.gzip import GZipMiddleware
from starlette.testclient import TestClient

from tests.integrations.asgi.support import Conversation, RouterTestCase, Server
from tests.integrations.asgi.uvicorn_support import serving
from tests.selection import slow
from uring.integrations.asgi import bypass

ADVICE = "fastapi run -e MODULE:app"
OF_SERVER = {"asgi": {"version": "3.0", "spec_version": "2.0"}}
STARTED = {"type": "lifespan.startup.complete"}


class Protocols:
    """Like Channels' ProtocolTypeRouter, and like Django, it belongs to no known framework."""

    def __init__(self, **applications):
        self.applications = applications

    async def __call__(self, scope, receive, send):
        await self.applications[scope["type"]](scope, receive, send)


class BypassTests(RouterTestCase):
    def as_server(self):
        self.enterContext(patch.object(bypass, "_SERVERS", {"tests"}))

    async def run_lifespan(self, app, **scope):
        """Return the answer to the startup."""
        lifespan = Conversation(app, {"type": "lifespan", **scope}, {"type": "lifespan.startup"})
        answer = await lifespan.message(0)
        lifespan.say({"type": "lifespan.shutdown"})
        await lifespan
        return answer

    async def status(self, app, path="/"):
        return (await Server(app).request(path)).status

    async def test_a_server_cannot_start_the_inner_application(self):
        self.as_server()
        for api in Starlette(), Protocols():
            for _ in range(2):
                self.router(GZipMiddleware(api))
            answer = await self.run_lifespan(api, **OF_SERVER)
            self.assertEqual(answer["type"], "lifespan.startup.failed")
            self.assertIn(ADVICE, answer["message"])
        self.assertEqual(self.log.count(ADVICE), 2)

    async def test_a_server_without_a_lifespan_cannot_run_a_request_or_a_socket(self):
        self.as_server()
        api = Protocols(http=self.application("a"), websocket=self.application("a"))
        self.router(api)
        for call in Server(api).request("/"), Server(api).socket("/"):
            with self.assertRaisesRegex(RuntimeError, "assign the router to `application`"):
                await call
        self.assertEqual(self.calls, [])

    @slow
    async def test_uvicorn_is_known_as_a_server(self):
        api = Starlette()
        api.client = self.router(api).client
        with self.assertLogs("uvicorn.error") as logged:
            async with serving(api, lifespan="off") as server:
                self.assertEqual((await server.http.get("/")).status_code, 500)
        self.assertIn(ADVICE, "".join(logged.output))

    async def test_test_clients_can_run_the_inner_application(self):
        api = Starlette()
        self.router(api)
        # The test clients of Quart and Falcon state a spec_version.
        self.assertEqual(await self.run_lifespan(api, **OF_SERVER), STARTED)
        self.assertEqual(await self.status(api), 404)
        self.as_server()
        with TestClient(api) as client:
            self.assertEqual(client.get("/").status_code, 404)
        async with httpx.AsyncClient(transport=httpx.ASGITransport(api)) as client:
            self.assertEqual((await client.get("http://test/")).status_code, 404)
        self.assertEqual(self.log, "")

    async def test_a_served_router_leaves_its_application_unchanged(self):
        self.as_server()
        api = Starlette()
        first = self.router(api)
        await self.run_lifespan(api)
        for router in first, self.router(GZipMiddleware(api)):
            self.assertEqual(await self.run_lifespan(router, **OF_SERVER), STARTED)
        self.router(api)
        self.assertIs(type(api), Starlette)
        self.assertNotIn(ADVICE, self.log)

    async def test_a_router_without_a_lifespan_still_passes_on_requests_without_a_key(self):
        self.as_server()
        self.assertEqual(await self.status(self.router(Starlette())), 404)

    async def test_a_project_can_route_only_its_websockets(self):
        self.as_server()
        django = Protocols(http=self.application("django"))
        router = self.router(Protocols(websocket=self.application("sockets")))
        server = await self.serve(Protocols(http=django, websocket=router, lifespan=router))
        self.assertEqual((await server.request("/rooms/k")).text, "django")
        await server.open_socket("/rooms/k")
        self.assertEqual(self.events, ["start k"])

    async def test_the_http_half_of_a_routed_project_can_be_served_alone(self):
        self.as_server()
        django = Protocols(http=self.application("django"))
        self.router(Protocols(http=django))
        self.assertEqual(await self.status(django), 200)

    async def test_a_wrapped_wsgi_application_and_a_final_class_are_left_alone(self):
        class Wsgi:
            def __call__(self, environ, start_response): ...

        class Final(Protocols):
            def __init_subclass__(cls):
                raise TypeError("final")

        outer = Final()
        outer.app = Wsgi()
        self.router(outer)
        self.assertEqual((type(outer), type(outer.app)), (Final, Wsgi))
