"""A connection between workers serves one client after another, and keeps them apart."""

import asyncio
from types import MappingProxyType

from tests.integrations.asgi.support import (
    ACCEPT,
    Conversation,
    RouterTestCase,
    a_moment,
    body,
    eventually,
    start,
    wait_for_disconnect,
)
from tests.selection import slow
from uring.client.routers import links
from uring.integrations.asgi import relay

TEXT = {"type": "websocket.send", "text": "news"}


def piece(data, has_more=True):
    return {"type": "http.request", "body": data, "more_body": has_more}


class RelayTestCase(RouterTestCase):
    async def begin(self):
        self.owner, self.entry = await self.pair()
        await self.entry.request("/rooms/k")
        (self.pool,) = self.entry.app._worker()._pools._pools.values()
        (self.link,) = self.pool._idle

    def upload(self, path, *pieces):
        scope = self.entry._scope("http", path, {"method": "POST"})
        return Conversation(self.entry.app, scope, *pieces)


class ReuseTests(RelayTestCase):
    def add_views(self):
        self.may_respond = asyncio.Event()

        @self.view
        async def peek(scope, receive, send):
            await receive()
            await self.may_respond.wait()
            await send(start(413))
            await send(body())

        @self.view
        async def echo(scope, receive, send):
            message = await receive()
            await send(start())
            await send(body(message["body"]))

    @slow
    async def test_a_connection_with_an_unfinished_upload_is_not_reused(self):
        self.add_views()
        await self.begin()
        self.may_respond.set()
        self.assertEqual((await self.upload("/rooms/k/peek", piece(b"secret"))).status, 413)
        self.assertTrue(self.link.is_closed)

    @slow
    async def test_the_unread_rest_of_a_body_does_not_reach_the_next_request(self):
        self.add_views()
        await self.begin()
        (inbound,) = self.owner.app._worker()._inbound
        first = self.upload("/rooms/k/peek", piece(b"public"), piece(b"secret", False))
        await eventually(lambda: inbound.link._frames)
        await a_moment()
        self.may_respond.set()
        await first
        self.assertEqual(list(self.pool._idle), [self.link])
        self.assertEqual((await self.upload("/rooms/k/echo", piece(b"own", False))).text, "own")

    @slow
    async def test_a_connection_that_has_carried_a_socket_is_not_reused(self):
        @self.view
        async def brief(scope, receive, send):
            await send(ACCEPT)
            await receive()

        await self.begin()
        await self.entry.socket("/rooms/k/brief")
        self.assertTrue(self.link.is_closed)

    @slow
    async def test_an_idle_connection_on_which_a_frame_arrives_is_closed(self):
        await self.begin()
        (inbound,) = self.owner.app._worker()._inbound
        inbound.link.send(links.Event(start(500)))
        await eventually(lambda: self.link.is_closed)
        self.assertEqual((await self.entry.request("/rooms/k")).status, 200)

    async def test_a_socket_that_is_accepted_after_its_client_has_left_harms_no_other(self):
        @self.view
        async def late(scope, receive, send):
            await send(ACCEPT)

        async def refuse(message):
            raise OSError("the client has left")

        self.patch(relay, "GONE_SECONDS", 0.1)
        await self.begin()
        scope = self.entry._scope("websocket", "/rooms/k/late", {})
        await self.entry.app(scope, asyncio.Event().wait, refuse)
        socket = await self.entry.open_socket("/rooms/k")
        await a_moment()
        socket.say({"type": "websocket.receive", "text": "here"})
        self.assertEqual((await socket.message(1)).get("text"), "here")


class DisconnectTests(RelayTestCase):
    def say_much_and_leave(self, socket):
        socket.say(*[{"type": "websocket.receive", "bytes": bytes(1000)}] * 600)
        socket.say({"type": "websocket.disconnect", "code": 1000})

    @slow
    async def test_sending_fails_although_the_disconnect_is_behind_unread_messages(self):
        @self.view
        async def tick(scope, receive, send):
            await send(ACCEPT)
            try:
                while True:
                    await send(TEXT)
                    await asyncio.sleep(0.01)
            except OSError:
                self.events.append("refused")

        self.patch(relay, "GONE_SECONDS", 0.05)
        await self.begin()
        self.say_much_and_leave(await self.entry.open_socket("/rooms/k/tick"))
        await eventually(lambda: "refused" in self.events)

    @slow
    async def test_a_slow_reader_gets_all_messages_and_the_close_code(self):
        @self.view
        async def read(scope, receive, send):
            await receive()
            await send(ACCEPT)
            await a_moment()
            while (message := await receive())["type"] == "websocket.receive":
                received.append(message)
            received.append(message["code"])

        received = []
        self.patch(relay, "GONE_SECONDS", 0.05)
        await self.begin()
        socket = await self.entry.open_socket("/rooms/k/read")
        self.say_much_and_leave(socket)
        await socket
        await eventually(lambda: len(received) == 601)
        self.assertEqual((received[-1], socket.sent), (1000, [ACCEPT]))

    @slow
    async def test_a_request_ends_once_its_silent_owner_has_lost_its_lease(self):
        @self.view
        async def wait(scope, receive, send):
            await wait_for_disconnect(receive)

        await self.begin()
        request = self.entry.request("/rooms/k/wait")
        await eventually(lambda: len(self.calls) == 2)
        lease, _ = await self.registration(self.owner)
        self.entry.app._worker()._pools.cut(lease)
        self.assertEqual((await request).status, 502)

    @slow
    async def test_a_goodbye_is_not_reported_as_a_stop(self):
        await self.begin()
        request = links.Request("k", False, 1, {"type": "http", "path": "/", "headers": []})
        (inbound,) = self.owner.app._worker()._inbound
        link = self.pool.take_idle()
        inbound.retire()
        refusal = await relay.Relay(request.scope, None, None, self.pool, link).run(request, None)
        self.assertEqual(refusal.text, "the key's owner cannot be reached")


class ConversionTests(RelayTestCase):
    @slow
    async def test_subclasses_of_builtin_types_arrive_as_those_types(self):
        class Html(bytes):
            pass

        class Buffer(bytearray):
            pass

        @self.view
        async def unusual(scope, receive, send):
            await send(MappingProxyType({**start(), "headers": [(b"x", Html(b"y"))]}))
            await send(body(Html(b"a"), True))
            await send(body(Buffer(b"b")))

        await self.begin()
        response = await self.entry.request("/rooms/k/unusual")
        self.assertEqual((response.headers, response.text), ({b"x": b"y"}, "ab"))
