"""Nodes that a client reaches through connections in memory, on a simulated clock."""

import json
import re
from base64 import b64encode
from hashlib import sha1

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase
from websockets.frames import Frame, Opcode
from websockets.streams import StreamReader

from uring.client import Client
from uring.client.leases.renewal import HeldLease

GUID = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
TICK = 0.05
REPLIES = {"Put": 7, "Get": "v", "Stamp": 1, "KeepAlive": {"ttl": 1}}


class Node:
    """An address.  Its attributes say how it behaves."""

    def __init__(self, clock):
        self.clock, self.sockets, self.commands = clock, [], []
        self.is_stopped = self.has_no_leader = False
        self.silent_from_start = 0
        """The number of further connections that never pass data."""
        self.subprotocol = "uring.3"
        """None for a proxy without WebSockets."""
        self.commit_seconds, self.bytes_a_tick, self.pings = 0.0, 1 << 30, 0

    async def connect(self, endpoint, receiver, timeout):
        self.sockets.append(Socket(self, receiver))
        if self.silent_from_start:
            self.silent_from_start -= 1
            self.sockets[-1].is_silent = True
        return self.sockets[-1]


class Socket:
    def __init__(self, node, receiver):
        self.node, self.receiver = node, receiver
        self.is_open, self.is_silent = True, False
        self.unread, self.text = b"", b""
        self.reader = self.parser = None

    def write(self, data):
        self.unread += data

    def close(self):
        if self.is_open:
            self.is_open = False
            self.node.clock.callLater(0, self.receiver.connection_lost, None)

    abort = close

    def send(self, data):
        if self.is_open and not self.is_silent and not self.node.is_stopped:
            self.receiver.data_received(data)

    def tick(self):
        if self.is_silent or self.node.is_stopped or not self.unread:
            return None
        size = self.node.bytes_a_tick
        data, self.unread = self.unread[:size], self.unread[size:]
        if self.reader is None:
            self.respond(data)
            return None
        if self.unread:  # as a node does while it cannot get to the client's pings
            self.send(Frame(Opcode.PONG, b"").serialize(mask=False))
        self.reader.feed_data(data)
        while True:
            self.parser = self.parser or Frame.parse(self.reader.read_exact, mask=True)
            try:
                return next(self.parser)
            except StopIteration as end:
                self.parser = None
                self.handle(end.value)

    def respond(self, request):
        key = re.search(rb"Sec-WebSocket-Key: (\S+)", request)
        head = b"HTTP/1.1 %d Status\r\nContent-Length: %d\r\n\r\n%b"
        if self.node.has_no_leader and b"/livez" not in request:
            self.send(head % (503, 20, b'{"code":"no_leader"}'))
        elif key and self.node.subprotocol:
            self.reader = StreamReader()
            accepted = b64encode(sha1(key[1] + GUID).digest()), self.node.subprotocol.encode()
            lines = b"Sec-WebSocket-Accept: %b\r\nSec-WebSocket-Protocol: %b" % accepted
            self.send(b"HTTP/1.1 101 Switching\r\n%b\r\n\r\n" % lines)
        elif request.startswith(b"GET /watch"):
            self.node.commands.append("GET /watch")
        elif request.startswith(b"GET"):
            self.send(head % (400 if key else 200, 13, b'{"value":"v"}'))
        else:
            self.node.commands.append("POST")
            self.node.clock.callLater(self.node.commit_seconds, self.send, head % (201, 2, b"{}"))

    def handle(self, frame):
        if frame.opcode is Opcode.PING:
            self.node.pings += 1
            self.send(Frame(Opcode.PONG, b"").serialize(mask=False))
        elif frame.opcode is not Opcode.CLOSE:
            self.text += frame.data
            if frame.fin:
                ((name, fields),), self.text = json.loads(self.text).items(), b""
                self.carry_out(name, fields["rid"])

    def carry_out(self, name, rid):
        self.node.commands.append(name)
        if name in REPLIES:
            delay = self.node.commit_seconds if name in ("Put", "KeepAlive") else 0
            reply = {"rid": rid, "code": 200, "data": REPLIES[name]}
            self.node.clock.callLater(delay, self.say, reply)
        elif name == "Watch":
            self.say({"Subscribed": {"rid": rid, "revision": 1}})

    def say(self, message):
        self.send(Frame(Opcode.TEXT, json.dumps(message).encode()).serialize(mask=False))


class LivenessTestCase(SynchronousTestCase):
    """The network has the nodes a, b and c, the name of all of them, and a name that hangs."""

    def setUp(self):
        self.clock = Clock()
        self.nodes = self.a, self.b, self.c = [Node(self.clock) for _ in range(3)]
        self.rotations = 0

    async def routes(self, endpoint, timeout):
        if endpoint == "hung:1":
            await Deferred()
        first = self.rotations % 3
        every = self.nodes[first:] + self.nodes[:first]
        return every if endpoint == "all:1" else [getattr(self, endpoint[0])]

    def rotate(self):
        self.rotations += 1

    def client(self, endpoints="a:1,b:1,c:1", **options):
        client = Client(endpoints, reactor=self.clock, **options)
        client._context.runtime.network = lambda *_: self
        return client

    def connected(self, *endpoints, **options):
        client = self.client(*endpoints, **options)
        self.within(0.3, client.put("k", "v"))
        return client

    def wait(self, seconds):
        for _ in range(round(seconds / TICK)):
            self.clock.advance(TICK)
            for socket in [socket for node in self.nodes for socket in node.sockets]:
                socket.tick()
            self.clock.advance(0)

    def within(self, seconds, call):
        running = call if isinstance(call, Deferred) else Deferred.fromCoroutine(call)
        self.wait(seconds)
        return self.successResultOf(running)

    def lease(self, client, ttl):
        context = client._context
        lease = HeldLease(context.lease_calls(ttl), context.runtime, ttl, lambda reason: None)
        lease.id = 5
        lease.keep(self.clock.seconds())
        return lease

    def watch(self, client):
        watch = client.watch()
        watch.start()
        self.wait(0.3)
        self.assertTrue(watch.is_connected)
        return watch
