"""Cancelling a call also stops its connection attempts."""

import io
from typing import Any

from twisted.internet.defer import CancelledError, Deferred
from twisted.trial.unittest import TestCase

from uring.client import Client
from uring.utils.runtime.twisted_network import cancellable


class CancelTests(TestCase):
    def test_websocket_while_its_name_is_looked_up(self) -> None:
        """A cancelled name resolution raises CancelledError, not an error of the network."""
        opening = Deferred.fromCoroutine(Client("127.0.0.1:1").connect_websocket())
        self.assertNoResult(opening)
        opening.cancel()
        self.failureResultOf(opening, CancelledError)

    async def test_watch_while_its_name_is_looked_up(self) -> None:
        """A watch that is closed at once stops connecting."""
        client = Client("127.0.0.1:1")
        watch = client.watch("kv")
        watch.start()
        running: Any = watch._running
        await watch.close()
        self.assertTrue(running.is_done)
        await client.close()

    async def test_request_while_its_name_is_looked_up(self) -> None:
        """A cancelled request is not sent to the next node."""
        client = Client("127.0.0.1:1", "127.0.0.1:2", timeout=30.0)
        asking = Deferred.fromCoroutine(client.get("k"))
        self.assertNoResult(asking)
        asking.cancel()
        self.failureResultOf(asking, CancelledError)
        await client.close()

    async def test_backup_while_a_name_is_looked_up(self) -> None:
        """A cancelled backup raises CancelledError, not Unavailable."""
        client = Client("127.0.0.1:1")
        asking = Deferred.fromCoroutine(client.backup(io.BytesIO()))
        self.assertNoResult(asking)
        asking.cancel()
        self.failureResultOf(asking, CancelledError)
        await client.close()

    def test_results(self) -> None:
        """Results and errors are passed on unchanged."""
        good: Deferred[int] = Deferred()
        bad: Deferred[int] = Deferred()
        found, failed = cancellable(good), cancellable(bad)
        good.callback(1)
        bad.errback(ValueError("no"))
        self.assertEqual(self.successResultOf(found), 1)
        self.failureResultOf(failed, ValueError)
