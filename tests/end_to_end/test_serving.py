"""Nodes that do not know the newest tokens: they let nobody do what these forbid.

Each test sends what a client with a removed token, or with none, may still try: over REST, over a
WebSocket, as watches of both kinds, and as a backup.
"""

import base64
import os
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.endpoints import TCP4ClientEndpoint
from twisted.internet.protocol import Factory

from tests.end_to_end.base import START_SECONDS, ProcessTestCase
from tests.selection import slow
from tests.support.http import RawClient, complete, masked
from tests.support.nodes import FROM_REVISION_1
from uring.client import Change, Client

SECRET = "not for everybody"


class Intruder:
    """All connections of somebody who has ``token``, or none, with one node."""

    def __init__(self, reactor: Any, port: int, token: str) -> None:
        self._endpoint = TCP4ClientEndpoint(reactor, "127.0.0.1", port)
        authorization = f"Authorization: Bearer {token}\r\n" if token else ""
        self._head = f"HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n{authorization}"
        self.clients: dict[str, RawClient] = {}

    async def _open(self, name: str) -> RawClient:
        client: Any = await self._endpoint.connect(Factory.forProtocol(RawClient))
        self.clients[name] = client
        return client  # type: ignore[no-any-return]

    def _ask(self, name: str, target: str, body: str = "") -> None:
        length = f"Content-Length: {len(body)}\r\n"
        self.clients[name].write(f"{target} {self._head}{length}\r\n{body}".encode())

    async def connect(self) -> None:
        """Open every kind of connection; those that watch begin at once."""
        for name in ("get", "stale", "put", "backup"):
            client = await self._open(name)
            self._ask(name, "GET /version")  # a connection that says nothing is closed soon
            await client.until(complete)
            client.received = b""
        await self._open("events")
        self._ask("events", "GET /watch?channel=kv")
        socket = await self._open("socket")
        key = base64.b64encode(os.urandom(16)).decode()
        upgrade = f"Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Key: {key}\r\n"
        socket.write(f"GET /uring {self._head}{upgrade}Sec-WebSocket-Version: 13\r\n\r\n".encode())
        await socket.until(lambda received: b"\r\n\r\n" in received)

    def subscribe(self) -> None:
        """Watch over the WebSocket, too."""
        self.say(b'{"Subscribe":{"rid":1,"channel":"kv"}}')

    def say(self, *messages: bytes) -> None:
        """Send messages over the WebSocket."""
        self.clients["socket"].write(b"".join(map(masked, messages)))

    def try_everything(self) -> None:
        """Read, write, watch and take a backup."""
        self._ask("get", "GET /kv/k")
        self._ask("stale", "GET /kv/k?consistency=stale")
        self._ask("put", "POST /kv/k", '{"value":"evil"}')
        self._ask("backup", "GET /backup")
        self.say(
            b'{"Select":{"rid":2,"protocol":"KV"}}',
            b'{"Get":{"rid":3,"key":"k","consistency":"stale"}}',
            b'{"Get":{"rid":4,"key":"k"}}',
            b'{"Put":{"rid":5,"key":"k","store":"evil"}}',
            b'{"Subscribe":{"rid":6,"channel":"kv","snapshot":true}}',
        )

    async def answers(self) -> dict[str, bytes]:
        """Return everything that came, once all that was asked is answered and watches ended."""
        for name in ("get", "stale", "put", "backup"):
            await self.clients[name].until(lambda received: b"\r\n\r\n{" in received)
        await self.clients["events"].until(
            lambda received: b"event: ended" in received or b"\r\n\r\n{" in received
        )
        for rid in (3, 4, 5, 6):
            text = b'{"rid":%d,"code":' % rid
            await self.clients["socket"].until(lambda received, text=text: text in received)
        return {name: client.received for name, client in self.clients.items()}

    def close(self) -> None:
        for client in self.clients.values():
            if not client.closed:
                client.transport.abortConnection()  # type: ignore[union-attr]


