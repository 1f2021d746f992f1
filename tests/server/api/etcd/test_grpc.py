"""etcd's API as gRPC over HTTP/2."""

import gc
from typing import Any
from unittest.mock import patch

from attrs import evolve
from twisted.internet import reactor

from tests.selection import slow
from tests.server.api.etcd.base import EtcdTestCase, GrpcClient, b64
from uring.core.auth.tokens import RETRIES_MAX
from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.http2_frames import (
    ACK,
    END_HEADERS,
    END_STREAM,
    INITIAL_WINDOW,
    NUMBER,
    PADDED,
    PREFACE,
    SETTING,
    WINDOW_BYTES,
    Kind,
    Reason,
    frame,
)
from uring.core.keyspace.limits import KEY_BYTES_MAX
from uring.errors import NoLeader, OutcomeUnknown
from uring.request_handlers.client_limits import Limits
from uring.server.api.etcd import grpc, http2
from uring.server.api.etcd.calls import ELECTION_SECONDS
from uring.server.api.etcd.http2 import PONG_SECONDS
from uring.server.api.websocket.protocol import SessionFactory

PUT = m.PutRequest(key=b"a", value=b"1")


def calls_in_memory():
    gc.collect()
    return {id(each): each for each in gc.get_objects() if type(each) is grpc.GrpcCall}


