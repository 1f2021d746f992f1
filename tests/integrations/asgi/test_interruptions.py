"""What the client and the application see when a key is lost, or one of them goes away."""

import asyncio
import threading

from fastapi import FastAPI

from tests.integrations.asgi.support import (
    ACCEPT,
    RouterTestCase,
    a_moment,
    body,
    eventually,
    start,
)
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.integrations.asgi.exchange import BrokenResponse

DISCONNECT = {"type": "http.disconnect"}


class Cases:
    is_forwarded = False

    async def begin(self, **options):
        self.owner, other = await self.pair(**options)
        return other if self.is_forwarded else self.owner

    @slow
    async def test_a_request_whose_key_is_lost_gets_502_and_is_not_retried(self):
        received = []

        @self.view
        async def wait(scope, receive, send):
            received.extend([await receive(), await receive()])
            await send(start())
            await send(body(b"too late"))

        request = (await self.begin()).request("/rooms/k/wait")
        await eventually(lambda: self.calls)
        await self.revoke(self.owner)
        self.assertEqual((await request).status, 502)
        await eventually(lambda: "end k" in self.events)
        self.assertEqual((len(self.calls), received[1]), (1, DISCONNECT))
        self.assertNotIn("too late", request.text)

    @slow
    async def test_nothing_is_sent_once_the_lease_has_run_out(self):
        @self.view
        async def pause(scope, receive, send):
            # As after a pause, the lease has run out, and no timer has fired yet.
            self.owned._live._lease = type("Expired", (), {"seconds_left": 0})
            await send(start())
            await send(body(b"acknowledged"))

        self.assertEqual((await (await self.begin()).request("/rooms/k/pause")).status, 502)

    async def test_nothing_is_received_once_the_lease_has_run_out(self):
        @self.view
        async def pause(scope, receive, send):
            self.owned._live._lease = type("Expired", (), {"seconds_left": 0})
            received.append(await receive())

        received = []
        await (await self.begin()).request("/rooms/k/pause", "POST", b"a command")
        await eventually(lambda: received)
        self.assertEqual(received, [DISCONNECT])

    @slow
    async def test_a_stream_whose_key_is_lost_does_not_look_complete(self):
        @self.view
        async def stream(scope, receive, send):
            await send(start())
            await send(body(b"first", True))
            while await receive() != DISCONNECT:
                pass
            await send(body(b"last"))

        request = (await self.begin()).request("/rooms/k/stream")
        await request.message(1)
        await self.revoke(self.owner)
        with self.assertRaises(BrokenResponse):
            await request
        self.assertEqual(request.text, "first")

    @slow
    async def test_a_socket_whose_key_is_lost_closes_with_1012(self):
        socket = await (await self.begin()).open_socket("/rooms/k")
        await self.revoke(self.owner)
        self.assertEqual((await socket).sent[1:], [{"type": "websocket.close", "code": 1012}])
        await eventually(lambda: "end k" in self.events)

    @slow
    async def test_a_lost_lease_names_a_key_and_silent_for(self):
        await (await self.begin()).request("/rooms/k")
        await self.revoke(self.owner)
        await eventually(lambda: "and so 1 keys, such as 'k'" in self.log)
        self.assertIn("raise silent_for", self.log)

    @slow
    async def test_a_lost_key_starts_again_for_the_next_request(self):
        entry = await self.begin()
        await entry.request("/rooms/k")
        await self.revoke(self.owner)
        await eventually(lambda: not self.owned.is_held)
        self.assertEqual((await entry.request("/rooms/k")).status, 200)
        self.assertEqual(self.events, ["start k", "end k", "start k"])

    async def check_that_the_lifespan_waits_for_a_thread(self, create_app, interrupt):
        has_begun, may_end = threading.Event(), threading.Event()

        def view():
            has_begun.set()
            may_end.wait(WAIT_SECONDS)
            self.events.append("view returned")

        request = (await self.begin(app=create_app(view))).request("/rooms/k")
        await eventually(has_begun.is_set)
        await interrupt(request)
        self.owner.signal()
        await a_moment()
        may_end.set()
        await eventually(lambda: len(self.events) == 3)
        self.assertEqual(self.events, ["start k", "view returned", "end k"])

    @slow
    async def test_the_servers_cancellation_does_not_end_a_key_under_a_view_in_a_thread(self):
        async def cancel(request):
            request.task.cancel()
            await asyncio.wait([request.task])
            self.assertTrue(request.task.cancelled())

        await self.check_that_the_lifespan_waits_for_a_thread(_fastapi, cancel)

    @slow
    async def test_a_lost_key_ends_only_after_its_view_in_a_thread(self):
        async def revoke(request):
            await self.revoke(self.owner)
            self.assertEqual((await request).status, 502)

        await self.check_that_the_lifespan_waits_for_a_thread(_fastapi, revoke)

    @slow
    async def test_a_stalled_reader_does_not_keep_a_lost_key(self):
        @self.view
        async def flood(scope, receive, send):
            await send(start())
            while scope["state"]["owned"].is_held:
                await send(body(bytes(1 << 16), True))

        request = (await self.begin()).request("/rooms/k/flood")
        request.is_reading.clear()
        await eventually(lambda: self.calls)
        await self.revoke(self.owner)
        await eventually(lambda: "end k" in self.events)
        request.task.cancel()

    @slow
    async def test_sending_to_a_socket_whose_key_is_lost_raises_oserror(self):
        raised = []

        @self.view
        async def talk(scope, receive, send):
            await send(ACCEPT)
            while (await receive())["type"] != "websocket.disconnect":
                pass
            try:
                await send({"type": "websocket.send", "text": "late"})
            except OSError as error:
                raised.append(error)

        await (await self.begin()).open_socket("/rooms/k/talk")
        await self.revoke(self.owner)
        await eventually(lambda: raised)

    @slow
    async def test_a_failure_reaches_the_server_and_leaves_the_key(self):
        @self.view
        async def fail(scope, receive, send):
            raise KeyError("planned")

        entry = await self.begin()
        with self.assertRaises(Exception) as raised:
            await entry.request("/rooms/k/fail")
        self.assertIn("planned", str(raised.exception))
        self.assertEqual((await entry.request("/rooms/k")).text, "a")
        self.assertEqual(self.events, ["start k"])


def _fastapi(view):
    api = FastAPI()
    api.get("/rooms/{key}")(view)
    return api


class OnTheOwnerTests(Cases, RouterTestCase):
    pass


class ThroughAnotherWorkerTests(Cases, RouterTestCase):
    is_forwarded = True
