"""The connections between workers.  ``conformance`` has what real servers can show."""

import subprocess
import sys
from shutil import which
from socket import create_server
from unittest import SkipTest

from twisted.trial.unittest import SynchronousTestCase

from contrib import sandbox
from contrib.cluster import free_ports
from tests.integrations.asgi.support import (
    ACCEPT,
    RouterTestCase,
    a_moment,
    body,
    eventually,
    start,
    wait_for_disconnect,
)
from tests.manual.pages import ROOT
from tests.selection import slow
from tests.support.servers import HOST
from tests.support.tcp_proxy import TcpProxy
from tests.support.waiting import WAIT_SECONDS
from uring.client.routers import links
from uring.integrations.asgi.exchange import BrokenResponse


class MessageTests(RouterTestCase):
    @slow
    async def test_the_owners_state_replaces_whatever_the_entrys_scope_has(self):
        scopes = []

        @self.view
        async def look(scope, receive, send):
            scopes.append(scope)

        _, entry = await self.pair()
        extensions = {"http.response.pathsend": {}, "http.response.trailers": {}}
        await entry.request("/rooms/k/look", user=object(), state={"x": 1}, extensions=extensions)
        self.assertNotIn("user", scopes[0])
        self.assertEqual(scopes[0]["state"], {"owned": self.owned})
        self.assertEqual(scopes[0]["extensions"], {"http.response.trailers": {}})

    @slow
    async def test_a_body_travels_although_outer_middleware_has_removed_its_length(self):
        @self.view
        async def echo(scope, receive, send):
            await send(start())
            await send(body((await receive())["body"]))

        _, entry = await self.pair()
        self.assertEqual(
            (await entry.request("/rooms/k/echo", "POST", b"inflated")).text, "inflated"
        )

    @slow
    async def test_trailers_follow_the_body(self):
        messages = [
            {**start(), "trailers": True},
            body(b"data"),
            {"type": "http.response.trailers", "headers": [(b"x-sum", b"1")]},
        ]

        @self.view
        async def trail(scope, receive, send):
            for each in messages:
                await send(each)

        _, entry = await self.pair()
        self.assertEqual((await entry.request("/rooms/k/trail")).sent, messages)

    @slow
    async def test_an_oversized_message_from_the_client_closes_its_socket_with_1009(self):
        self.patch(links, "FRAME_BYTES_MAX", 2 << 20)
        _, entry = await self.pair()
        socket, neighbor = await entry.open_socket("/rooms/k"), await entry.open_socket("/rooms/k")
        socket.say({"type": "websocket.receive", "bytes": bytes(2 << 20)})
        self.assertEqual((await socket).sent[1:], [{"type": "websocket.close", "code": 1009}])
        neighbor.say({"type": "websocket.receive", "text": "here"})
        self.assertEqual((await neighbor.message(1))["text"], "here")

    @slow
    async def test_an_oversized_message_from_the_application_raises_there(self):
        @self.view
        async def shout(scope, receive, send):
            await send(ACCEPT)
            with self.assertRaises(ValueError) as raised:
                await send({"type": "websocket.send", "bytes": bytes(2 << 20)})
            await send({"type": "websocket.send", "text": str(raised.exception)})

        self.patch(links, "FRAME_BYTES_MAX", 2 << 20)
        _, entry = await self.pair()
        self.assertIn("at most 1 MiB", (await entry.socket("/rooms/k/shout")).sent[1]["text"])

    @slow
    async def test_a_body_may_be_larger_than_a_frame(self):
        @self.view
        async def echo(scope, receive, send):
            pieces = [await receive()]
            while pieces[-1].get("more_body"):
                pieces.append(await receive())
            await send(start())
            await send(body(b"".join(each["body"] for each in pieces)))

        self.patch(links, "FRAME_BYTES_MAX", 1 << 20)
        _, entry = await self.pair()
        headers = [(b"transfer-encoding", b"chunked")]
        response = await entry.request("/rooms/k/echo", "POST", b"x" * (3 << 20), headers=headers)
        self.assertEqual(len(response.text), 3 << 20)

    @slow
    async def test_a_stalled_reader_stops_its_own_stream_and_no_other(self):
        sent = []

        @self.view
        async def flood(scope, receive, send):
            await send(start())
            for number in range(1024):
                await send(body(bytes(1 << 16), True))
                sent.append(number)
            await send(body())

        _, entry = await self.pair()
        stalled = entry.request("/rooms/k/flood")
        stalled.is_reading.clear()
        await eventually(lambda: sent)
        await a_moment()
        self.assertEqual((await entry.request("/rooms/k")).text, "a")
        self.assertLess(len(sent), 512)
        stalled.is_reading.set()
        self.assertEqual(len((await stalled).text), 64 << 20)

    async def test_a_stream_that_never_waits_learns_that_its_entry_has_gone(self):
        """Writing to a broken connection never blocks, and only the loop can report the break."""
        outcomes = []

        @self.view
        async def spin(scope, receive, send):
            await send(ACCEPT)
            await receive()
            for pool in entry.app._worker()._pools._pools.values():
                for link in list(pool._active):
                    link._stream._transport.get_extra_info("socket").shutdown(2)
            try:
                for _ in range(100_000):
                    await send({"type": "websocket.send", "text": "more"})
            except OSError:
                outcomes.append("disconnected")
            outcomes.append("ended")

        _, entry = await self.pair()
        entry.socket("/rooms/k/spin")
        await eventually(lambda: outcomes)
        self.assertEqual(outcomes[0], "disconnected")