class CallTests(EtcdTestCase):
    async def test_unary(self) -> None:
        """One request gets one response, and the status 0."""
        client = await self.grpc()
        response = await client.call("KV/Put", PUT, m.PutResponse)
        self.assertEqual(response.header.revision, 2)
        found = await client.call("KV/Range", m.RangeRequest(key=b"a"), m.RangeResponse)
        self.assertEqual(
            found.kvs,
            [m.KeyValue(key=b"a", create_revision=2, mod_revision=2, version=1, value=b"1")],
        )

    async def test_only_a_get_without_options_takes_the_fast_path(self) -> None:
        for size in (1, 125, 126, 127, 128, 129, 1024):
            key = b"k" * size
            self.assertEqual(grpc._plain_key(m.RangeRequest(key=key).SerializeToString()), key)
            for other in ({"key": key, "limit": 1}, {"range_end": key}, {"key": b"\0" + key}):
                self.assertEqual(grpc._plain_key(m.RangeRequest(**other).SerializeToString()), b"")

    async def test_calls_with_a_deadline_take_the_fast_path(self) -> None:
        client, deadline = await self.grpc(), {"grpc-timeout": "4999987u"}
        self.patch(grpc, "respond", None)
        await client.call("KV/Put", PUT, m.PutResponse, **deadline)
        found = await client.call("KV/Range", m.RangeRequest(key=b"a"), m.RangeResponse, **deadline)
        self.assertEqual(found.count, 1)

    async def test_errors(self) -> None:
        """Errors are in the trailers."""
        client = await self.grpc()
        found = await client.error("KV/Put", m.PutRequest())
        self.assertEqual(found, (3, "etcdserver: key is not provided"))
        self.engine.error = OutcomeUnknown()
        self.assertEqual(await client.error("KV/Put", PUT), (14, "etcdserver: request timed out"))

    @slow
    async def test_memory_of_errors(self) -> None:
        """Calls that are refused do not stay in memory."""
        # Earlier tests in this process may have left calls behind.
        earlier = calls_in_memory()
        client = await self.grpc()
        for request in (m.PutRequest(), PUT):
            await client.error("KV/Put", request)
            self.engine.error = OutcomeUnknown()
        left = [call for key, call in calls_in_memory().items() if key not in earlier]
        self.assertEqual(left, [])

    async def test_refused_write(self) -> None:
        """A write that the present state does not allow gets the same reason as from etcd."""
        client = await self.grpc()
        for request, status in (
            (
                m.PutRequest(key=b"a", value=b"1", lease=9),
                (5, "etcdserver: requested lease not found"),
            ),
            (m.PutRequest(key=b"a", ignore_value=True), (3, "etcdserver: key not found")),
        ):
            self.assertEqual(await client.error("KV/Put", request), status)

    async def test_cancelled_write(self) -> None:
        """A write that was not carried out is not repeated if its client has cancelled it."""
        self.engine.holding = True
        client = await self.grpc()
        stream = client.open("KV/Put")
        client.send(stream, m.PutRequest(key=b"a", value=b"1", lease=9), END_STREAM)
        client.write(frame(Kind.RST_STREAM, 0, stream, NUMBER.pack(8)))
        client.write(frame(Kind.PING, 0, 0, bytes(8)))
        await client.raw.until(lambda received: bool(client.of(Kind.PING)))
        self.engine.holding = False
        self.engine.release()
        self.assertEqual(self.engine.applied, 1)

    async def test_only_call(self) -> None:
        """The response to the only call of a connection does not wait for the end of the turn."""
        client = await self.grpc()
        await client.call("KV/Put", PUT, m.PutResponse)
        self.patch(SessionFactory, "flush_later", lambda factory, protocol: None)
        await client.call("KV/Put", PUT, m.PutResponse)
        found = await client.call("KV/Range", m.RangeRequest(key=b"a"), m.RangeResponse)
        self.assertEqual(found.kvs[0].version, 2)

    async def test_late_error(self) -> None:
        """A client gets an error that the engine reports after some time."""
        submit = type(self.engine).submit

        def submit_later(*arguments: Any) -> None:
            reactor.callLater(0, submit, *arguments)  # type: ignore[attr-defined]

        self.patch(type(self.engine), "submit", submit_later)
        client, unknown = await self.grpc(), m.LeaseRequest(ID=9)
        status = await client.error("Lease/LeaseRevoke", unknown)
        self.assertEqual(status, (5, "etcdserver: requested lease not found"))
        self.engine.error = OutcomeUnknown()
        self.assertEqual(await client.error("KV/Put", PUT), (14, "etcdserver: request timed out"))

    async def test_unexpected_error(self) -> None:
        """An error in the node's code ends only its call, and is logged."""
        client = await self.grpc()

        def fail(*arguments: object) -> bytes:
            raise RuntimeError("broken")

        with patch.object(grpc.SingleCommand, "encode_plain", fail):
            self.assertEqual((await client.error("KV/Put", PUT))[0], 13)
        self.assertEqual(len(self.flushLoggedErrors(RuntimeError)), 1)
        await client.call("KV/Put", PUT, m.PutResponse)

    async def test_unsupported(self) -> None:
        """Unknown calls are refused with a sentence that says so."""
        client = await self.grpc()
        code, text = await client.error("Auth/UserAdd", m.Empty())
        self.assertEqual(code, 12)
        self.assertIn("`uring token`", text)

    async def test_renewals(self) -> None:
        """A stream of renewals gets a response to each, and ends after the last request."""
        client = await self.grpc()
        await client.call(
            "Lease/LeaseGrant", m.LeaseGrantRequest(TTL=20, ID=7), m.LeaseGrantResponse
        )
        stream = client.open("Lease/LeaseKeepAlive")
        for lease in (7, 8):
            client.send(stream, m.LeaseRequest(ID=lease))
        found = await client.receive(stream, m.LeaseKeepAliveResponse, 2)
        self.assertEqual([(each.ID, each.TTL) for each in found], [(7, 20), (8, 0)])
        client.send(stream, m.LeaseRequest(ID=7), END_STREAM)
        self.assertEqual((await client.ended(stream))[0], 0)
        self.assertEqual(len(client.messages(stream, m.LeaseKeepAliveResponse)), 3)

    async def test_repeated_renewals(self) -> None:
        """Requests that arrive during a renewal share the next one, and each gets a response."""
        client = await self.grpc()
        await client.call(
            "Lease/LeaseGrant", m.LeaseGrantRequest(TTL=20, ID=7), m.LeaseGrantResponse
        )
        submit, held = self.engine.submit, []
        with patch.object(type(self.engine), "submit", lambda _, *given: held.append(given)):
            stream = client.open("Lease/LeaseKeepAlive")
            client.send(stream, m.LeaseRequest(ID=7))
            await client.call("KV/Range", m.RangeRequest(key=b"a"), m.RangeResponse)
            for flags in (0, 0, END_STREAM):
                client.send(stream, m.LeaseRequest(ID=7), flags)
            await client.call("KV/Range", m.RangeRequest(key=b"a"), m.RangeResponse)
            self.assertEqual(len(held), 1)
            submit(*held.pop())
            await client.receive(stream, m.LeaseKeepAliveResponse, 1)
            self.assertEqual(len(client.messages(stream, m.LeaseKeepAliveResponse)), 1)
            submit(*held.pop())
            self.assertEqual((await client.ended(stream))[0], 0)
        found = client.messages(stream, m.LeaseKeepAliveResponse)
        self.assertEqual(([(each.ID, each.TTL) for each in found], held), ([(7, 20)] * 4, []))

    async def test_renewals_that_arrive_together(self):
        """They have waited in the socket of a busy node, so one renewal is new enough for all."""
        client = await self.grpc()
        await client.call(
            "Lease/LeaseGrant", m.LeaseGrantRequest(TTL=20, ID=7), m.LeaseGrantResponse
        )
        submit, held = self.engine.submit, []
        with patch.object(type(self.engine), "submit", lambda _, *given: held.append(given)):
            stream = client.open("Lease/LeaseKeepAlive")
            for flags in (0, 0, END_STREAM):
                client.send(stream, m.LeaseRequest(ID=7), flags)
            await client.call("KV/Range", m.RangeRequest(key=b"a"), m.RangeResponse)
            submit(*held.pop())
            await client.call("KV/Range", m.RangeRequest(key=b"a"), m.RangeResponse)
        found = client.messages(stream, m.LeaseKeepAliveResponse)
        self.assertEqual(([(each.ID, each.TTL) for each in found], held), ([(7, 20)] * 3, []))

    async def test_token(self) -> None:
        """The token is in the metadata."""
        client = await self.grpc()
        response = await client.call("KV/Put", PUT, m.PutResponse, token="any")
        self.assertTrue(response.HasField("header"))

    async def put_without_a_leader(self, **headers: str) -> tuple[GrpcClient, int]:
        """Return the client and the stream of a call that waits."""
        self.engine.error = NoLeader()
        client = await self.grpc()
        stream = client.open("KV/Put", **headers)
        client.send(stream, PUT, END_STREAM)
        while not self.engine.access._waiting:
            await self.alive()
        return client, stream

    def tick(self, seconds: float) -> None:
        self.clock.advance(seconds)
        self.engine.access.is_current = True

    async def test_election(self) -> None:
        """A write waits for the election of a leader, but not for long."""
        client, stream = await self.put_without_a_leader()
        self.tick(0.1)
        self.engine.error = None
        self.tick(0.1)
        self.assertEqual(((await client.ended(stream))[0], self.engine.applied), (0, 1))
        client, stream = await self.put_without_a_leader()
        self.tick(ELECTION_SECONDS)
        self.assertEqual(await client.ended(stream), (14, "etcdserver: no leader"))

    async def test_many_calls_wait_for_an_election(self):
        """They take turns, because repeating all at each tick would delay the election."""
        self.engine.error, count = NoLeader(), 2 * RETRIES_MAX + 1
        client = await self.grpc()
        streams = [client.open("KV/Put") for _ in range(count)]
        for stream in streams:
            client.send(stream, PUT, END_STREAM)
        while len(self.engine.access._waiting) < count:
            await self.alive()
        self.tick(0.1)
        self.engine.error, applied = None, []
        for _ in range(3):
            self.tick(0.1)
            applied.append(self.engine.applied)
        self.assertEqual(applied, [RETRIES_MAX, 2 * RETRIES_MAX, count])
        self.assertEqual((await client.ended(streams[0]))[0], 0)

    async def test_abandoned_write(self) -> None:
        """A write that waits for a leader is dropped if its client gives up."""
        client, stream = await self.put_without_a_leader()
        client.write(frame(Kind.RST_STREAM, 0, stream, NUMBER.pack(8)))
        client.write(frame(Kind.PING, 0, 0, bytes(8)))
        await client.raw.until(lambda received: bool(client.of(Kind.PING)))
        self.engine.error = None
        self.tick(0.1)
        client, stream = await self.put_without_a_leader(**{"grpc-timeout": "500m"})
        self.engine.error = None
        self.tick(0.5)
        self.assertEqual((await client.ended(stream))[0], 14)
        self.assertEqual(self.engine.applied, 0)

    async def test_watch_without_a_leader(self) -> None:
        """A watch waits for a leader, unless the client asks for an error."""
        self.engine.access.is_current, self.engine.error = False, NoLeader()
        client, create = (
            await self.grpc(),
            m.WatchRequest(create_request=m.WatchCreateRequest(key=b"a")),
        )
        streams = [client.open("Watch/Watch") for _ in range(3)]
        for stream in streams:
            client.send(stream, create)
        client.write(frame(Kind.DATA, 0, streams[1], b"\0\0\0\0\1\x0a"))  # damaged
        client.write(frame(Kind.RST_STREAM, 0, streams[2], NUMBER.pack(8)))
        found = await client.error("Watch/Watch", create, hasleader="true")
        self.assertEqual(found, (14, "etcdserver: no leader"))
        self.engine.access.is_current, self.engine.error = True, None
        self.assertEqual((await client.ended(streams[1]))[0], 3)
        (response,) = await client.receive(streams[0], m.WatchResponse)
        self.assertTrue(response.created)
        self.assertEqual(len(self.engine.hub._all), 1)

    async def test_renewal_without_a_leader(self) -> None:
        """A client that repeats a renewal is sent on, but not for an election or a pause."""
        client = await self.grpc()
        with patch.object(type(self.engine), "submit", lambda *given: None):
            stream = client.open("Lease/LeaseKeepAlive")
            client.send(stream, m.LeaseRequest(ID=7), 0)
            for elections, error in ((2, NoLeader()), (3, None), (3, NoLeader())):
                await client.error("KV/Unknown", m.Empty())  # the node has read all requests
                self.assertIsNone(client.status(stream))
                self.engine.access.is_current = False
                self.engine.silent_elections, self.engine.error = elections, error
                client.send(stream, m.LeaseRequest(ID=7), 0)
            await client.error("KV/Unknown", m.Empty())
        self.assertEqual(client.status(stream), (14, "etcdserver: no leader"))

    async def test_both_protocols(self) -> None:
        """HTTP/1.1 and HTTP/2 share the port, however the first bytes arrive."""
        client = GrpcClient(await self.connect())
        for byte in PREFACE + frame(Kind.SETTINGS, 0, 0):
            client.write(bytes((byte,)))
        await client.call("KV/Put", PUT, m.PutResponse)
        self.assertEqual((await self.ask("kv/range", {"key": b64("a")}))["count"], "1")


