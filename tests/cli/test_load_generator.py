"""The load of the bench: bounded, counted, given up when nobody serves."""

from collections.abc import Callable
from io import BytesIO
from itertools import cycle, repeat
from typing import Any

from attrs import define
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from uring.cli.commands.del_ import remove_all
from uring.cli.load_generator.connection import LoadConnection, SendTimes
from uring.cli.load_generator.generator import PROGRESS_STEPS, Latencies, Load
from uring.cli.load_generator.websocket import WebSocketConnection
from uring.client import Item, Page, Reply
from uring.client.errors import ProtocolError
from uring.errors import BadRequest, Unavailable
from uring.request_handlers.encoding.replies import refusal, reply
from uring.server.api.websocket.fast_frames import text_frames
from uring.utils.runtime.twisted import TwistedRuntime


class FakeConnection(LoadConnection):
    """A connection whose answers the test gives."""

    request = receive = None

    def __init__(self) -> None:
        super().__init__(None, "here")
        self.waiting: list[str] = []
        self.sent = 0

    def send(self, requests, now) -> None:
        self.waiting += [kind for kind, _ in requests]
        self.sent += len(requests)

    def answer(self, error=None) -> None:
        kind = self.waiting.pop(0)
        self.on_samples([(error or kind, 0.001, 1)])

    def close(self) -> None:
        self.waiting.clear()


@define(eq=False)
class FakeClient:
    keys: list[str]

    async def page(self, prefix: str, cursor: str | None, limit: int) -> Page:
        found = [each for each in self.keys if each.startswith(prefix)][:2]
        return Page(tuple(Item(each, "", 1, 1) for each in found), 1, None)

    async def batch(self, commands: list[tuple[str, dict[str, str]]]) -> list[Reply]:
        for name, fields in commands:
            assert name == "Delete"
            self.keys.remove(fields["key"])
        return [Reply(None, 200, None) for _ in commands]


class LatencyTests(SynchronousTestCase):
    def test_percentiles(self) -> None:
        """Within a hundredth of the truth, and never beyond the slowest."""
        latencies = Latencies()
        self.assertEqual(latencies.json()["p50_ms"], 0)
        for milliseconds in range(1, 1001):
            latencies.add(milliseconds / 1000)
        for share, expected in ((50, 0.5), (99, 0.99), (100, 1.0)):
            self.assertApproximates(latencies.percentile(share), expected, 0.011 * expected)
        self.assertEqual(latencies.json()["max_ms"], 1000)
        latencies.add(0.0)
        self.assertEqual(latencies.count, 1001)