@slow
class ServingTests(ProcessTestCase):
    """REST, WebSocket, watches and backups."""

    async def protect(self, port: int) -> tuple[Client, dict[str, Any]]:
        """Add tokens; return a client with one of role admin, and another one."""
        first = Client(f"127.0.0.1:{port}", reactor=self.reactor)
        admin = await first.add_token("admin", "ops")
        await first.close()
        client = Client(f"127.0.0.1:{port}", reactor=self.reactor, token=admin["token"])
        self.clients.append(client)  # type: ignore[arg-type]
        return client, await client.add_token("admin", "former")

    async def intruder(self, port: int, token: str = "") -> Intruder:
        intruder = Intruder(self.reactor, port, token)
        self.addCleanup(intruder.close)
        await intruder.connect()
        return intruder

    def check(self, answers: dict[str, bytes]) -> None:
        """See that nothing was told, and that each request was refused."""
        for name, received in answers.items():
            self.assertNotIn(SECRET.encode(), received, name)
            if name in ("get", "stale", "put", "backup"):
                self.assertIn(received[9:12], (b"401", b"503"), (name, received[-300:]))
        self.assertNotIn(b'"code":200', answers["socket"])
        self.assertNotIn(b'"code":201', answers["socket"])

    async def test_joining_node(self) -> None:
        """A node that is joining knows the leader before it knows the tokens."""
        cluster = self.cluster(2)
        await cluster.start(START_SECONDS)
        port, joining = (server.port for server in cluster.servers)
        await self.leader(cluster.clients[0])
        for number in range(20):
            await cluster.clients[0].put(f"large{number}", "x" * 1_000_000)
        client, _ = await self.protect(port)
        await client.put("k", SECRET)
        early = await self.intruder(joining)
        early.try_everything()
        self.check(await early.answers())
        added = Deferred.fromCoroutine(self.until(lambda: self.added(client, 2)))
        refused = False
        while not refused:
            intruder = await self.intruder(joining)
            intruder.subscribe()
            intruder.try_everything()
            answers = await intruder.answers()
            self.check(answers)
            refused = all(b" 401 " in answers[name][:20] for name in ("get", "stale", "put"))
            intruder.close()
        await added
        self.assertEqual(await client.get("k"), SECRET)

    async def added(self, client: Client, node_id: int) -> bool:
        await client.add_member(node_id)
        return True

    async def paused(self, is_removed: bool) -> dict[str, bytes]:
        """Let a client with a token that is removed meanwhile ask a node that stands still."""
        cluster = await self.formed(3, FROM_REVISION_1)
        leader = await self.leader(*cluster.clients)
        port = cluster.servers[leader - 1].port
        index = next(each for each in range(3) if each != leader - 1)
        server = cluster.servers[index]
        client, former = await self.protect(port)
        await client.put("k", "seen")

        async def watched() -> bool:
            intruder = await self.intruder(server.port, former["token"])
            intruder.subscribe()
            await intruder.clients["events"].until(lambda received: b"\r\n\r\n" in received)
            ready = b" 200 " in intruder.clients["events"].received[:20]
            found.append(intruder)
            return ready

        found: list[Intruder] = []
        await self.until(watched)
        intruder = found[-1]
        await intruder.clients["socket"].until(lambda received: b"Subscribed" in received)
        endpoints = [f"127.0.0.1:{each.port}" for each in (server, *cluster.servers)]
        token = client._context.configuration.token
        others = Client(*endpoints, reactor=self.reactor, token=token)
        self.clients.append(others)  # type: ignore[arg-type]
        watch = others.watch("kv", start=1)
        watch.start()
        self.assertEqual(self.value(await watch.__anext__()), "seen")
        await self.until(lambda: self.is_heard(client, server.node_id, 0.0))
        server.signal("STOP")
        await self.until(lambda: self.is_heard(client, server.node_id, 2.0))
        intruder.try_everything()
        await client.remove_token(former["id"])
        if is_removed:
            await self.until(lambda: self.removed(client, server.node_id))
        await client.put("k", SECRET)
        server.signal("CONT")
        answers = await intruder.answers()
        self.check(answers)
        self.assertIn(b"event: ended", answers["events"])
        self.assertIn(b'{"Ended":{"rid":1,', answers["socket"])
        # A client with the permission continues its watch elsewhere, and misses nothing.
        self.assertEqual(self.value(await watch.__anext__()), SECRET)
        await watch.close()
        self.assertEqual(await client.get("k"), SECRET)
        if is_removed:
            status = await cluster.clients[index].status()
            self.assertEqual((status["role"], status["leader"]), ("NonMember", None))
            self.assertIn(f"127.0.0.1:{port}", status["unavailable"])
        return answers

    async def is_heard(self, client: Client, node_id: int, age: float) -> bool:
        """Return whether a member has told of itself, and that was so many seconds ago or more."""
        lines = {line["id"]: line for line in await client.cluster()}
        return bool(lines[node_id].get("age", -1.0) >= age)

    async def removed(self, client: Client, node_id: int) -> bool:
        await client.remove_member(node_id)
        return True

    def value(self, news: Any) -> str:
        assert isinstance(news, Change)
        return str(news.event["Put"]["new"])

    async def test_paused_node(self) -> None:
        """A node that wakes up answers nothing from before, and then checks the newest tokens."""
        await self.paused(is_removed=False)

    async def test_removed_node(self) -> None:
        """A node that was removed while it stood still never applies that, and serves nobody."""
        await self.paused(is_removed=True)