class FlowTests(EtcdTestCase):
    async def test_large_messages(self) -> None:
        """The largest value passes in both directions, as the client opens its windows."""
        client = await self.grpc()
        value = b"x" * (1 << 20)
        await client.call("KV/Put", m.PutRequest(key=b"a", value=value), m.PutResponse)
        stream = client.open("KV/Range")
        client.send(stream, m.RangeRequest(key=b"a"), END_STREAM)
        await client.raw.until(lambda received: sum(map(len, client.of(Kind.DATA))) >= 65_535 - 30)
        self.assertIsNone(client.status(stream))
        for number in (0, stream):
            client.write(frame(Kind.WINDOW_UPDATE, 0, number, NUMBER.pack(2 << 20)))
        await client.ended(stream)
        (found,) = client.messages(stream, m.RangeResponse)
        self.assertEqual(found.kvs[0].value, value)

    async def test_turns(self) -> None:
        """A large response goes to the socket in several turns, however large the windows are."""
        self.patch(http2, "TURN_BYTES", 50_000)
        client, value, sizes = await self.grpc(), b"x" * (1 << 20), []
        await client.call("KV/Put", m.PutRequest(key=b"a", value=value), m.PutResponse)
        write = http2.write_now
        self.patch(http2, "write_now", lambda to, data: (sizes.append(len(data)), write(to, data)))
        client.write(frame(Kind.SETTINGS, 0, 0, SETTING.pack(INITIAL_WINDOW, 2 << 20)))
        client.write(frame(Kind.WINDOW_UPDATE, 0, 0, NUMBER.pack(2 << 20)))
        stream = client.open("KV/Range")
        client.send(stream, m.RangeRequest(key=b"a"), END_STREAM)
        await client.ended(stream)
        self.assertEqual(client.messages(stream, m.RangeResponse)[0].kvs[0].value, value)
        self.assertLess(max(sizes), 100_000)

    async def test_settings(self) -> None:
        """A smaller window of the client applies also to calls that have begun."""
        client = await self.grpc()
        client.write(frame(Kind.SETTINGS, 0, 0, SETTING.pack(INITIAL_WINDOW, 10)))
        stream = client.open("KV/Range")
        client.send(stream, m.RangeRequest(key=b"a"), END_STREAM)
        await client.raw.until(lambda received: bool(client.of(Kind.DATA)))
        self.assertEqual([len(data) for data in client.of(Kind.DATA)], [10])
        client.write(frame(Kind.SETTINGS, 0, 0, SETTING.pack(INITIAL_WINDOW, 1000)))
        self.assertEqual((await client.ended(stream))[0], 0)

    @slow
    async def test_windows_of_the_node(self) -> None:
        """The node opens its windows again, so that a long stream of requests never stops."""
        client = await self.grpc()
        stream = client.open("Lease/LeaseKeepAlive")
        padding = bytes((255,)) + b"\0\0\0\0\2\x08\x07" + bytes(255)
        count = WINDOW_BYTES // 2 // len(padding) + 1
        client.write(frame(Kind.DATA, PADDED, stream, padding) * count)
        await client.raw.until(lambda received: len(client.of(Kind.WINDOW_UPDATE)) >= 3)
        self.assertEqual(len(client.of(Kind.WINDOW_UPDATE)), 3)

    async def test_too_large(self) -> None:
        """A message beyond the limit is refused before it has arrived."""
        client = await self.grpc()
        stream = client.open("KV/Put")
        client.write(frame(Kind.DATA, 0, stream, b"\0\x7f\0\0\0"))
        found = await client.ended(stream)
        self.assertEqual(found, (3, "etcdserver: request is too large"))

    async def test_ping(self) -> None:
        """A ping is answered with its own data."""
        client = await self.grpc()
        client.write(frame(Kind.PING, 0, 0, b"12345678"))
        await client.raw.until(lambda received: bool(client.of(Kind.PING)))
        self.assertIn((Kind.PING, ACK, 0, b"12345678"), client.frames)

    async def test_many_pings(self) -> None:
        """Clients of gRPC send a ping after each answer, so later answers are delayed a little."""
        client = await self.grpc()
        for data in (b"00000001", b"00000002", b"00000003"):
            client.write(frame(Kind.PING, 0, 0, data))
            await client.raw.until(lambda received: bool(client.of(Kind.PING)))
        await self.alive()
        self.assertEqual(len(client.of(Kind.PING)), 1)
        self.clock.advance(PONG_SECONDS)
        await client.raw.until(lambda received: len(client.of(Kind.PING)) == 3)


