"""When a drain closes the server's listeners, and when it passes SIGTERM on."""

import asyncio
import signal
from contextlib import ExitStack
from types import SimpleNamespace

from attrs import evolve

from tests.integrations.asgi.fakes import LoopTestCase, host_of, http_scope, settle
from tests.integrations.asgi.session_support import SessionTestCase
from tests.integrations.asgi.support import NEVER, RouterTestCase, body, eventually, start
from tests.selection import slow
from uring.client.routers.drain import (
    ANNOUNCING_SECONDS,
    SETTLE_SECONDS,
    UNATTENDED_SECONDS,
    DrainStatus,
)
from uring.client.routers.stop_log import StopLog
from uring.integrations.asgi import draining
from uring.integrations.asgi.draining import closing_connection, drained_on_sigterm


class FakeWorker:
    """Also acts as its owners."""

    subject = "the worker"
    is_idle = False
    has_replacement = False
    is_relaying = False
    is_due = False
    is_stopped = False
    drains = 0

    def __init__(self, host):
        self.host = host
        self.owners = self
        stop_log = StopLog(None, self.subject, shutdown_timeout=25)
        self.table = SimpleNamespace(shared=SimpleNamespace(stop_log=stop_log))

    def drain(self, seconds):
        self.drains += 1

    def stop(self, is_accepting):
        self.is_stopped = True

    def drain_status(self):
        return DrainStatus(
            subject=self.subject,
            seconds_max=0 if self.is_due else NEVER,
            successor_timeout=NEVER,
            is_stopping=False,
            is_idle=self.is_idle,
            is_announced=True,
            has_successor=True,
            successor_shares_sockets=self.has_replacement,
            others_accept=self.has_replacement,
        )

    def note_drain_end(self, seconds):
        pass

    def announce_closed(self):
        self.has_announced_closed = True

    def has_lasting_relays(self):
        return self.is_relaying


