"""A worker that stops."""

import asyncio
import signal
from contextlib import asynccontextmanager
from types import MethodType, SimpleNamespace

from tests.integrations.asgi.support import (
    NEVER,
    RouterTestCase,
    a_moment,
    body,
    change_options,
    eventually,
    start,
)
from tests.selection import slow
from uring.client.routers import endings, links, search, stop_log


class StoppingTests(RouterTestCase):
    def add_slow_view(self):
        may_end = asyncio.Event()

        @self.view
        async def slow(scope, receive, send):
            await may_end.wait()
            await send(start())
            await send(body(b"done"))

        return may_end

    @slow
    async def test_the_signal_releases_idle_keys_and_still_reaches_the_server(self):
        received = []

        def handle(number, frame):
            received.append(number)

        signal.signal(signal.SIGTERM, handle)
        worker = await self.worker()
        await worker.app.claim("k")
        signal.raise_signal(signal.SIGTERM)
        await self.released("k")
        self.assertEqual((received, self.events), ([signal.SIGTERM], ["start k", "end k"]))
        await worker.shut_down()
        self.assertIs(signal.getsignal(signal.SIGTERM), handle)

    @slow
    async def test_an_owner_and_its_entry_each_log_how_long_they_may_wait(self):
        self.patch(stop_log, "LASTING_SECONDS", 0)
        may_end = self.add_slow_view()
        owner, entry = await self.pair(shutdown_timeout=500)
        request = entry.request("/rooms/k/slow")
        await eventually(lambda: owner.app._worker().owners.table.keys["k"].uses)
        owner.signal()
        entry.signal()
        await eventually(lambda: self.log.count("1 request. That can take 510 seconds") == 2)
        may_end.set()
        await request
        await owner.shut_down()
        self.assertIn("it saved 1 key; it cut nothing", self.log)

    @slow
    async def test_an_entry_logs_the_forwarded_request_that_it_cuts(self):
        may_end = self.add_slow_view()
        owner, entry = await self.pair(shutdown_timeout=0)
        request = entry.request("/rooms/k/slow")
        await eventually(lambda: owner.app._worker().owners.table.keys["k"].uses)
        await entry.shut_down()
        await request
        may_end.set()
        self.assertIn("it cut 1 request, because shutdown_timeout=0 ran out", self.log)

    @slow
    async def test_libraries_still_find_the_server_through_its_signal_handler(self):
        server = SimpleNamespace(received=[])
        handler = MethodType(lambda self, number, frame: self.received.append(number), server)
        signal.signal(signal.SIGTERM, handler)
        worker = await self.worker()
        await worker.app.claim("k")
        self.assertIs(signal.getsignal(signal.SIGTERM).__self__, server)
        signal.raise_signal(signal.SIGTERM)
        await self.released("k")
        self.assertEqual(server.received, [signal.SIGTERM])

    @slow
    async def test_a_server_that_still_accepts_requests_relays_them_beyond_shutdown_timeout(self):
        may_end = self.add_slow_view()
        _, entry = await self.pair(shutdown_timeout=0)
        entry.signal(is_accepting=lambda: True)
        change_options(entry, shutdown_timeout=NEVER)
        socket = await entry.open_socket("/rooms/k")
        request = entry.request("/rooms/k/slow")
        await a_moment()
        may_end.set()
        self.assertEqual((await request).text, "done")
        self.assertFalse(socket.task.done())
        socket.say({"type": "websocket.disconnect", "code": 1000})

    @slow
    async def test_a_request_gets_503_soon_if_every_worker_is_stopping(self):
        self.patch(search, "ALL_STOPPING_SECONDS", 0)
        workers = await self.pair(timeout=NEVER, shutdown_timeout=NEVER)
        for each in workers:
            each.signal(is_accepting=lambda: True)
        await self.released("k")
        self.assertNotExecuted(await workers[1].request("/rooms/k"), "stopping")

    @slow
    async def test_a_stopping_worker_passes_new_keys_on(self):
        stopping, other = await self.pair()
        stopping.signal()
        requests = [it.request(f"/rooms/{n}") for it in (stopping, other) for n in range(10)]
        self.assertEqual({(await each).text for each in requests}, {"b"})

    @slow
    async def test_requests_and_tasks_finish_before_their_key_ends(self):
        may_end = self.add_slow_view()
        workers = owner, _ = await self.pair(shutdown_timeout=NEVER)
        task = self.owned.spawn(may_end.wait())
        requests = [each.request("/rooms/k/slow") for each in workers]
        await eventually(lambda: len(self.calls) == 2)
        stopping = owner.shut_down()
        await a_moment()
        self.assertEqual(self.events, ["start k"])
        may_end.set()
        self.assertEqual([(await each).text for each in requests], ["done"] * 2)
        await stopping
        self.assertEqual((task.result(), self.events), (True, ["start k", "end k"]))

    @slow
    async def test_a_stopping_entry_finishes_what_it_relays(self):
        may_end = self.add_slow_view()
        _, entry = await self.pair(shutdown_timeout=NEVER)
        request = entry.request("/rooms/k/slow")
        await eventually(lambda: self.calls)
        stopping = entry.shut_down()
        await a_moment()
        may_end.set()
        self.assertEqual((await request).text, "done")
        await stopping

    @slow
    async def test_shutdown_timeout_interrupts_requests_and_cancels_tasks(self):
        @self.view
        async def wait(scope, receive, send):
            while (await receive())["type"] != "http.disconnect":
                pass

        workers = owner, _ = await self.pair(shutdown_timeout=0.1)
        task = self.owned.spawn(asyncio.sleep(NEVER))
        requests = [each.request("/rooms/k/wait") for each in workers]
        await eventually(lambda: len(self.calls) == 2)
        await owner.shut_down()
        self.assertEqual([(await each).status for each in requests], [502] * 2)
        self.assertEqual((task.cancelled(), self.events), (True, ["start k", "end k"]))

    @slow
    async def test_shutdown_timeout_also_limits_what_an_entry_relays(self):
        may_end = self.add_slow_view()
        _, entry = await self.pair(shutdown_timeout=0.1)
        request = entry.request("/rooms/k/slow")
        await eventually(lambda: self.calls)
        await entry.shut_down()
        self.assertEqual((await request).status, 502)
        may_end.set()

    @slow
    async def test_sockets_close_with_1012_when_their_owner_stops(self):
        workers = owner, _ = await self.pair(shutdown_timeout=NEVER)
        sockets = [await each.open_socket("/rooms/k") for each in workers]
        owner.signal()
        self.assertEqual([(await each).sent[-1]["code"] for each in sockets], [1012] * 2)

    @slow
    async def test_a_socket_closes_with_1012_when_its_entry_stops_and_its_key_stays(self):
        _, entry = await self.pair(shutdown_timeout=NEVER)
        socket = await entry.open_socket("/rooms/k")
        entry.signal()
        self.assertEqual((await socket).sent[-1]["code"], 1012)
        self.assertTrue(self.owned.is_held)

    @slow
    async def test_a_request_that_crosses_the_goodbye_is_retried(self):
        owner, entry = await self.pair()
        await entry.request("/rooms/k")
        send = links.Link.send

        def say_goodbye_first(link, frame, **options):
            if type(frame) is links.Request and not owner.lifespan.task.done():
                for inbound in owner.app._worker()._inbound:
                    inbound.retire()
                owner.shut_down()
            send(link, frame, **options)

        self.patch(links.Link, "send", say_goodbye_first)
        self.assertEqual((await entry.request("/rooms/k")).text, "b")
        self.assertEqual([name for name, _ in self.calls], ["a", "b"])

    @slow
    async def test_a_stalled_reader_still_gets_a_response_that_the_owner_has_finished(self):
        @self.view
        async def large(scope, receive, send):
            await send(start())
            await send(body(bytes(500_000)))

        owner, entry = await self.pair()
        request = entry.request("/rooms/k/large")
        request.is_reading.clear()
        await eventually(lambda: self.calls)
        owner.shut_down()
        await self.released("k")
        await a_moment()
        request.is_reading.set()
        self.assertEqual(len((await request).text), 500_000)

    @slow
    async def test_forwarded_requests_keep_the_state_that_granian_clears_at_shutdown(self):
        states = []

        async def app(scope, receive, send):
            if scope["type"] == "lifespan":
                scope["state"]["pool"] = "open"
            else:
                states.append(scope["state"].get("pool"))

        owner, entry = await self.pair(app=app)
        owner.state.clear()
        await entry.request("/rooms/k")
        self.assertEqual(states, ["open"])

    async def test_a_hanging_exit_does_not_prevent_the_shutdown_but_keeps_its_key(self):
        @asynccontextmanager
        async def lifespan(owned):
            yield
            await may_end.wait()

        may_end = asyncio.Event()
        self.patch(endings, "CANCELLED_SECONDS", 0)
        worker = await self.worker(lifespan=lifespan, shutdown_timeout=0)
        await worker.app.claim("k")
        change_options(worker, timeout=0.1)
        await worker.shut_down()
        self.assertIsNotNone(await self.record("k"))
        may_end.set()