class BacklogTests(EtcdTestCase):
    limits = evolve(Limits(), backlog_bytes=200_000)

    async def client_with_keys(self) -> GrpcClient:
        """Store more than the limit, and return a client with a small window for each call."""
        client = await self.grpc()
        client.write(frame(Kind.WINDOW_UPDATE, 0, 0, NUMBER.pack(1 << 30)))
        for key in (b"a", b"b", b"c"):
            await client.call("KV/Put", m.PutRequest(key=key, value=b"x" * 100_000), m.PutResponse)
        return client

    async def test_slow_client(self) -> None:
        """While a client does not read a large response, its writes are carried out, or refused."""
        client, read = await self.client_with_keys(), m.RangeRequest(key=b"a", range_end=b"d")
        client.send(client.open("KV/Range"), read, END_STREAM)
        await client.call("KV/Put", m.PutRequest(key=b"d"), m.PutResponse)
        self.patch(grpc, "RANGE_BYTES_MAX", 0)
        for name, request in (("KV/Put", PUT), ("KV/Range", read)):
            found = await client.error(name, request)
            self.assertEqual(found, (8, "etcdserver: too many requests"))
        self.assertEqual(self.engine.applied, 4)

    async def test_many_responses(self) -> None:
        """The limit holds for reads that were requested together, but a write is confirmed."""
        client = await self.client_with_keys()
        self.patch(grpc, "RANGE_BYTES_MAX", 0)
        self.engine.holding = True
        reads = [client.open("KV/Range") for _ in range(3)]
        for stream in reads:
            client.send(stream, m.RangeRequest(key=b"a", range_end=b"d"), END_STREAM)
        write = client.open("KV/Put")
        client.send(write, PUT, END_STREAM)
        while len(self.engine.held) < 4:
            await self.alive()
        self.engine.holding = False
        self.engine.release()
        self.assertEqual([(await client.ended(stream))[0] for stream in reads[1:]], [8, 8])
        self.assertEqual(((await client.ended(write))[0], self.engine.applied), (0, 4))


