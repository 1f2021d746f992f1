"""Large batches of events are sent in parts, and clients get the same as without that."""

import json
from itertools import product

from attrs import define

from tests.core.watch.base import HubTestCase
from tests.server.api.etcd.watch_support import FakeStream
from tests.server.api.etcd.watch_support import WatchTestCase as EtcdWatchTestCase
from tests.server.api.watch_support import Events, WatchTestCase
from tests.support.commands import cas, delete, put
from tests.support.watch_harness import Recorder
from uring.core.etcd_protocol.encoding import to_json
from uring.core.etcd_protocol.messages import WatchCreateRequest, WatchRequest, WatchResponse
from uring.core.keyspace.commands import Txn
from uring.core.watch import large_batches
from uring.errors import Unavailable
from uring.server.api.etcd.watch import WatchStream

KEYS = "abcde"
ALL = Txn((), tuple(put(key, "1") for key in KEYS))


def use_small_parts(test):
    """Let a part have two events."""
    test.patch(large_batches, "LARGE_BYTES", 3 * large_batches.EVENT_BYTES)
    test.patch(large_batches, "PART_BYTES", 2 * large_batches.EVENT_BYTES)


class HubTests(HubTestCase):
    def setUp(self):
        super().setUp()
        use_small_parts(self)
        self.batches = []
        self.sink = Recorder(on_told=lambda batch: self.batches.append(batch))

    def shapes(self):
        return [(len(batch), batch[-1].has_more) for batch in self.batches]

    def test_a_current_watch_gets_a_large_revision_in_parts(self):
        self.replica.subscribe(self.sink, accepts_parts=True)
        self.replica.do(ALL, cas("a", "x", "y"), put("f", "1"))
        self.assertEqual(self.batches, [])
        self.replica.do(put("g", "1"))
        self.replica.settle()
        self.assertEqual(self.shapes()[:3], [(2, True), (2, True), (1, False)])
        self.assertEqual(self.sink.changes, [*product([2], KEYS), (3, "f"), (4, "g")])
        self.assertEqual(self.sink.refused, [(2, "a")])

    def test_a_lagging_watch_gets_a_large_revision_in_parts(self):
        self.replica.do(ALL)
        self.replica.subscribe(self.sink, start=2, accepts_parts=True)
        self.replica.settle()
        self.assertEqual(self.shapes(), [(2, True), (2, True), (1, False)])

    def test_whole(self):
        """A waiter for a lock must see the deletion of its key with those of the earlier ones."""
        self.replica.subscribe(self.sink)
        self.replica.do(ALL)
        self.assertEqual(self.shapes(), [(5, False)])

    def test_prefixes(self):
        """Each subscription gets its own events of a large batch, and few events at once."""
        sinks = {prefix: Recorder() for prefix in (b"k", b"ka", b"kab", b"kb", b"kx")}
        twin = Recorder()
        for prefix, sink in (*sinks.items(), (b"ka", twin)):
            self.replica.subscribe(sink, prefix, accepts_parts=True)
        names = ["a", "ab", "b", "abc", "ac", "ad"]
        self.replica.do(Txn((), tuple(put(name, "1") for name in names)))
        self.assertEqual((sinks[b"kb"].changes, twin.changes), ([(2, "b")], []))
        self.replica.settle()
        for prefix, sink in (*sinks.items(), (b"ka", twin)):
            wanted = [(2, name) for name in names if f"k{name}".encode().startswith(prefix)]
            self.assertEqual(sink.changes, wanted)

    def test_slow_client(self):
        """A client that stops reading gets no further part, and resumes with the revision."""
        self.sink.after_each = lambda: setattr(self.sink, "full", True)
        subscription = self.replica.subscribe(self.sink, accepts_parts=True)
        self.replica.do(ALL)
        self.replica.settle()
        self.assertEqual(len(self.batches), 1)
        self.sink.full = False
        subscription.resume()
        self.replica.settle()
        self.replica.hub.end(Unavailable("the test ends it"))
        self.assertEqual((len(self.batches), self.sink.resume), (2, 2))


class OwnApiTests(WatchTestCase):
    def setUp(self):
        use_small_parts(self)
        return super().setUp()

    def change(self):
        self.do(ALL)
        for _ in range(10):
            self.clock.advance(0)

    async def test_websocket_messages_say_whether_more_of_the_revision_follows(self):
        socket = await self.websocket(None)
        await socket.ask({"Subscribe": {"rid": 1, "channel": "kv"}})
        self.change()
        messages = [each["Msg"] for each in (await socket.receive(6))[1:]]
        self.assertEqual([each["msg"]["Put"]["key"] for each in messages], list(KEYS))
        self.assertEqual(["more" in each for each in messages], [True] * 4 + [False])

    async def test_server_sent_events(self):
        client = await self.connect()
        client.write(b"GET /watch?channel=kv HTTP/1.1\r\nHost: localhost\r\n\r\n")
        await client.until(lambda data: b"subscribed" in data)
        self.change()
        received = await client.until(lambda data: len(Events(data).events) >= 6)
        ids = [number for _, number, _ in Events(received).events[1:]]
        self.assertEqual(ids, [None] * 4 + [2])


@define(eq=False)
class JsonForms(FakeStream):
    """Keeps the responses with events in their JSON form, however they were encoded."""

    def send_encoded(self, response):
        text = response if self.is_json else to_json(WatchResponse.FromString(response))
        self.sent.append(json.loads(text))


class EtcdTests(EtcdWatchTestCase):
    def responses(self, is_json, **options):
        self.setUp()
        self.stream = JsonForms(is_json=is_json)
        self.watches = WatchStream(self.engine, self.stream)
        request = WatchCreateRequest(key=b"a", range_end=b"z", prev_kv=True, watch_id=7, **options)
        self.watches.received(WatchRequest(create_request=request))
        self.stream.sent.clear()
        for ops in (ALL.then, (put("a", "2"), put("b", "2"), *map(delete, "cde"))):
            self.submit(Txn((), ops))
            self.settle()
        return self.taken()

    def test_one_response_for_a_revision(self):
        cases = list(product((False, True), ((), ("NOPUT",), ("NODELETE",))))
        whole = [self.responses(is_json, filters=filters) for is_json, filters in cases]
        self.assertEqual([len(each["events"]) for each in whole[0]], [5, 5])
        use_small_parts(self)
        for (is_json, filters), expected in zip(cases, whole, strict=True):
            self.assertEqual(self.responses(is_json, filters=filters), expected)

    def test_fragments(self):
        """The last response of a revision is no fragment, even if its last part is filtered."""
        use_small_parts(self)
        for is_json in (False, True):
            found = self.responses(is_json, fragment=True, filters=("NODELETE",))
            shapes = [(len(each["events"]), "fragment" in each) for each in found]
            self.assertEqual(shapes, [(2, True), (2, True), (1, False), (2, False)])
