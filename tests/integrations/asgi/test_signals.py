"""Noticing the stop of a server other than uvicorn by its signals."""

import signal

from tests.integrations.asgi.fakes import LoopTestCase, settle
from uring.integrations.asgi.signals import on_exit_signal


def deliver_sigterm():
    signal.getsignal(signal.SIGTERM)(signal.SIGTERM, None)


class SignalTests(LoopTestCase):
    def setUp(self):
        super().setUp()
        self.events = []
        self.addCleanup(signal.signal, signal.SIGTERM, signal.getsignal(signal.SIGTERM))
        signal.signal(signal.SIGTERM, self.handle_exit)

    def handle_exit(self, number, frame):
        self.events.append("server")

    def stop(self):
        self.events.append("router")

    async def test_a_signal_reaches_the_server_and_the_router(self):
        with on_exit_signal(self.stop):
            deliver_sigterm()
            await settle()
        self.assertEqual(self.events, ["server", "router"])

    async def test_the_servers_handler_is_restored(self):
        with on_exit_signal(self.stop):
            pass
        self.assertEqual(signal.getsignal(signal.SIGTERM), self.handle_exit)

    async def test_a_later_handler_stays_and_no_longer_reaches_a_router_that_has_ended(self):
        def later(number, frame):
            self.events.append("later")
            chained(number, frame)

        with on_exit_signal(self.stop):
            chained = signal.signal(signal.SIGTERM, later)
        deliver_sigterm()
        await settle()
        self.assertEqual(self.events, ["later", "server"])

    async def test_a_handler_that_is_a_plain_function_is_still_called(self):
        signal.signal(signal.SIGTERM, lambda number, frame: self.events.append("function"))
        with on_exit_signal(self.stop):
            deliver_sigterm()
            await settle()
        self.assertEqual(self.events, ["function", "router"])
