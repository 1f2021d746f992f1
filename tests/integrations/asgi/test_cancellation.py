"""The cancellation of interrupted calls whose application does not cooperate."""

import asyncio
import contextlib
import time

from starlette.websockets import WebSocketDisconnect

from tests.integrations.asgi.support import (
    ACCEPT,
    NEVER,
    RouterTestCase,
    a_moment,
    body,
    change_options,
    eventually,
    start,
    wait_for_disconnect,
)
from tests.integrations.asgi.thread_support import WAYS, Blocker
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client.routers import endings
from uring.integrations.asgi.exchange import BrokenResponse

TEXT = {"type": "websocket.send", "text": "news"}


class Cases:
    is_forwarded = False

    def setUp(self):
        super().setUp()
        self.patch(endings, "POLL_SECONDS", 0.01)
        self.patch(endings, "LOST_SECONDS", NEVER)
        self.may_end = asyncio.Event()

    def end_grace(self):
        self.patch(endings, "GRACE_SECONDS", 0.01)

    async def hang(self):
        self.events.append("hangs")
        self.end_grace()
        try:
            await self.may_end.wait()
        except asyncio.CancelledError:
            self.events.append("cancelled")
            raise

    async def call(self, view, method="GET", **options):
        """Start a call of ``view``.  The method "SOCKET" opens a WebSocket."""
        self._views["view"] = view
        self.owner, other = await self.pair(**options)
        self.events.clear()
        entry = other if self.is_forwarded else self.owner
        path = "/rooms/k/view"
        call = entry.socket(path) if method == "SOCKET" else entry.request(path, method)
        await eventually(lambda: self.calls)
        return call

    async def lose_key(self, call):
        self.owned._live.lose()
        with contextlib.suppress(BrokenResponse):
            await call

    async def assertCancelled(self):
        await eventually(lambda: "end k" in self.events)
        self.assertEqual(self.events[-2:], ["cancelled", "end k"])
        self.assertNotIn("Traceback", self.log)

    async def assertLeftAlone(self):
        await a_moment()
        self.assertEqual(self.events, ["hangs"])
        self.may_end.set()
        await eventually(lambda: "end k" in self.events)

    @slow
    async def test_a_socket_that_never_receives_is_cancelled(self):
        async def view(scope, receive, send):
            await send(ACCEPT)
            await self.hang()

        await self.lose_key(await self.call(view, "SOCKET"))
        await self.assertCancelled()

    @slow
    async def test_a_long_poll_is_cancelled(self):
        await self.lose_key(await self.call(lambda *_: self.hang()))
        await self.assertCancelled()

    @slow
    async def test_a_stream_that_waits_for_nothing_lets_the_loop_run_and_is_cancelled(self):
        async def view(scope, receive, send):
            await send(start())
            scope["state"]["owned"]._live.lose()
            deadline = time.monotonic() + WAIT_SECONDS / 2
            try:
                while time.monotonic() < deadline:
                    await send(body(b"more", True))
            except asyncio.CancelledError:
                self.events.append("cancelled")

        self.end_grace()
        await self.lose_key(await self.call(view))
        await self.assertCancelled()

    @slow
    async def test_a_discarded_message_does_not_suspend_its_sender(self):
        """Starlette would cancel a stream there, and leave its generator to the collector."""

        async def view(scope, receive, send):
            await wait_for_disconnect(receive)
            asyncio.get_running_loop().call_soon(self.events.append, "next turn")
            await send(start())
            self.events.append("sent")

        (await self.call(view)).say({"type": "http.disconnect"})
        await eventually(lambda: len(self.events) == 2)
        self.assertEqual(self.events, ["sent", "next turn"])

    @slow
    async def test_a_post_is_not_cancelled(self):
        await self.lose_key(await self.call(lambda *_: self.hang(), "POST"))
        await self.assertLeftAlone()

    @slow
    async def test_a_post_that_begins_to_stream_after_its_interruption_is_cancelled(self):
        async def view(scope, receive, send):
            await eventually(lambda: not self.owned.is_held)
            await send(start())
            await self.hang()

        await self.lose_key(await self.call(view, "POST"))
        await self.assertCancelled()

    @slow
    async def test_background_work_is_not_cancelled(self):
        async def view(scope, receive, send):
            await send(start())
            await send(body())
            await self.hang()

        await self.lose_key(await self.call(view))
        await self.assertLeftAlone()

    @slow
    async def test_background_work_is_not_cancelled_although_its_response_was_discarded(self):
        async def view(scope, receive, send):
            scope["state"]["owned"]._live.lose()
            await send(start())
            await send(body())
            await self.hang()

        self.assertEqual((await (await self.call(view))).status, 502)
        await self.assertLeftAlone()

    @slow
    async def test_a_call_that_has_received_its_disconnect_is_cancelled_only_after_timeout(self):
        async def view(scope, receive, send):
            await wait_for_disconnect(receive)
            await self.hang()

        await self.lose_key(await self.call(view))
        await a_moment()
        self.assertEqual(self.events, ["hangs"])
        change_options(self.owner, timeout=0.3)
        await self.assertCancelled()

    @slow
    async def test_a_handler_whose_message_was_refused_may_clean_up(self):
        async def view(scope, receive, send):
            await send(ACCEPT)
            with contextlib.suppress(OSError):
                while True:
                    await send(TEXT)
                    await asyncio.sleep(0.001)
            await self.hang()

        await self.lose_key(await self.call(view, "SOCKET"))
        await self.assertLeftAlone()

    @slow
    async def test_a_handler_that_has_closed_its_socket_may_clean_up(self):
        async def view(scope, receive, send):
            await send(ACCEPT)
            await send({"type": "websocket.close", "code": 1000})
            await self.hang()

        await self.lose_key(await self.call(view, "SOCKET"))
        await self.assertLeftAlone()

    @slow
    async def test_a_refused_broadcast_tells_the_sockets_handler_nothing(self):
        async def view(scope, receive, send):
            await send(ACCEPT)
            sends.append(send)
            await self.hang()

        sends = []
        socket = await self.call(view, "SOCKET")
        await eventually(lambda: sends)
        self.owned._live.lose()
        with self.assertRaises(OSError):
            await sends[0](TEXT)
        await socket
        await self.assertCancelled()

    @slow
    async def test_a_call_is_cancelled_only_once_its_thread_has_returned(self):
        async def view(scope, receive, send):
            try:
                await WAYS["a child task"](blocker.write)
                await asyncio.sleep(NEVER)
            except asyncio.CancelledError:
                self.events.append("cancelled")

        self.end_grace()
        blocker = Blocker(self, self.events)
        call = await self.call(view)
        await blocker.begun()
        await self.lose_key(call)
        await a_moment()
        blocker.release()
        await self.assertCancelled()
        self.assertEqual(self.events, ["written", "cancelled", "end k"])

    @slow
    async def test_an_endless_series_of_threads_is_cancelled_and_its_last_one_awaited(self):
        def write():
            self.events.append("writes")
            time.sleep(0.05)
            self.events.append("written")

        async def view(scope, receive, send):
            while True:
                await WAYS["run_in_executor"](write)

        self.end_grace()
        await self.lose_key(await self.call(view))
        await eventually(lambda: "end k" in self.events)
        await a_moment()
        self.assertEqual(self.events[-2:], ["written", "end k"])

    @slow
    async def test_a_lost_key_ends_without_a_post_that_does_not_return(self):
        async def view(scope, receive, send):
            await self.hang()
            self.events.append(scope["state"]["owned"].state)

        self.patch(endings, "LOST_SECONDS", 0.05)
        await self.lose_key(await self.call(view, "POST"))
        await eventually(lambda: "end k" in self.events)
        self.assertEqual((await self.owner.request("/rooms/k")).status, 200)
        self.may_end.set()
        await eventually(lambda: "state of k" in self.events)

    @slow
    async def test_a_stop_cancels_a_post_and_saves_although_it_goes_on(self):
        async def view(scope, receive, send):
            with contextlib.suppress(asyncio.CancelledError):
                await self.hang()
            await self.may_end.wait()

        self.patch(endings, "CANCELLED_SECONDS", 0.1)
        request = await self.call(view, "POST", shutdown_timeout=0)
        lease, _ = await self.registration(self.owner)
        await self.owner.shut_down()
        self.assertEqual((await request).status, 502)
        self.assertEqual(self.events, ["hangs", "cancelled", "end k"])
        self.assertIsNone(await self.record("k"))
        self.assertEqual([it async for it in self.client.keys("routers/") if it.lease == lease], [])
        self.may_end.set()

    @slow
    async def test_an_exception_after_a_planned_disconnect_has_no_traceback(self):
        async def view(scope, receive, send):
            await wait_for_disconnect(receive)
            raise RuntimeError("the socket is not connected")

        await self.lose_key(await self.call(view))
        await eventually(lambda: "the socket is not connected" in self.log)
        self.assertNotIn("Traceback", self.log)

    @slow
    async def test_a_socket_that_its_stopping_server_has_closed_counts_as_interrupted(self):
        async def view(scope, receive, send):
            await send(ACCEPT)
            await wait_for_disconnect(receive)
            raise RuntimeError("the socket is not connected")

        socket = await self.call(view, "SOCKET")
        socket.say({"type": "websocket.disconnect", "code": 1012})
        await socket
        await eventually(lambda: "the socket is not connected" in self.log)
        self.assertNotIn("Traceback", self.log)

    @slow
    async def test_a_frameworks_own_disconnect_is_not_logged(self):
        async def view(scope, receive, send):
            await wait_for_disconnect(receive)
            raise ExceptionGroup("of a task group", [WebSocketDisconnect(1012)])

        await self.lose_key(await self.call(view))
        await eventually(lambda: "end k" in self.events)
        self.assertNotIn("'k'", self.log)

    async def test_an_interrupted_calls_unrelated_exception_is_logged_with_its_traceback(self):
        async def view(scope, receive, send):
            await self.hang()
            raise KeyError("unrelated")

        await self.lose_key(await self.call(view, "POST"))
        self.may_end.set()
        await eventually(lambda: "unrelated" in self.log)
        self.assertIn("Traceback", self.log)


class OnTheOwnerTests(Cases, RouterTestCase):
    @slow
    async def test_a_call_that_its_server_has_cancelled_is_cancelled_after_the_grace(self):
        request = await self.call(lambda *_: self.hang())
        request.task.cancel()
        await eventually(lambda: "cancelled" in self.events)
        self.assertTrue(self.owned.is_held)


class ThroughAnotherWorkerTests(Cases, RouterTestCase):
    is_forwarded = True
