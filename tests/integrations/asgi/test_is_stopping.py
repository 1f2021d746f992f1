"""What an application sees of its router's stop."""

import asyncio
import signal

from fastapi.testclient import TestClient

from tests.integrations.asgi.ring_support import RingRouterTestCase
from tests.integrations.asgi.session_support import SessionTestCase
from tests.integrations.asgi.support import NEVER, RouterTestCase, body, eventually, start
from tests.integrations.asgi.uvicorn_support import serving
from tests.selection import slow


class EveryRouter:
    async def start_worker(self):
        return await self.worker()

    def handle_signals(self):
        """Stand in for a server other than uvicorn, which has its own handlers."""
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, lambda number, frame: None)

    async def test_it_is_true_in_any_thread_from_the_signal_until_after_the_stop(self):
        self.handle_signals()
        server = await self.start_worker()
        router = server.app
        self.assertIs(router.is_stopping, False)
        self.assertIs(await asyncio.to_thread(lambda: router.is_stopping), False)
        signal.raise_signal(signal.SIGTERM)
        await eventually(lambda: router.is_stopping)
        self.assertIs(await asyncio.to_thread(lambda: router.is_stopping), True)
        await server.shut_down()
        self.assertIs(router.is_stopping, True)
        self.assertIs(await asyncio.to_thread(lambda: router.is_stopping), True)

    async def test_it_is_true_after_a_shutdown_and_false_after_another_start(self):
        server = await self.start_worker()
        await server.shut_down()
        self.assertIs(server.app.is_stopping, True)
        await self.serve(server.app)
        self.assertIs(server.app.is_stopping, False)

    async def test_it_cannot_be_set(self):
        server = await self.start_worker()
        self.assertRaises(AttributeError, setattr, server.app, "is_stopping", True)


class RouterWithDrain(EveryRouter):
    async def test_it_is_false_during_a_drain_until_sigint(self):
        self.handle_signals()
        server = await self.worker(drain=NEVER, successor_timeout=NEVER, idle=NEVER)
        await server.request("/rooms/k", "POST")
        signal.raise_signal(signal.SIGTERM)
        await eventually(lambda: "is draining" in self.log)
        await server.request("/rooms/k", "POST")
        self.assertIs(server.app.is_stopping, False)
        signal.raise_signal(signal.SIGINT)
        await eventually(lambda: server.app.is_stopping)

    async def test_it_becomes_true_when_the_drain_ends(self):
        self.handle_signals()
        server = await self.worker(drain=0.01)
        signal.raise_signal(signal.SIGTERM)
        await eventually(lambda: server.app.is_stopping)

    async def test_a_request_sees_that_uvicorn_exits_without_a_signal(self):
        @self.view
        async def wait(scope, receive, send):
            self.events.append(router.is_stopping)
            server.should_exit = True
            await eventually(lambda: router.is_stopping)
            await send(start())
            await send(body(b"stopping"))

        router = self.router(self.application("a"))
        async with serving(router) as server:
            self.assertEqual((await server.http.get("/wait")).text, "stopping")
        self.assertEqual(self.events, [False])


class RouterWithKeys(EveryRouter):
    async def test_a_task_sees_the_stop_and_returns_without_being_cancelled(self):
        @self.view
        async def work(scope, receive, send):
            owned = scope["state"]["owned"]
            self.assertIs(owned.is_stopping, False)
            self.task = owned.spawn(eventually(lambda: owned.is_stopping))
            await send(start())
            await send(body())

        server = await self.start_worker()
        self.assertEqual((await server.request("/rooms/k/work")).status, 200)
        await server.shut_down()
        self.assertIs(self.task.result(), True)


class RouterTests(RouterWithDrain, RouterWithKeys, RouterTestCase):
    async def test_it_is_false_in_each_startup_and_true_in_each_shutdown_of_the_application(self):
        async def app(scope, receive, send):
            for _ in ("startup", "shutdown"):
                message = await receive()
                self.events.append(router.is_stopping)
                await send({"type": f"{message['type']}.complete"})

        router = self.router(app)
        self.assertIs(router.is_stopping, False)
        for _ in range(2):
            await (await self.serve(router)).shut_down()
        self.assertEqual(self.events, [False, True, False, True])

    async def test_a_released_key_is_not_stopping(self):
        owned = await (await self.worker()).app.claim("k")
        owned.release()
        await self.released("k")
        self.assertIs(owned.is_stopping, False)

    @slow
    def test_each_loop_sees_its_own_stop_and_other_threads_see_the_last_one(self):
        router = self.router(self.application("a"))

        def seen():
            in_loops = [each.portal.call(lambda: router.is_stopping) for each in (first, second)]
            return [*in_loops, router.is_stopping]

        with TestClient(router) as first, TestClient(router) as second:
            self.assertEqual(seen(), [False, False, False])
            first.portal.call(lambda: router._worker().stop())
            self.assertEqual(seen(), [True, False, False])
            second.portal.call(lambda: router._worker().stop())
            self.assertEqual(seen(), [True, True, True])
        self.assertIs(router.is_stopping, True)
        with TestClient(router):
            self.assertIs(router.is_stopping, False)


class SessionRouterTests(RouterWithDrain, SessionTestCase):
    pass


class RingRouterTests(RouterWithKeys, RingRouterTestCase):
    async def start_worker(self):
        return await self.worker("a")
