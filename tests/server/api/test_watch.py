"""Watching over both doors: from a revision, with a snapshot, by prefix; and what is refused."""

from typing import Any

from attrs import evolve
from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.server.api.watch_support import Events, WatchTestCase
from tests.support.commands import cas, put
from tests.support.fake_engine import FakeEngine
from tests.support.http import RawClient, parse
from uring.core.keyspace.commands import Txn
from uring.core.keyspace.records import CLIENT
from uring.core.mring.plans import NewNode
from uring.core.mring.rings import Rings
from uring.core.watch.timeouts import WAIT_SECONDS
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.encoding.watch_events import CHANNELS, read_keys, read_ring


class SocketTests(WatchTestCase):
    async def test_from(self) -> None:
        """Changes from a revision on, then whatever comes."""
        self.puts(2, 5)
        socket = await self.websocket(None)
        reply = await socket.ask({"Subscribe": {"rid": 7, "channel": "kv", "from": 3}})
        self.assertEqual(reply, {"Subscribed": {"rid": 7, "channel": "kv", "revision": 5}})
        await socket.receive(4)
        self.puts(6, 6)
        messages = [each["Msg"] for each in (await socket.receive(5))[1:]]
        self.assertEqual([message["revision"] for message in messages], [3, 4, 5, 6])
        event = {"Put": {"scope": 0, "key": "k6", "new": "6", "old": None}}
        self.assertEqual(messages[-1], {"channel": "kv", "revision": 6, "msg": event})

    async def test_compacted(self) -> None:
        """Older than what is kept: a snapshot, and the changes after it."""
        self.puts(2, 60)
        self.compact(50)
        socket = await self.websocket(None)
        await socket.ask(
            {"Subscribe": {"rid": 7, "channel": "kv", "from": 3, "prefix": "k1", "progress": 0}}
        )
        compacted, snapshot = (await socket.receive(3))[1:]
        about = {"rid": 7, "channel": "kv", "prefix": "k1", "revision": 60}
        self.assertEqual(compacted, {"Compacted": {**about, "oldest": 50}})
        items = snapshot["Snapshot"].pop("items")
        self.assertEqual(snapshot, {"Snapshot": {**about, "last": True}})
        self.assertEqual(len(items), 10)
        first = {"key": "k10", "value": "10", "created": 10, "revision": 10, "version": 1}
        self.assertEqual(items[0], first)
        self.puts(61, 100)
        self.do(put("k1", "x"))
        self.assertEqual((await socket.receive(4))[3]["Msg"]["revision"], 100)

    async def test_snapshot(self) -> None:
        """A watch can begin with all there is; of the ring, too."""
        await Rings(self.engine).create(8, "minimal", 1)
        self.do(put("a", "1"))
        socket = await self.websocket(None)
        for rid, channel in ((1, "kv"), (2, "mring")):
            socket.send({"Subscribe": {"rid": rid, "channel": channel, "snapshot": True}})
        found = {
            each["Snapshot"]["channel"]: each["Snapshot"]["items"]
            for each in await socket.receive(4)
            if "Snapshot" in each
        }
        self.assertEqual(found["mring"], [{"size": 8}])
        self.assertEqual(found["kv"][0]["revision"], 3)

    async def test_events_of_one_revision(self) -> None:
        """All events of a transaction but the last say that more follow."""
        socket = await self.websocket(None)
        for rid, channel in enumerate(("kv", "mring")):
            await socket.ask({"Subscribe": {"rid": rid, "channel": channel}})
        self.do(Txn((), (put("a", "1"), put("b", "1"))), cas("a", "x", "y"))
        rings = Rings(self.engine)
        await rings.create(8, "minimal", 1)
        await rings.join(NewNode("n1", is_worker=True), "i", "h:1", 60_000)
        found = [each["Msg"] for each in (await socket.receive(8))[2:]]
        self.assertEqual(
            [(next(iter(each["msg"])), each["revision"], "more" in each) for each in found],
            [
                ("Put", 2, True),
                ("Put", 2, False),
                ("CasConflict", 2, False),
                ("SetSize", 3, False),
                ("NodeAdded", 4, True),
                ("NodeJoined", 4, False),
            ],
        )

    async def test_prefixes(self) -> None:
        """One connection may watch several prefixes, and end them one by one or all together."""
        socket = await self.websocket(None)
        for rid, prefix in enumerate(("a", "b", "c")):
            await socket.ask({"Subscribe": {"rid": rid, "channel": "kv", "prefix": prefix}})
        reply = await socket.ask({"Unsubscribe": {"rid": 9, "channel": "kv", "prefix": "b"}})
        self.assertEqual(reply, {"Unsubscribed": {"rid": 9, "channel": "kv", "prefix": "b"}})
        self.do(put("a", "1"), put("b", "1"), put("c", "1"))
        revisions = [each["Msg"]["revision"] for each in (await socket.receive(6))[4:]]
        self.assertEqual(revisions, [2, 4])
        await socket.ask({"Unsubscribe": {"rid": 9, "channel": "kv"}})
        self.assertEqual(self.engine.hub.count(CLIENT), 0)
        reply = await socket.ask({"Unsubscribe": {"rid": 9, "channel": "kv"}})
        self.assertEqual(reply["code"], 404)

    async def test_marks(self) -> None:
        """Only a subscription with a rid gets progress messages."""
        told, quiet = await self.websocket(None), await self.websocket(None)
        await told.ask({"Subscribe": {"rid": 1, "channel": "kv", "progress": 2}})
        quiet.send({"Subscribe": {"channel": "kv"}})
        await quiet.ask({"Version": {"rid": 1}})
        self.sweep(2.5)
        mark = (await told.receive(2))[1]
        self.assertEqual(mark, {"Progress": {"rid": 1, "channel": "kv", "revision": 1}})
        self.assertEqual(len((await quiet.ask({"Version": {"rid": 2}})) or ()), 3)

    async def test_ended(self) -> None:
        """A subscription that ends gets the reason, and the revision to resume at."""
        socket = await self.websocket(None)
        await socket.ask({"Subscribe": {"rid": 1, "channel": "kv", "from": 50}})
        await socket.ask({"Version": {"rid": 2}})
        self.sweep(WAIT_SECONDS + 1)
        ended = (await socket.receive(3))[2]["Ended"]
        self.assertEqual((ended["rid"], ended["code"], ended["from"]), (1, 503, 50))
        self.assertEqual((await socket.ask({"Version": {"rid": 3}}))["code"], 200)

    @slow
    async def test_ended_as_the_original_knows_it(self) -> None:
        """Without a rid there is no such message: the connection is closed with the reason."""
        socket = await self.websocket(None)
        socket.send({"Subscribe": {"channel": "kv"}})
        await socket.ask({"Version": {"rid": 1}})
        self.engine.hub.stop()
        await socket.raw.until_closed()
        self.assertEqual(socket.close_code, 1008)

    async def test_again(self) -> None:
        """Subscribing again begins anew where it is told to."""
        self.puts(2, 3)
        socket = await self.websocket(None)
        await socket.ask({"Subscribe": {"rid": 1, "channel": "kv"}})
        await socket.ask({"Subscribe": {"rid": 2, "channel": "kv", "from": 2}})
        messages = (await socket.receive(4))[2:]
        self.assertEqual([each["Msg"]["revision"] for each in messages], [2, 3])
        self.assertEqual(self.engine.hub.count(CLIENT), 1)

    async def test_refused(self) -> None:
        """An invalid watch gets an error reply, and the socket stays open."""
        socket = await self.websocket(None)
        for args in (
            {"channel": "kv", "from": -1},
            {"channel": "kv", "from": 2**63},
            {"channel": "kv", "from": "3"},
            {"channel": "kv", "from": 3, "snapshot": True},
            {"channel": "kv", "progress": 0.1},
            {"channel": "kv", "progress": -1},
            {"channel": "kv", "prefix": 3},
            {"channel": "kv", "prefix": "a" * 4097},
            {"channel": "mring", "prefix": "a"},
            {"channel": "uring", "from": 3},
            {"channel": "uring", "snapshot": True},
            {"channel": "kv", "until": 3},
        ):
            reply = await socket.ask({"Subscribe": {"rid": 1, **args}})
            self.assertEqual((reply["rid"], reply["code"]), (1, 400), args)
        reply = await socket.ask({"Subscribe": {"channel": "kv", "from": 3}})
        self.assertIn("rid", str(reply["error"]))
        reply = await socket.ask({"Subscribe": {"channel": "kv", "progress": 0.1}})
        self.assertIn("progress", str(reply["error"]))
        self.assertEqual(self.engine.hub.count(CLIENT), 0)

    async def test_bound(self) -> None:
        """A connection has so many subscriptions and no more."""
        socket = await self.websocket(None)
        for number in range(65):
            reply = await socket.ask(
                {"Subscribe": {"rid": number, "channel": "kv", "prefix": f"p{number}"}}
            )
        self.assertEqual((reply["code"], self.engine.hub.count(CLIENT)), (400, 64))