class LoadTests(SynchronousTestCase):
    def load(self, **changed: Any) -> Load:
        self.clock = Clock()
        requests = cycle([("read", b""), ("write", b"")])
        options = {"requests": requests, "window": 4, "count": 100, "patience": 6.0, **changed}
        return Load(TwistedRuntime(self.clock), **options)

    def run_load(self, load: Load, *clients: list[FakeConnection | None]) -> Deferred[None]:
        """Each client gets its connections in turn; None stands for a node that is suspended."""

        def client(connections: list[FakeConnection | None]) -> Callable[[float], Any]:
            turns = cycle(connections)

            async def connect(timeout: float) -> FakeConnection:
                if (connection := next(turns)) is None:
                    await load.runtime.sleep(timeout)
                    raise Unavailable("no answer")
                return connection

            return connect

        return Deferred.fromCoroutine(load.run([client(each) for each in clients]))

    def serve(self, *connections: FakeConnection) -> None:
        while busy := [each for each in connections if each.waiting]:
            for each in busy:
                each.answer()

    def test_count(self) -> None:
        """Exactly so many requests are sent, shared by all clients."""
        steps: list[int] = []
        load = self.load(advance=steps.append)
        connections = [FakeConnection() for _ in range(3)]
        done = self.run_load(load, *[[each] for each in connections])
        self.serve(*connections)
        self.successResultOf(done)
        self.assertEqual(sum(each.sent for each in connections), 100)
        self.assertEqual([each.count for each in load.latencies.values()], [50, 50])
        self.assertEqual(sum(steps), PROGRESS_STEPS)

    def test_window(self) -> None:
        """No client has more requests under way than its window; time ends the load, too."""
        load = self.load(seconds=2.0, requests=repeat(("write", b"")))
        done = self.run_load(load, [connection := FakeConnection()])
        self.assertEqual(len(connection.waiting), 4)
        self.clock.advance(1.0)
        connection.answer()
        self.assertEqual(len(connection.waiting), 4)
        self.clock.advance(1.0)
        self.serve(connection)
        self.successResultOf(done)
        self.assertEqual([each.count for each in load.latencies.values()], [0, 5])

    def test_replies_during_the_warm_up_are_not_counted(self) -> None:
        load = self.load(count=3, window=1, warm_up=1.0)
        done = self.run_load(load, [connection := FakeConnection()])
        connection.answer()
        self.clock.advance(1.5)
        self.serve(connection)
        self.successResultOf(done)
        self.assertEqual((load.sent, load.answered, load.rate), (3, 2, 4.0))

    def test_refusals(self) -> None:
        """Refusals and lost replies are counted apart, and do not end the load."""
        load = self.load(count=4, window=1)
        done = self.run_load(load, [silent := FakeConnection(), other := FakeConnection()])
        self.clock.pump([4.0, 0.1])
        other.answer(Unavailable("busy"))
        self.clock.advance(0.1)
        self.serve(other)
        self.successResultOf(done)
        self.assertEqual(load.errors, {"OutcomeUnknown": 1, "503": 1})
        self.assertEqual((silent.sent, load.answered), (1, 2))

    def test_a_strict_load_fails_on_the_first_error(self) -> None:
        done = self.run_load(self.load(is_strict=True), [connection := FakeConnection()])
        connection.answer(BadRequest("wrong"))
        self.failureResultOf(done, BadRequest)

    def test_nobody_serves(self) -> None:
        """When nobody has served for as long as patience lasts, the load is given up."""
        done = self.run_load(self.load(patience=2.0), [None])
        self.clock.pump([0.1] * 20)
        self.assertNoResult(done)
        self.clock.pump([0.1] * 10)
        self.failureResultOf(done, Unavailable)

    def test_suspended_node(self) -> None:
        """If the first endpoint does not answer, a client uses the next one before the end."""
        load = self.load(patience=9.0)
        done = self.run_load(load, [None, connection := FakeConnection()])
        self.clock.pump([3.0, 0.1])
        self.serve(connection)
        self.successResultOf(done)
        self.assertEqual((load.answered, load.errors), (100, {"Unavailable": 1}))

    def test_clean(self) -> None:
        """Every key with the prefix goes, page by page, and no other."""
        keys = ["bench/1", "bench/2", "bench/3", "other"]
        client = FakeClient(keys)
        removed = self.successResultOf(
            Deferred.fromCoroutine(remove_all(client, "bench/"))  # type: ignore[arg-type]
        )
        self.assertEqual((removed, client.keys), (3, ["other"]))


class ConnectionTests(SynchronousTestCase):
    def test_order(self) -> None:
        """Responses belong to the oldest requests, also if they arrive in other pieces."""
        times = SendTimes()
        times.sent(2, 1.0)
        times.sent(1, 2.0)
        self.assertEqual(times.answered("read", 1, 3.0), [("read", 2.0, 1)])
        self.assertEqual(times.answered("read", 2, 4.0), [("read", 3.0, 1), ("read", 2.0, 1)])
        self.assertRaises(ProtocolError, times.answered, "read", 1, 5.0)

    def test_websocket(self) -> None:
        """A read may overtake a write, and a missing key is no error.  Replies count once."""
        connection = WebSocketConnection(TwistedRuntime(Clock()), "here")
        connection.stream = BytesIO()
        connection._socket.is_open, connection._socket._in_handshake = True, False
        for now, value in enumerate(("v", "w", None)):
            connection.send([connection.request("k", value)], now)
        data = text_frames(
            [b'{"Selected":{}}', reply(1, 404, None), reply(2, 201, None), refusal(2, BadRequest())]
        )
        self.assertEqual(connection.receive(data[:60], 5), [("read", 3, 1)])
        written, (refused, *rest) = connection.receive(data[60:], 6)
        self.assertEqual((written, type(refused), rest), (("write", 6, 1), BadRequest, [5, 1]))