@slow
class BrokenConnectionTests(RouterTestCase):
    async def begin(self, **options):
        """Return a worker that reaches the owner of "k" through ``self.proxy``."""
        (port,) = free_ports(1)
        self.proxy = self.enterContext(TcpProxy(port))
        addresses = {"listen": f"{HOST}:{port}", "advertise": f"{HOST}:{self.proxy.port}"}
        await (await self.worker("a", **addresses)).app.claim("k")
        return await self.worker("b", **options)

    async def test_a_broken_connection_gives_502_or_1012_and_nothing_runs_twice(self):
        ended = []

        @self.view
        async def wait(scope, receive, send):
            if scope["method"] == "PUT":
                await send(start())
                await send(body(b"first", True))
            while (await receive())["type"] != "http.disconnect":
                pass
            ended.append(scope["method"])

        entry = await self.begin()
        request, stream = entry.request("/rooms/k/wait"), entry.request("/rooms/k/wait", "PUT")
        socket = await entry.open_socket("/rooms/k")
        await eventually(lambda: len(self.calls) == 3 and stream.text)
        with self.proxy.down():
            pass
        self.assertEqual((await request).status, 502)
        self.assertNotIn(b"retry-after", request.headers)
        self.assertEqual((await socket).sent[-1]["code"], 1012)
        with self.assertRaises(BrokenResponse):
            await stream
        await eventually(lambda: len(ended) == 2)
        self.assertEqual(len(self.calls), 3)

    async def test_a_request_waits_for_an_owner_that_is_briefly_unreachable(self):
        entry = await self.begin()
        with self.proxy.down():
            request = entry.request("/rooms/k")
            await a_moment()
        self.assertEqual((await request).text, "a")
        self.assertEqual(len(self.calls), 1)

    async def test_a_connection_that_the_other_machine_ignores_gives_502(self):
        @self.view
        async def wait(scope, receive, send):
            await wait_for_disconnect(receive)

        self.patch(links, "UNANSWERED_SECONDS_MAX", 0.05)
        entry = await self.begin()
        request = entry.request("/rooms/k/wait")
        await eventually(lambda: self.calls)
        await a_moment()
        self.assertEqual(request.sent, [])
        (pool,) = entry.app._worker()._pools._pools.values()
        for link in pool._active:
            link._stream.unanswered_seconds = lambda: 1
        self.assertEqual((await request).status, 502)

    async def test_an_unreachable_owner_gives_503_and_is_reported_until_it_is_back(self):
        entry = await self.begin(timeout=1)
        with self.proxy.down():
            self.assertNotExecuted(await entry.request("/rooms/k"))
            await eventually(lambda: "cannot reach another worker" in entry.notices)
            self.assertIn(f"{HOST}:{self.proxy.port}", entry.notices)
            self.assertIn("cannot reach another worker", self.log)
            self.assertTrue(entry.app.client.health().ok)
            answers = {(await entry.request(f"/rooms/{number}")).text for number in range(10)}
            self.assertNotIn("a", answers)
            self.assertIn("b", answers)
        await eventually(lambda: not entry.notices)

    async def test_a_silent_owner_is_reported_although_requests_give_up_before_a_handshake(self):
        entry = await self.begin(timeout=0.5)
        (self.proxy.target,) = free_ports(1)
        with create_server((HOST, self.proxy.target)):
            self.assertNotExecuted(await entry.request("/rooms/k"))
            await eventually(lambda: "does not answer, although it accepts" in self.log)
            self.assertNotIn("cannot reach", self.log)


@slow
class FirewallTests(SynchronousTestCase):
    def test_forgotten_connections_are_closed_and_stalled_or_quiet_ones_are_not(self):
        if reason := sandbox.lacking() or (not which("nft") and "nft is not installed"):
            raise SkipTest(reason)
        words = [sys.executable, "-m", "tests.integrations.asgi.forgetful_firewall"]
        done = subprocess.run(words, cwd=ROOT, capture_output=True, timeout=2 * WAIT_SECONDS)
        self.assertEqual(done.returncode, 0, done.stderr.decode())