class StreamTests(WatchTestCase):
    async def stream(self, query: str, *headers: str) -> RawClient:
        client = await self.connect()
        lines = "".join(f"{line}\r\n" for line in ("Host: localhost", *headers))
        client.write(f"GET /watch?{query} HTTP/1.1\r\n{lines}\r\n".encode())
        return client

    async def events(self, client: RawClient, count: int) -> list[tuple[str, int | None, Any]]:
        received = await client.until(lambda data: len(Events(data).events) >= count)
        return Events(received).events

    async def test_changes(self) -> None:
        """A stream begins with the revision, and has one event for each change."""
        self.puts(2, 3)
        client = await self.stream("channel=kv&from=2")
        await self.events(client, 3)
        self.do(cas("k2", "x", "y"), put("k4", "4"))
        events = await self.events(client, 5)
        self.assertIn(b"text/event-stream", client.received)
        self.assertEqual(events[0], ("subscribed", None, {"channel": "kv", "revision": 3}))
        self.assertEqual([number for _, number, _ in events], [None, 2, 3, None, 4])
        event = {"Put": {"scope": 0, "key": "k4", "new": "4", "old": None}}
        self.assertEqual(events[4][2], {"channel": "kv", "revision": 4, "msg": event})

    async def test_events_of_one_revision(self) -> None:
        """The last of several events has the id, so that a client that resumes misses none."""
        rings = Rings(self.engine)
        await rings.create(8, "minimal", 1)
        client = await self.stream("channel=mring")
        await self.events(client, 1)
        await rings.join(NewNode("n1", is_worker=True), "i", "h:1", 60_000)
        events = (await self.events(client, 3))[1:]
        self.assertEqual([number for _, number, _ in events], [None, 3])
        kinds = [next(iter(data["msg"])) for _, _, data in events]
        self.assertEqual(kinds, ["NodeAdded", "NodeJoined"])

    async def test_last_event_id(self) -> None:
        """A client that comes back goes on after what it saw last, whatever its URL says."""
        self.puts(2, 5)
        for query in ("channel=kv", "channel=kv&from=1", "channel=kv&snapshot=true"):
            client = await self.stream(query, "Last-Event-ID: 3")
            events = await self.events(client, 3)
            self.assertEqual([number for _, number, _ in events], [None, 4, 5])

    async def test_id_of_the_beginning(self) -> None:
        """A stream without a start revision gets an id for resuming before any change."""
        self.puts(2, 5)
        client = await self.stream("channel=kv")
        self.assertEqual((await self.events(client, 1))[0][1], 5)

    async def test_compacted(self) -> None:
        """A snapshot has the id to come back with at its end."""
        self.puts(2, 60)
        self.compact(50)
        client = await self.stream("channel=kv&from=1&prefix=k2")
        events = await self.events(client, 3)
        self.assertEqual([event for event, _, _ in events], ["subscribed", "compacted", "snapshot"])
        self.assertEqual([number for _, number, _ in events], [None, None, 60])
        self.assertEqual(len(events[2][2]["items"]), 11)

    async def test_marks(self) -> None:
        """Progress marks have the id as well."""
        client = await self.stream("channel=kv&prefix=nothing&progress=1")
        await self.events(client, 1)
        self.puts(2, 2)
        self.sweep(1.5)
        events = await self.events(client, 2)
        self.assertEqual(events[1], ("progress", 2, {"channel": "kv", "revision": 2}))

    async def test_gone(self) -> None:
        """When the client hangs up nothing is left."""
        client = await self.stream("channel=kv")
        await self.events(client, 1)
        self.assertEqual(self.engine.hub.count(CLIENT), 1)
        assert client.transport is not None
        client.transport.loseConnection()
        await client.until_closed()
        while self.engine.hub.count(CLIENT):
            await self.alive()

    async def test_ended(self) -> None:
        """When the node ends it, the stream says where to resume and is closed."""
        self.puts(2, 2)
        client = await self.stream("channel=kv", "Connection: close")
        await self.events(client, 1)
        self.engine.hub.stop()
        await client.until_closed()
        _, _, data = Events(client.received).events[-1]
        self.assertEqual((data["from"], data["code"]), (3, 503))

    @slow
    async def test_slow(self) -> None:
        """A stream that is not read is sent no more than fits, and misses nothing."""
        client = await self.stream("channel=kv")
        await self.events(client, 1)
        transport: Any = client.transport
        transport.pauseProducing()
        for number in range(2, 202):
            self.do(put("k", "v" * 20_000))
            if number % 20 == 0:
                await self.alive()
        (subscription,) = self.engine.hub._all
        self.assertIsNotNone(subscription.missing)
        transport.resumeProducing()
        marker = b'"revision":201,'
        received = await client.until(
            lambda data: data.endswith(b"\n\n\r\n") and marker in data[-50_000:]
        )
        numbers = [number for _, number, _ in Events(received).events[1:]]
        self.assertEqual(numbers, [*range(2, 202)])

    async def test_refused(self) -> None:
        """An invalid watch gets a problem details object, not a stream."""
        for query in (
            "",
            "channel=snot",
            "channel=kv&channel=kv",
            "channel=kv&from=x",
            "channel=kv&from=-1",
            "channel=kv&from=99999999999999999999",
            "channel=kv&snapshot=maybe",
            "channel=kv&progress=soon",
            "channel=kv&progress=nan",
            "channel=kv&progress=0.5",
            "channel=kv&prefix=%ff",
            "channel=mring&prefix=a",
            "channel=uring&from=1",
            "channel=kv&until=4",
        ):
            response = await self.request("GET", f"/watch?{query}")
            self.assertEqual(response.code, 400, query)
            self.assertTrue(response.json()["detail"], query)
        response = await self.request("GET", "/watch?channel=kv", Last_Event_ID="x")
        self.assertEqual(response.code, 400)
        self.engine.stopping = True
        self.assertEqual((await self.request("GET", "/watch?channel=kv")).code, 503)

    async def test_head(self) -> None:
        """HEAD tells what GET would be, and ends."""
        client = await self.connect()
        client.write(b"HEAD /watch?channel=kv HTTP/1.1\r\nHost: localhost\r\n\r\n")
        received = await client.until(lambda data: b"\r\n\r\n" in data)
        self.assertEqual(parse(received).code, 200)
        self.assertEqual(self.engine.hub.count(CLIENT), 0)


