"""A call of the application, as its key sees it."""

import asyncio

from tests.integrations.asgi.fakes import (
    FakeKey,
    LoopTestCase,
    hang,
    http_scope,
    settle,
    socket_scope,
)
from tests.integrations.asgi.support import ACCEPT, start, wait_for_disconnect
from tests.integrations.asgi.thread_support import Blocker, run_in_executor
from uring.integrations.asgi.call import AppCall


class CallTestCase(LoopTestCase):
    async def begin(self, app, scope=None):
        self.incoming = asyncio.Queue()
        self.endings = []
        self.key = FakeKey()
        self.call = AppCall(scope or http_scope(), self.incoming.get, asyncio.Queue().put)
        self.call.on_end = self.endings.append
        self.call.task = asyncio.create_task(self.call.run(app, self.key.admit("k", self.call)))
        await settle()


class EndingTests(CallTestCase):
    async def test_a_call_ends_once_although_it_is_interrupted_twice(self):
        await self.begin(hang)
        self.call.interrupt()
        self.call.interrupt()
        self.assertEqual((self.endings, self.key.interrupted), ([None], [self.call]))

    async def test_the_close_code_1012_interrupts_a_call(self):
        async def app(scope, receive, send):
            await send(ACCEPT)
            await wait_for_disconnect(receive)
            await hang()

        await self.begin(app, socket_scope())
        self.incoming.put_nowait({"type": "websocket.disconnect", "code": 1012})
        await settle()
        self.assertEqual(self.key.interrupted, [self.call])


class AcceptanceTests(CallTestCase):
    async def is_wanted_after(self, method, status):
        await self.begin(lambda scope, receive, send: send(start(status)), http_scope(method))
        return self.key.is_wanted

    async def test_only_a_success_that_is_no_preflight_accepts_the_key(self):
        self.assertTrue(await self.is_wanted_after("GET", 200))
        self.assertFalse(await self.is_wanted_after("GET", 403))
        self.assertFalse(await self.is_wanted_after("OPTIONS", 200))


class AbandonedThreadTests(CallTestCase):
    async def begin_view(self):
        async def like_django(scope, receive, send):
            view = asyncio.create_task(run_in_executor(self.blocker.write))
            try:
                await wait_for_disconnect(receive)
            finally:
                view.cancel()

        self.blocker = Blocker(self, [])
        await self.begin(like_django)
        await self.blocker.begun()

    async def assertKeptUntilTheThreadReturns(self):
        await settle()
        uses = list(self.key.uses)
        self.blocker.release()
        await self.call.task
        self.assertEqual((uses, self.key.uses), ([self.call], []))

    async def test_an_interrupted_call_keeps_its_key_until_its_thread_returns(self):
        await self.begin_view()
        self.call.interrupt()
        await self.assertKeptUntilTheThreadReturns()

    async def test_a_call_whose_client_has_left_keeps_its_vnode_until_its_thread_returns(self):
        await self.begin_view()
        self.key.vnode = 0
        self.incoming.put_nowait({"type": "http.disconnect"})
        await self.assertKeptUntilTheThreadReturns()

    async def test_a_cancelled_call_keeps_its_key_until_its_thread_returns(self):
        await self.begin_view()
        self.call.cancel()
        await settle()
        try:
            self.assertEqual(self.call.kind, "background")
            self.call.cancel()  # this one must not end the wait for the thread
            await self.assertKeptUntilTheThreadReturns()
        finally:
            self.blocker.release()  # the loop's shutdown waits for the thread
