"""The client of etcd's gRPC API, with members that the test plays."""

import hpack
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from uring.core.etcd_protocol import http2_frames as h2
from uring.core.etcd_protocol import messages as m
from uring.errors import OutcomeUnknown, TooLarge
from uring.etcd_engine.address import parse
from uring.etcd_engine.grpc import methods
from uring.etcd_engine.grpc.channel import ATTEMPT_SECONDS, Channel
from uring.etcd_engine.grpc.errors import Refusal
from uring.utils.runtime.twisted import TwistedRuntime

HEADER = m.ResponseHeader(revision=5)


class Member:
    """The other side of one connection."""

    def __init__(self, endpoint, receiver):
        self.endpoint, self.receiver, self.calls = endpoint, receiver, []
        self._encoder, self._decoder = hpack.Encoder(), hpack.Decoder()

    def write(self, data):
        data = data.removeprefix(h2.PREFACE)
        while data:
            high, low, kind, _, number = h2.HEAD.unpack_from(data)
            end = h2.HEAD_BYTES + (high << 8 | low)
            if kind == h2.Kind.HEADERS:
                self.calls.append((number, dict(self._decoder.decode(data[h2.HEAD_BYTES : end]))))
            data = data[end:]

    def abort(self):
        self.receiver.connection_lost(None)

    def send(self, *parts):
        for byte in h2.frame(*parts):
            self.receiver.data_received(bytes([byte]))

    def answer(self, response=None, code=0, text=""):
        """Answer the oldest call, and return its headers."""
        number, headers = self.calls.pop(0)
        if response is not None:
            data = response.SerializeToString()
            self.send(h2.Kind.DATA, 0, number, len(data).to_bytes(5) + data)
        block = self._encoder.encode([("grpc-status", str(code)), ("grpc-message", text)])
        self.send(h2.Kind.HEADERS, h2.END_HEADERS | h2.END_STREAM, number, block)
        return headers


class ChannelTests(SynchronousTestCase):
    def setUp(self):
        self.clock, self.members = Clock(), []

    async def connect(self, endpoint, receiver, timeout):
        self.members.append(Member(endpoint, receiver))
        return self.members[-1]

    def rotate(self):
        pass

    def begin(self, address="etcd://a:1,b:1", settings=b"", **options):
        """Begin a write, and return it with the first member."""
        self.members.clear()
        self.channel = Channel(parse(address), TwistedRuntime(self.clock), self)
        return self.write(**options), self.greet(settings)

    def write(self, **options):
        return Deferred.fromCoroutine(self.channel.call(methods.TXN, m.TxnRequest(), **options))

    def greet(self, settings=b""):
        member = self.members[-1]
        member.send(h2.Kind.SETTINGS, 0, 0, settings)
        return member

    def check_moved_on(self, writing):
        self.assertEqual(self.members[-1].endpoint, "b:1")
        self.greet().answer(m.TxnResponse(header=HEADER))
        self.assertEqual(self.successResultOf(writing).header, HEADER)

    def test_not_started(self):
        """After these errors, even a write without a marker goes to the next member."""
        for code, text in (
            (9, "etcdserver: rpc not supported for learner"),
            (14, "etcdserver: rpc not supported for learner"),
            (14, "etcdserver: no leader"),
            (9, "etcdserver: not capable"),
            (8, "etcdserver: too many requests"),
            (2, "raft proposal dropped"),
        ):
            writing, member = self.begin()
            member.answer(None, code, text)
            self.check_moved_on(writing)
        writing, member = self.begin()
        member.send(h2.Kind.GOAWAY, 0, 0, bytes(8))
        self.check_moved_on(writing)

    def test_in_doubt(self):
        """After these, only a write that may be repeated does."""
        for fail in (
            lambda member: member.answer(None, 14, "etcdserver: request timed out"),
            lambda member: member.answer(None, 14, "etcdserver: leader changed"),
            lambda member: member.answer(None, 1, "context canceled"),
            lambda member: member.answer(m.TxnResponse()),
            lambda member: member.abort(),
            lambda member: self.clock.pump([ATTEMPT_SECONDS / 10] * 11),
        ):
            writing, member = self.begin()
            fail(member)
            self.failureResultOf(writing, OutcomeUnknown)
            writing, member = self.begin(repeatable=True)
            fail(member)
            self.check_moved_on(writing)

    def test_a_call_to_one_member_survives_the_failover_of_another_call(self):
        writing, member = self.begin()
        asking = Deferred.fromCoroutine(self.channel.call_at("a:1", methods.STATUS, m.Empty()))
        member.answer(None, 14, "etcdserver: no leader")
        self.check_moved_on(writing)
        member.answer(m.StatusResponse(header=HEADER))
        self.assertEqual(self.successResultOf(asking).header, HEADER)

    def test_an_oversized_message_becomes_too_large(self):
        writing, member = self.begin()
        member.answer(None, 8, "grpc: received message larger than max (3 vs. 2)")
        self.assertIsInstance(self.failureResultOf(writing, Refusal).value.to_error(), TooLarge)

    def test_without_header(self):
        """etcd 3.4 lists its alarms without a header."""
        _, member = self.begin()
        listing = Deferred.fromCoroutine(self.channel.call(methods.LIST_ALARMS, m.AlarmRequest()))
        member.answer(m.TxnResponse(header=HEADER))
        member.answer(m.AlarmResponse())
        self.assertEqual(self.successResultOf(listing), m.AlarmResponse())

    def test_login(self):
        """The client logs in again for each way in which etcd refuses a token."""
        writing, member = self.begin("etcd+http://me:secret@a:1")
        member.answer(None, 9, "etcdserver: authentication is not enabled")
        self.assertNotIn("token", member.answer(None, 3, "etcdserver: user name is empty"))
        member.answer(m.AuthenticateResponse(header=HEADER, token="first"))
        self.assertEqual(member.answer(m.TxnResponse(header=HEADER))["token"], "first")
        self.successResultOf(writing)
        for code, text in ((16, "invalid auth token"), (3, "revision of auth store is old")):
            writing = self.write()
            member.answer(None, code, text)
            member.answer(m.AuthenticateResponse(header=HEADER, token=f"after-{code}"))
            self.assertEqual(member.answer(m.TxnResponse(header=HEADER))["token"], f"after-{code}")
            self.successResultOf(writing)

    def test_streams(self):
        """Calls beyond the member's limit get another connection: watches never end."""
        self.begin(settings=h2.SETTING.pack(h2.MAX_STREAMS, 1))
        second = self.write()
        self.greet().answer(m.TxnResponse(header=HEADER))
        self.successResultOf(second)
        self.assertEqual([each.endpoint for each in self.members], ["a:1", "a:1"])