class HostileTests(EtcdTestCase):
    limits = evolve(Limits(), in_flight=8)

    async def test_invalid_frames(self) -> None:
        """Violations of the protocol end the connection with the reason, and no other one."""
        headers = GrpcClient(None).headers("KV/Put")  # type: ignore[arg-type]
        first = frame(Kind.HEADERS, 0, 1, headers)
        opened = frame(Kind.HEADERS, END_HEADERS, 1, headers)
        cases = [
            (frame(Kind.DATA, 0, 1, b"x"), Reason.PROTOCOL_ERROR),
            (frame(Kind.HEADERS, END_HEADERS, 2, headers), Reason.PROTOCOL_ERROR),
            (frame(Kind.HEADERS, END_HEADERS, 1, b"\xff\xff\xff"), Reason.COMPRESSION_ERROR),
            (frame(Kind.PUSH_PROMISE, 0, 1, bytes(4)), Reason.PROTOCOL_ERROR),
            (frame(Kind.CONTINUATION, 0, 1, b"x"), Reason.PROTOCOL_ERROR),
            (first + frame(Kind.PING, 0, 0, bytes(8)), Reason.PROTOCOL_ERROR),
            (first + frame(Kind.CONTINUATION, 0, 1) * 9, Reason.PROTOCOL_ERROR),
            (first + frame(Kind.CONTINUATION, 0, 1, bytes(16_000)) * 3, Reason.ENHANCE_YOUR_CALM),
            (opened + frame(Kind.DATA, PADDED, 1, b"\x09x"), Reason.PROTOCOL_ERROR),
            (opened + frame(Kind.DATA, PADDED, 1), Reason.FRAME_SIZE_ERROR),
            (frame(Kind.SETTINGS, 0, 0, b"123"), Reason.FRAME_SIZE_ERROR),
            (frame(Kind.WINDOW_UPDATE, 0, 0, b"\x7f\xff\xff\xff"), Reason.FLOW_CONTROL_ERROR),
            (b"\xff" * 9, Reason.FRAME_SIZE_ERROR),
        ]
        for data, reason in cases:
            client = await self.grpc()
            client.write(data)
            await client.raw.until_closed()
            (payload,) = client.of(Kind.GOAWAY)
            self.assertEqual(payload[4:8], NUMBER.pack(reason), data[:40])
        await self.alive()

    async def test_too_many_calls(self) -> None:
        """Calls beyond the limit are refused, also if the client has cancelled the others."""
        self.engine.holding = True
        client = await self.grpc()
        for _ in range(20):
            stream = client.open("KV/Put")
            client.send(stream, PUT, END_STREAM)
            client.write(frame(Kind.RST_STREAM, 0, stream, NUMBER.pack(8)))
        await client.raw.until(lambda received: len(client.of(Kind.RST_STREAM)) >= 12)
        self.assertEqual(set(client.of(Kind.RST_STREAM)), {NUMBER.pack(Reason.REFUSED_STREAM)})
        self.assertEqual(len(self.engine.held), 8)
        self.engine.holding = False
        self.engine.release()
        await client.call("KV/Put", PUT, m.PutResponse)

    async def test_refused_calls(self) -> None:
        """Calls that are refused at once do not count as open."""
        client = await self.grpc()
        for _ in range(20):
            self.assertEqual((await client.ended(client.open("Auth/UserAdd")))[0], 12)
        await client.call("KV/Put", PUT, m.PutResponse)

    async def test_damaged_message(self) -> None:
        """A message that cannot be decoded ends only its call."""
        client = await self.grpc()
        for data, code in ((b"\0\0\0\0\1\x0a", 3), (b"\1\0\0\0\1\x0a", 12)):
            stream = client.open("KV/Put")
            client.write(frame(Kind.DATA, END_STREAM, stream, data))
            self.assertEqual((await client.ended(stream))[0], code)
        await client.call("KV/Put", PUT, m.PutResponse)

    async def test_damaged_message_after_others(self) -> None:
        """A message that cannot be decoded also ends the watches and the waiting of its call."""
        client, lock = await self.grpc(), m.LockRequest(name=b"jobs")
        await client.call("v3lockpb.Lock/Lock", lock, m.LockResponse)
        create = m.WatchRequest(create_request=m.WatchCreateRequest(key=b"a"))
        for name, request in (("v3lockpb.Lock/Lock", lock), ("Watch/Watch", create)):
            stream = client.open(name)
            client.send(stream, request)
            while not self.engine.hub._all:
                await self.alive()
            client.write(frame(Kind.DATA, 0, stream, b"\0\0\0\0\1\x0a"))
            self.assertEqual((await client.ended(stream))[0], 3)
            self.assertEqual(self.engine.hub._all, {})

    async def test_second_request(self) -> None:
        """A client cannot wait several times for a lock in one call."""
        client, lock = await self.grpc(), m.LockRequest(name=b"jobs")
        await client.call("v3lockpb.Lock/Lock", lock, m.LockResponse)
        stream = client.open("v3lockpb.Lock/Lock")
        client.send(stream, lock)
        client.send(stream, lock)
        self.assertEqual((await client.ended(stream))[0], 12)
        self.assertEqual(self.engine.hub._all, {})

    async def test_early_requests(self) -> None:
        """The requests of a watch that waits for a leader have a limited size."""
        self.engine.access.is_current, self.engine.error = False, NoLeader()
        client = await self.grpc()
        stream = client.open("Watch/Watch")
        message = b"\0" + (1 << 20).to_bytes(4) + bytes(1 << 20)
        pieces = [message[start : start + 16_384] for start in range(0, len(message), 16_384)]
        data = b"".join(frame(Kind.DATA, 0, stream, piece) for piece in pieces)
        for _ in range(17):
            client.write(data)
        self.assertEqual((await client.ended(stream))[0], 8)

    async def test_refused_watch(self) -> None:
        """An invalid request for a watch ends the call, also if the next one came with it."""
        self.engine.access.is_current, self.engine.holding = False, True
        client = await self.grpc()
        stream = client.open("Watch/Watch")
        for key in (b"a" * (KEY_BYTES_MAX + 1), b"a"):
            client.send(stream, m.WatchRequest(create_request=m.WatchCreateRequest(key=key)))
        client.write(frame(Kind.PING, 0, 0, bytes(8)))
        await client.raw.until(lambda received: bool(client.of(Kind.PING)))
        self.engine.access.is_current = True
        self.engine.release()
        self.assertEqual((await client.ended(stream))[0], 3)
        self.assertEqual(self.engine.hub._all, {})

    async def test_web_page(self) -> None:
        """Requests of other types, such as those of web pages, are refused."""
        client = await self.grpc()
        code, _ = await client.error("KV/Put", PUT, **{"content-type": "text/plain"})
        self.assertEqual((code, self.engine.applied), (2, 0))

    async def test_idle(self) -> None:
        """A connection without calls is closed after a while; one with a watch is kept."""
        idle, watching = await self.grpc(), await self.grpc()
        stream = watching.open("Watch/Watch")
        watching.send(stream, m.WatchRequest(create_request=m.WatchCreateRequest(key=b"a")))
        await watching.receive(stream, m.WatchResponse)
        pings = 0
        for _ in range(70):
            self.clock.advance(1.0)
            while len(watching.of(Kind.PING)) == pings and self.site.now % 20 == 0:
                await self.alive()
            if len(watching.of(Kind.PING)) > pings:
                pings += 1
                watching.write(frame(Kind.PING, ACK, 0, bytes(8)))
                await self.alive()
        await idle.raw.until_closed()
        self.assertEqual(idle.of(Kind.GOAWAY), [bytes(8) + b"idle"])
        self.assertFalse(watching.raw.closed)

    async def test_dead_client(self) -> None:
        """A connection with a watch is closed if the client answers no pings."""
        client = await self.grpc()
        stream = client.open("Watch/Watch")
        client.send(stream, m.WatchRequest(create_request=m.WatchCreateRequest(key=b"a")))
        await client.receive(stream, m.WatchResponse)
        for _ in range(45):
            self.clock.advance(1.0)
        await client.raw.until_closed()
        while self.engine.hub._all:
            await self.alive()
