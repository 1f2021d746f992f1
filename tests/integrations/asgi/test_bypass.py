"""A server that runs the inner application instead of the router does not start."""

import sys
from unittest.mock import patch

from starlette.applications import Starlette
from starlette.middleware.gzip import GZipMiddleware

from tests.integrations.asgi.support import Conversation, RouterTestCase
from uring.integrations.asgi.bypass import refuse_bypass

ADVICE = "fastapi run -e MODULE:app"
OF_SERVER = {"asgi": {"version": "3.0", "spec_version": "2.0"}}
STARTED = {"type": "lifespan.startup.complete"}


class BypassTests(RouterTestCase):
    async def run_lifespan(self, app, **scope):
        """Return the answer to the startup."""
        lifespan = Conversation(app, {"type": "lifespan", **scope}, {"type": "lifespan.startup"})
        answer = await lifespan.message(0)
        lifespan.say({"type": "lifespan.shutdown"})
        await lifespan
        return answer

    async def test_a_server_cannot_start_the_inner_application(self):
        api = Starlette()
        for _ in range(2):
            self.router(GZipMiddleware(api))
        answer = await self.run_lifespan(api, **OF_SERVER)
        self.assertEqual(answer["type"], "lifespan.startup.failed")
        self.assertIn(ADVICE, answer["message"])
        self.assertEqual(self.log.count(ADVICE), 1)

    async def test_test_clients_can_start_the_inner_application(self):
        api = Starlette()
        self.router(api)
        self.assertEqual(await self.run_lifespan(api), STARTED)
        # The scope of async-asgi-testclient.
        self.assertEqual(await self.run_lifespan(api, asgi={"version": "3.0"}), STARTED)
        self.assertEqual(self.log, "")

    async def test_a_server_can_start_any_router_also_after_a_test_of_the_inner_application(self):
        api = Starlette()
        first = self.router(api)
        await self.run_lifespan(api)
        for router in first, self.router(GZipMiddleware(api)):
            self.assertEqual(await self.run_lifespan(router, **OF_SERVER), STARTED)
        self.assertNotIn(ADVICE, self.log)

    async def test_an_application_that_has_started_can_be_wrapped(self):
        api = Starlette()
        await self.serve(api)
        worker = await self.serve(self.router(api))
        self.assertEqual((await worker.request("/rooms/k")).status, 404)

    async def test_a_router_needs_no_starlette(self):
        with patch.dict(sys.modules, {"starlette.applications": None}):
            refuse_bypass(self.application("a"), "Router")
        self.assertEqual(self.log, "")