class SnapshotTests(SynchronousTestCase):
    """The pieces of snapshots."""

    def setUp(self) -> None:
        self.engine = FakeEngine()

    def test_keys(self) -> None:
        """Large values come a few at a time."""
        for number in range(50):
            self.engine.submit([put(f"k{number:02}", "x" * 100_000)], lambda result: None)
        pieces = list(read_keys(CLIENT, self.engine.state))
        self.assertEqual([is_last for _, is_last in pieces], [False] * (len(pieces) - 1) + [True])
        self.assertLess(max(len(items) for items, _ in pieces), 12)
        found = [item["key"] for items, _ in pieces for item in items]
        self.assertEqual(found, [f"k{number:02}" for number in range(50)])

    def test_ring(self) -> None:
        """A snapshot of the ring has its size, and the vnodes of each node."""
        rings = Rings(self.engine)
        self.successResultOf(rings.create(40_000, "minimal", 1))
        for name in ("n1", "n2"):
            self.successResultOf(rings.add(NewNode(name)))
        pieces = list(read_ring(CHANNELS["mring"], self.engine.state))
        self.assertGreater(len(pieces), 2)
        size, *nodes = [item for items, _ in pieces for item in items]
        self.assertEqual(size, {"size": 40_000})
        owned: dict[str, list[int]] = {}
        for node in nodes:
            owned.setdefault(node["id"], []).extend(node["vnodes"])
        self.assertEqual(owned, {"n1": [*range(20_000)], "n2": [*range(20_000, 40_000)]})


class BoundTests(WatchTestCase):
    limits = evolve(Limits(), subscriptions=2)

    async def test_another_after_one_was_ended(self) -> None:
        """Those that have ended do not count."""
        socket = await self.websocket(None)
        for prefix in ("a", "b"):
            await socket.ask({"Subscribe": {"rid": 1, "channel": "kv", "prefix": prefix}})
        await socket.ask({"Unsubscribe": {"rid": 1, "channel": "kv", "prefix": "a"}})
        reply = await socket.ask({"Subscribe": {"rid": 1, "channel": "kv", "prefix": "c"}})
        self.assertIn("Subscribed", reply)
