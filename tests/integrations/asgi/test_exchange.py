"""How a conversation with a client completes, or is interrupted."""

import asyncio
from types import SimpleNamespace

from tests.integrations.asgi.fakes import LoopTestCase, hang, http_scope, settle, socket_scope
from tests.integrations.asgi.support import body, start
from uring.integrations.asgi.exchange import (
    BrokenResponse,
    ClientDisconnected,
    Exchange,
    ResponseProgress,
    answer,
    refuse_send,
)


class ProgressTests(LoopTestCase):
    def test_a_response_with_trailers_ends_with_the_last_of_them(self):
        progress = ResponseProgress()
        progress.note({**start(), "trailers": True})
        self.assertFalse(progress.is_last(body()))
        trailers = {"type": "http.response.trailers"}
        self.assertFalse(progress.is_last({**trailers, "more_trailers": True}))
        self.assertTrue(progress.is_last(trailers))


class RefusalTests(LoopTestCase):
    def test_a_message_for_a_closed_socket_raises(self):
        self.assertRaises(ClientDisconnected, refuse_send, socket_scope())

    def test_a_response_for_a_client_that_has_gone_raises_only_since_asgi_2_4(self):
        refuse_send(http_scope(asgi={"spec_version": "2.3"}))
        for version in ("2.4", "2.10"):
            scope = http_scope(asgi={"spec_version": version})
            self.assertRaises(ClientDisconnected, refuse_send, scope)

    async def test_a_socket_is_closed_if_its_server_cannot_send_it_a_response(self):
        sent = asyncio.Queue()
        await answer(socket_scope(), sent.put, 503, "the worker is stopping")
        self.assertEqual(sent.get_nowait(), {"type": "websocket.close", "code": 1012})
        self.assertTrue(sent.empty())


class WaitTests(LoopTestCase):
    async def wait_for_server(self):
        self.exchange = Exchange(http_scope(), hang, hang)
        task = asyncio.create_task(self.exchange._unless_cut(hang()))
        await settle()
        return task

    async def test_an_interruption_ends_the_wait_and_leaves_no_cancellation_pending(self):
        task = await self.wait_for_server()
        self.exchange.interrupt()
        self.assertIsNone(await task)
        self.assertEqual(task.cancelling(), 0)

    async def test_a_cancellation_passes_through_the_wait(self):
        task = await self.wait_for_server()
        task.cancel()
        await settle()
        self.assertTrue(task.cancelled())

    async def test_a_cancellation_that_coincides_with_an_interruption_is_not_lost(self):
        task = await self.wait_for_server()
        self.exchange.interrupt()
        task.cancel()
        await settle()
        self.assertTrue(task.cancelled())


class BreakTests(LoopTestCase):
    def setUp(self):
        super().setUp()
        self.sent = []
        self.exchange = Exchange(http_scope(), hang, self.send)
        self.exchange.progress.note(start())

    async def send(self, message):
        self.sent.append(message)

    async def test_a_complete_response_is_left_alone(self):
        self.exchange.progress.is_complete = True
        await self.exchange.break_off(None)
        self.assertEqual(self.sent, [])

    async def test_a_response_whose_connection_was_dropped_raises_nothing(self):
        await self.exchange.break_off(SimpleNamespace(drop_connection=lambda scope: True))
        self.assertEqual(self.sent, [])

    async def test_a_response_whose_connection_cannot_be_dropped_raises(self):
        with self.assertRaises(BrokenResponse):
            await self.exchange.break_off(SimpleNamespace(drop_connection=lambda scope: False))