class DrainTests(LoopTestCase):
    lame_duck_seconds = 0
    is_accepting = None
    has_request_limit = False
    reloads = False

    def setUp(self):
        super().setUp()
        self.now = 0
        self.events = []
        self.patch(draining, "POLL_SECONDS", 0)
        for number in (signal.SIGTERM, signal.SIGINT):
            self.addCleanup(signal.signal, number, signal.getsignal(number))
        signal.signal(signal.SIGTERM, lambda *_: self.events.append("signal"))
        self.stack = ExitStack()
        self.addCleanup(self.stack.close)

    async def close_listeners(self):
        self.events.append("closed")

    def add_worker(self, is_uvicorn=True):
        host = evolve(host_of(None, lambda: self.now), uvicorn=self if is_uvicorn else None)
        worker = FakeWorker(host)
        self.stack.enter_context(drained_on_sigterm(worker, 100))
        return worker

    async def assertEvents(self, *expected, after=0):
        """Repeat the signal, as gunicorn does."""
        self.now += after
        signal.raise_signal(signal.SIGTERM)
        await settle()
        self.assertEqual(self.events, list(expected))

    async def test_the_signal_is_withheld_until_the_drain_must_end(self):
        worker = self.add_worker()
        self.assertIn("must allow 135 seconds", self.log)
        await self.assertEvents()
        worker.is_due = True
        await self.assertEvents("signal")
        self.assertEqual((worker.drains, worker.is_stopped), (1, True))
        self.stack.close()
        await self.assertEvents("signal", "signal")

    async def test_an_idle_worker_lets_accepted_connections_send_their_requests(self):
        self.add_worker().is_idle = True
        await self.assertEvents("closed")
        await self.assertEvents("closed", "signal", after=SETTLE_SECONDS)

    async def test_an_idle_worker_waits_for_the_streams_that_it_relays(self):
        worker = self.add_worker(is_uvicorn=False)
        worker.is_idle = True
        worker.is_relaying = True
        await self.assertEvents()
        worker.is_relaying = False
        await self.assertEvents("signal")

    async def test_a_worker_leaves_a_shared_socket_to_its_successor_but_goes_on_draining(self):
        worker = self.add_worker()
        worker.has_replacement = True
        await self.assertEvents()
        await self.assertEvents("closed", after=ANNOUNCING_SECONDS)
        self.assertTrue(worker.has_announced_closed)
        await self.assertEvents("closed", after=SETTLE_SECONDS)
        worker.has_replacement = False
        await self.assertEvents("closed", "signal", after=UNATTENDED_SECONDS)
        self.assertIn("no worker accepts its server's connections", self.log)

    async def test_an_idle_worker_accepts_connections_for_its_lame_duck_period(self):
        self.lame_duck_seconds = 5
        self.add_worker().is_idle = True
        await self.assertEvents()
        await self.assertEvents("closed", after=5)

    async def test_two_routers_of_a_server_drain_together(self):
        first = self.add_worker(is_uvicorn=False)
        second = self.add_worker(is_uvicorn=False)
        first.is_idle = True
        await self.assertEvents()
        self.assertEqual((first.drains, second.drains), (1, 1))
        second.is_due = True
        await self.assertEvents("signal")

    async def test_a_server_that_handles_signals_in_its_loop_gets_sigint_after_the_drain(self):
        for number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, self.events.append, number)
        worker = self.add_worker(is_uvicorn=False)
        await self.assertEvents()
        worker.is_idle = True
        await self.assertEvents(signal.SIGINT)
        self.stack.close()
        await self.assertEvents(signal.SIGINT, signal.SIGINT)

    async def test_a_request_limit_and_a_reloader_each_cause_a_warning(self):
        for option, text in (("has_request_limit", "--max-requests"), ("reloads", "--reload")):
            self.add_worker()
            self.assertNotIn(text, self.log)
            setattr(self, option, True)
            self.add_worker()
            self.assertIn(text, self.log)

    async def test_a_server_without_a_handler_causes_a_warning(self):
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        self.add_worker()
        self.assertIn("drain has no effect", self.log)

    def test_only_a_response_over_http_1_closes_its_connection(self):
        message = {**start(), "headers": [(b"Connection", b"keep-alive"), (b"a", b"b")]}
        send = closing_connection(http_scope(), dict)
        self.assertEqual(send(message)["headers"], [(b"a", b"b"), (b"connection", b"close")])
        self.assertEqual(send(body()), body())
        self.assertEqual(closing_connection(http_scope(http_version="2"), dict)(message), message)


class DrainingRouterTests(RouterTestCase):
    @slow
    async def test_a_draining_worker_takes_new_keys_only_while_it_has_no_successor(self):
        old = await self.worker("a")
        old.app._worker().owners.drain(NEVER)
        self.assertEqual((await old.request("/rooms/early")).text, "a")
        new = await self.worker("b")
        await old.app.claim("claimed")
        for key, owner in {"early": "a", "claimed": "a", **dict.fromkeys("1234", "b")}.items():
            for entry in (old, new):
                self.assertEqual((await entry.request(f"/rooms/{key}")).text, owner)

    async def test_the_closing_line_says_that_a_drain_has_ended_too_early(self):
        server = await self.worker()
        await server.request("/rooms/k")
        worker = server.app._worker()
        await draining._drain(worker.host, {worker: 0.01})
        await server.shut_down()
        self.assertIn("still in use when its drain ended", self.log)


class RelayTests(SessionTestCase):
    @slow
    async def test_only_the_entry_of_a_forwarded_socket_counts_as_relaying(self):
        owner, entry = await self.pair()
        await owner.socket("/", headers=self.session).message(0)
        socket = entry.socket("/", headers=self.session)
        await socket.message(0)
        self.assertFalse(owner.app._worker().has_lasting_relays())
        self.assertTrue(entry.app._worker().has_lasting_relays())
        socket.say({"type": "websocket.disconnect", "code": 1000})
        await eventually(lambda: not entry.app._worker().has_lasting_relays())
