"""A request or a socket that has claimed a key."""

import asyncio
from types import SimpleNamespace

from tests.integrations.asgi.fakes import LoopTestCase
from tests.integrations.asgi.support import (
    ACCEPT,
    NEVER,
    RouterTestCase,
    a_moment,
    eventually,
    wait_for_disconnect,
)
from tests.selection import slow
from uring.integrations.asgi.claims import Claims, keep_for_caller


class ClaimTests(RouterTestCase):
    async def begin(self, path="/session", **options):
        @self.view
        async def session(scope, receive, send):
            self.owned = await asyncio.create_task(self.server.app.claim("new"))
            await send(ACCEPT)
            await wait_for_disconnect(receive)

        self.server = await self.worker(idle=0, **options)
        return await self.server.open_socket(path)

    async def assertKeptWhileOpen(self, socket):
        await a_moment()
        self.assertTrue(self.owned.is_held)
        socket.say({"type": "websocket.disconnect", "code": 1000})
        await self.released("new")

    async def test_a_socket_without_a_key_keeps_what_it_has_claimed_while_it_is_open(self):
        await self.assertKeptWhileOpen(await self.begin())

    @slow
    async def test_a_socket_with_a_key_keeps_what_it_has_claimed_while_it_is_open(self):
        await self.assertKeptWhileOpen(await self.begin("/rooms/k/session"))

    async def test_a_stop_neither_waits_for_the_claiming_socket_nor_interrupts_it(self):
        socket = await self.begin(shutdown_timeout=NEVER)
        self.server.signal()
        await self.released("new")
        self.assertEqual((socket.task.done(), socket.sent), (False, [ACCEPT]))

    async def test_a_loss_neither_waits_for_the_claiming_socket_nor_interrupts_it(self):
        socket = await self.begin()
        await self.revoke(self.server)
        await eventually(lambda: "end new" in self.events)
        self.assertEqual((socket.task.done(), socket.sent), (False, [ACCEPT]))

    async def test_a_task_that_outlives_its_request_does_not_keep_what_it_claims(self):
        @self.view
        async def detach(scope, receive, send):
            tasks.append(asyncio.create_task(worker.app.claim("new")))

        tasks = []
        worker = await self.worker(idle=0)
        await worker.request("/detach")
        await tasks[0]
        await self.released("new")


class NestingTests(LoopTestCase):
    def test_a_request_keeps_what_it_claims_after_a_nested_call_has_returned(self):
        events = []
        live = SimpleNamespace(
            add_claimer=lambda: events.append("kept"),
            remove_claimer=lambda: events.append("released"),
        )
        with Claims():
            with Claims():
                pass
            keep_for_caller(live)
            self.assertEqual(events, ["kept"])
        self.assertEqual(events, ["kept", "released"])
