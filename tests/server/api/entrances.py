"""Finds every route and WebSocket command that can change something, and gives them a cluster."""

import json
from functools import cache

import msgspec
from twisted.internet.address import IPv4Address
from twisted.internet.error import ConnectionDone
from twisted.internet.testing import StringTransport
from twisted.python.failure import Failure

from tests.server.api.multiplexed_peer import Peer
from tests.support.commands import put
from tests.support.fake_engine import FakeEngine
from tests.support.http import parse
from tests.support.job_keys import schedule_keys, timer_keys
from uring.core.keyspace.commands import DeleteRange
from uring.core.keyspace.records import CLIENT, SYSTEM
from uring.core.recipes.rings.copies import CopyState
from uring.request_handlers.arguments import Read, ReadingTask
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.rings.ring_workers import WORKER_REQUESTS
from uring.request_handlers.websocket.messages import CONTROL, PROTOCOLS
from uring.server.api.rest.resource import OPENAPI, Rest
from uring.server.api.site import make_site

USERS = "/rings/users"
LEASE, LOCK_LEASE, LEASE_OF_A, LEASE_OF_B, FREE_LEASE, WORKER_LEASE = range(2**52, 2**52 + 6)
_DATA = (CLIENT, SYSTEM, b"l", b"a")
"""The prefixes under which the state has keys and leases."""


def changing_routes():
    """Return names such as "POST /kv/{key}"."""
    paths = json.loads(OPENAPI)["paths"]
    found = set()
    for path, item in paths.items():
        if "$ref" in item:
            item = _resolved(item["$ref"])
        methods = item.keys() & {"post", "put", "patch", "delete"}
        steps = WORKER_REQUESTS if "{step}" in path else [""]
        found |= {
            f"{it.upper()} {path.replace('{step}', step)}" for it in methods for step in steps
        }
    return found


def _resolved(reference):
    found = json.loads(OPENAPI)
    for step in reference.split("/")[1:]:
        found = found[step]
    return found


def undescribed_routes():
    """Return the routes of the app that can change something, and that the description lacks."""

    def shape(name):
        return [None if each[:1] in ("{", "<") else each for each in name.split("/")]

    described = [shape(each) for each in changing_routes()]
    rules = (each for each in Rest.app.url_map.iter_rules() if not each.rule.endswith("/"))
    names = (f"{it} {rule.rule}" for rule in rules for it in rule.methods - {"GET", "HEAD"})
    return [each for each in names if "<step>" not in each and shape(each) not in described]


def changing_commands():
    """Return names such as "KV Put".  A command that two protocols share has only its first."""
    names = {}
    for protocol, commands in {"Control": CONTROL, **PROTOCOLS}.items():
        for name, shape in commands.items():
            if not issubclass(shape, Read | ReadingTask):
                names.setdefault(shape, f"{protocol} {name}")
    return set(names.values())


class Cluster:
    """A node with real APIs, whose requests are answered before the call returns."""

    def __init__(self, engine=None):
        self.engine = engine or FakeEngine()
        self.headers = {}
        self.names = {}
        """The paths for routes whose parameter is known only after a request."""
        self._site = make_site(self.engine, Limits(), frozenset({"node"}), self.engine.clock, "1")

    def http(self, method, path, body=None, headers=()):
        """Return the status and the data."""
        text = b"" if body is None else msgspec.json.encode(body)
        response = self.raw_http(method, path, text, headers)
        return response.code, response.json()

    def raw_http(self, method, path, text, headers):
        fields = {"Host": "node", "Content-Length": len(text), **self.headers, **dict(headers)}
        head = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
        transport = StringTransport(lenient=True)
        channel = self._site.buildProtocol(IPv4Address("TCP", "127.0.0.1", 1))
        channel.makeConnection(transport)
        channel.dataReceived(f"{method} {path} HTTP/1.1\r\n{head}\r\n".encode() + text)
        self.engine.clock.advance(0)
        response = parse(transport.value())
        channel.connectionLost(Failure(ConnectionDone()))
        return response

    def websocket(self, protocol, name, fields):
        """Return the status and the data, or the error, of a command on a new connection."""
        peer = Peer(self.engine, self.engine.clock)
        peer.send("Select", protocol=protocol)
        peer.send(name, **fields)
        self.engine.clock.advance(0)
        (reply,) = [each for each in peer.sent if "code" in each]
        peer.session.close()
        return reply["code"], reply.get("error") or reply["data"]

    def do(self, request, body=None):
        """Send a request such as "POST /lease" or "KV Put", which must succeed."""
        method, target = request.split()
        send = self.http if target.startswith("/") else self.websocket
        code, data = send(method, target, body)
        assert code < 300, (request, data)
        return data

    def store(self, keys):
        self.engine.submit([put(key, value) for key, value in keys.items() if value], list)

    def data(self):
        """Return everything that a request can change."""
        engine = self.engine
        stored = {key: value for prefix in _DATA for key, value in engine.state.iterate(prefix)}
        return stored, dict(engine.known), engine.leader

    def go_back_to(self, data):
        """Undo all changes, as other clients could, while the idempotency records remain."""
        engine = self.engine
        stored, members, engine.leader = data
        engine.known = dict(members)
        engine.state.put_all(dict.fromkeys(self.data()[0]) | stored)
        engine.access.load(engine.state)
        engine.followed_queues.clear()

    def make_ring_writable(self):
        """Remove the ring's secret, so that even a request without an effect has to commit."""
        self.engine.submit([DeleteRange(SYSTEM + b"ring-secret/users")], list)

    def ring_worker(self, name, lease, **more):
        fields = {"instance": name, "ttl": 600, "weight": 1, "address": "host:1"}
        fields |= {"attempt": {"count": 0, "ids": ["", name]}, "marks": [[8, CopyState()]]}
        return {"worker": name, "lease": lease, **fields, **more}


def populated():
    """Return a cluster that has one of everything."""
    engine = FakeEngine(known={1: "127.0.0.1:8081", 2: "127.0.0.1:8082"})
    for commands in _history():
        engine.submit(commands, list)
    return Cluster(engine)


@cache
def _history():
    """Return the commands that fill the cluster.  Replaying them is faster than the requests."""
    recorded = []

    class Recording(FakeEngine):
        def submit(self, commands, *arguments):
            recorded.append(list(commands))
            super().submit(commands, *arguments)

    cluster = Cluster(Recording())
    for lease in (LEASE, LEASE_OF_A, LEASE_OF_B, FREE_LEASE):
        cluster.do("POST /lease", {"id": lease, "ttl": 600})
    cluster.store({"k": "v", "cart/1": "a", "cart/2": "b", "cart/3": "c"})
    cluster.do("KV Lock", {"name": "jobs", "lease": LOCK_LEASE, "ttl": 600})
    cluster.do("POST /mring", {"size": 8})
    cluster.do("POST /mring/node", {"node": "n1"})
    cluster.do("POST /mring/node", {"node": "n2"})
    cluster.do(f"POST {USERS}", {"size": 8})
    cluster.do(f"POST {USERS}/worker/join", cluster.ring_worker("a", LEASE_OF_A))
    worker = {"partitions": "jobs", "count": 4, "worker": "w", "lease": WORKER_LEASE, "ttl": 600}
    cluster.do("Work Join", worker)
    cluster.do("POST /assignments/bots/add", {"item": "acme"})
    cluster.store(schedule_keys("nightly", 10**6) | timer_keys("mail", "a", 10**6))
    cluster.store(timer_keys("mail", "failed", -60, error="OSError", failed=True, attempts=1))
    return recorded
