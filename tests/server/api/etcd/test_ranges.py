"""Large ranges."""

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.server.api.etcd.base import EtcdTestCase, b64
from tests.support.commands import put
from tests.support.fake_engine import FakeEngine
from uring.core.engine.requests import write
from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.http2_frames import END_STREAM, NUMBER, Kind, frame
from uring.core.keyspace.commands import Compact
from uring.server.api.etcd import grpc, ranges

ALL = m.RangeRequest(key=b"k", range_end=b"l")


class PagesTests(SynchronousTestCase):
    def setUp(self):
        self.patch(ranges, "SMALL_BYTES", 100)
        self.patch(ranges, "PAGE_BYTES", 200)
        self.engine = FakeEngine()
        self.do(write(self.engine, *[put(f"k{number:02}", "old") for number in range(40)]))

    def do(self, work):
        return self.successResultOf(Deferred.fromCoroutine(work))

    def read(self, large):
        return m.RangeResponse(**self.do(large.read(lambda: True)).fields)

    def test_all_pages_are_read_at_one_revision(self):
        large = self.do(ranges.read_range(self.engine, ALL, lambda: True))
        self.do(write(self.engine, put("k39", "new"), put("k40", "new")))
        found = self.read(large)
        self.assertEqual((found.header.revision, found.count, found.more), (41, 40, False))
        self.assertEqual([each.value for each in found.kvs], [b"old"] * 40)

    def test_the_limit_applies_across_pages(self):
        large = self.do(
            ranges.read_range(
                self.engine, m.RangeRequest(key=b"k", range_end=b"l", limit=33), lambda: True
            )
        )
        found = self.read(large)
        self.assertEqual((len([*found.kvs]), found.count, found.more), (33, 40, True))

    def test_a_read_restarts_after_a_compaction(self):
        large = self.do(ranges.read_range(self.engine, ALL, lambda: True))
        self.do(write(self.engine, put("k40", "new"), Compact(42)))
        found = self.read(large)
        self.assertEqual((found.header.revision, found.count), (42, 41))


class LargeRangeTests(EtcdTestCase):
    async def fill(self):
        self.patch(ranges, "SMALL_BYTES", 100_000)
        self.patch(ranges, "PAGE_BYTES", 100_000)
        await write(self.engine, *[put(f"k{number}", "x" * 50_000) for number in range(10)])

    async def test_parallel_ranges_wait(self):
        """They are not refused although the client reads slowly, and small calls pass them."""
        await self.fill()
        self.patch(grpc, "RANGE_BYTES_MAX", 600_000 - self.limits.backlog_bytes)
        client = await self.grpc()
        streams = [client.open("KV/Range") for _ in range(5)]
        for stream in streams:
            client.send(stream, ALL, END_STREAM)
        client.write(frame(Kind.WINDOW_UPDATE, 0, 0, NUMBER.pack(1 << 30)))
        await client.call("KV/Range", m.RangeRequest(key=b"a"), m.RangeResponse)
        for stream in streams[:2]:  # one that is being sent, and one that waits
            client.write(frame(Kind.RST_STREAM, 0, stream, NUMBER.pack(8)))
        for stream in streams[2:]:
            client.write(frame(Kind.WINDOW_UPDATE, 0, stream, NUMBER.pack(1 << 30)))
        for stream in streams[2:]:
            self.assertEqual(await client.ended(stream), (0, ""))
            (found,) = client.messages(stream, m.RangeResponse)
            self.assertEqual((len(found.kvs), found.count, found.more), (10, 10, False))

    async def test_a_count_is_no_longer_wanted_once_its_call_is_cancelled(self):
        asked = []
        query = FakeEngine.query

        def hold(engine, queries, done, stale=False, check=None, is_wanted=None):
            if queries[0].end:
                asked.append(is_wanted)
            else:
                query(engine, queries, done, stale, check)

        self.patch(FakeEngine, "query", hold)
        client = await self.grpc()
        stream = client.open("KV/Range")
        client.send(stream, m.RangeRequest(key=b"k", range_end=b"l", limit=1), END_STREAM)
        await client.call("KV/Range", m.RangeRequest(key=b"a"), m.RangeResponse)
        self.assertTrue(asked[0]())
        client.write(frame(Kind.RST_STREAM, 0, stream, NUMBER.pack(8)))
        await client.call("KV/Range", m.RangeRequest(key=b"a"), m.RangeResponse)
        self.assertFalse(asked[0]())

    async def test_an_oversized_json_response_is_rejected(self):
        await self.fill()
        request = {"key": b64("k"), "range_end": b64("l")}
        self.assertEqual(len((await self.ask("kv/range", request))["kvs"]), 10)
        self.patch(ranges, "RESPONSE_BYTES_MAX", 200_000)
        self.assertIn("read it in parts", (await self.ask("kv/range", request))["error"])
