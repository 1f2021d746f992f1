"""Requests to a node that does not know the newest tokens."""

from twisted.internet.defer import Deferred

from tests.server.api.etcd.base import EtcdTestCase
from tests.support.commands import put
from tests.support.http import Response, SiteTestCase, WebSocketClient
from uring.core.auth import tokens
from uring.core.auth.tokens import Token, digest
from uring.core.engine.requests import update
from uring.core.etcd_protocol import messages as m
from uring.errors import Unavailable

TOKEN = "a" * 16


class WaitingTestCase(SiteTestCase):
    """A node that has not caught up with the cluster yet."""

    async def setUp(self) -> None:  # type: ignore[override]
        await super().setUp()
        self.engine.submit([put("k", "v")], lambda result: None)
        self.engine.access.is_current = False
        self.engine.holding = True

    async def waiting(self, count: int = 1) -> None:
        """Wait until so many requests wait for the node."""
        while len(self.engine.held) < count:
            await self.request("GET", "/version")

    async def catch_up(self) -> None:
        """Let the node learn of a first token, and serve those who waited."""
        held, self.engine.held, self.engine.holding = self.engine.held, [], False
        token = Token(TOKEN, digest("secret"), "admin")
        await update(self.engine, tokens.QUERY, lambda found: tokens.recover(found, token))
        self.engine.access.is_current = True
        for each in held:
            each()


class WaitingTests(WaitingTestCase):
    """Until a node has caught up it cannot check tokens, so requests wait."""

    async def test_tokens_are_checked_afterwards(self) -> None:
        """A request that waited is judged by the tokens that are known then, whatever it asks."""
        bearer = {"Authorization": f"Bearer {TOKEN}.secret"}
        for wanted, headers in ((401, {}), (200, bearer)):
            asked: list[Deferred[Response]] = [
                Deferred.fromCoroutine(self.request("GET", path, **headers))
                for path in (
                    "/kv/k",
                    "/kv/k?consistency=stale",
                    "/kv?prefix=",
                    "/tokens",
                )
            ]
            await self.waiting(len(asked))
            await self.catch_up()
            found = [(await each).code for each in asked]
            self.assertEqual(found, [wanted] * len(asked))
            self.engine.access.is_current, self.engine.holding = False, True

    async def test_pipelined(self) -> None:
        """Requests that follow on the same connection are answered after it, in order."""
        client = await self.connect()
        head = f"Host: 127.0.0.1:{self.number}\r\nAuthorization: Bearer {TOKEN}.secret\r\n\r\n"
        client.write(f"GET /kv/k HTTP/1.1\r\n{head}GET /kv/none HTTP/1.1\r\n{head}".encode())
        await self.waiting()
        await self.catch_up()
        received = await client.until(lambda data: data.count(b"HTTP/1.1 ") == 2)
        self.assertEqual([line[:3] for line in received.split(b"HTTP/1.1 ")[1:]], [b"200", b"404"])

    async def test_hung_up(self) -> None:
        """A client that does not wait harms nobody."""
        client = await self.connect()
        client.write(f"GET /kv/k HTTP/1.1\r\nHost: 127.0.0.1:{self.number}\r\n\r\n".encode())
        await self.waiting()
        client.transport.abortConnection()  # type: ignore[union-attr]
        await client.until_closed()
        await self.request("GET", "/version")
        await self.catch_up()
        self.assertEqual((await self.request("GET", "/kv/k")).code, 401)

    async def test_in_vain(self) -> None:
        """Where a node cannot catch up, requests are refused; what is about the node is shown."""
        self.engine.holding, self.engine.error = False, Unavailable("no leader")
        codes = {
            path: (await self.request("GET", path)).code
            for path in ("/kv/k", "/watch?channel=kv", "/backup", "/status", "/cluster", "/node/1")
        }
        self.assertEqual(list(codes.values()), [503, 503, 503, 200, 200, 200], codes)

    async def test_websocket(self) -> None:
        """A WebSocket is opened when the node has caught up, for who its header says."""
        bearer = {"Authorization": f"Bearer {TOKEN}.secret"}
        opened = Deferred.fromCoroutine(self.handshake(**bearer))
        await self.waiting()
        await self.catch_up()
        client, response = await opened
        self.assertEqual(response.code, 101)
        socket = WebSocketClient(client, client.received.index(b"\r\n\r\n") + 4)
        await socket.ask({"Select": {"rid": 0, "protocol": "KV"}})
        self.assertEqual((await socket.ask({"Get": {"rid": 1, "key": "k"}}))["data"], "v")
        self.engine.access.is_current = False
        told = await socket.ask({"Auth": {"rid": 2, "token": "new.token"}})
        self.assertEqual(told["code"], 503)  # it may exist, and be unknown here
        told = await socket.ask({"Subscribe": {"rid": 3, "channel": "kv"}})
        self.assertEqual(told["code"], 503)
        socket.send({"Subscribe": {"channel": "kv"}})  # there is no reply to say it in
        await socket.raw.until(lambda received: socket.close_code is not None)
        self.assertEqual(socket.close_code, 1008)

    async def test_websocket_in_vain(self) -> None:
        """A WebSocket is opened all the same where a node cannot catch up: it shows the status."""
        self.engine.holding, self.engine.error = False, Unavailable("no leader")
        socket = await self.websocket()
        await socket.ask({"Select": {"rid": 0, "protocol": "KV"}})
        self.assertEqual((await socket.ask({"Get": {"rid": 1, "key": "k"}}))["code"], 503)
        self.assertEqual((await socket.ask({"Status": {"rid": 2}}))["code"], 200)

    async def test_new_token(self) -> None:
        """A token that was created at another node a moment ago is valid at once."""
        await self.catch_up()
        self.engine.holding = True
        new = Token("b" * 16, digest("secret"), "admin")
        bearer = {"Authorization": f"Bearer {new.id}.secret"}
        asked = [
            Deferred.fromCoroutine(self.request("GET", path, **bearer))
            for path in ("/kv/k", "/status")
        ]
        opened = Deferred.fromCoroutine(self.websocket())
        await self.waiting(3)
        held, self.engine.held, self.engine.holding = self.engine.held, [], False
        await update(self.engine, tokens.QUERY, lambda found: tokens.add(found, new))
        for each in held:
            each()
        self.assertEqual([(await each).code for each in asked], [200, 200])
        told = await (await opened).ask({"Auth": {"rid": 1, "token": f"{new.id}.secret"}})
        self.assertEqual(told["code"], 200)

    async def test_websocket_opened_while_joining_is_closed_instead_of_staying_anonymous(self):
        self.engine.error = Unavailable("not a member")
        client, _ = await self.handshake(Authorization=f"Bearer {TOKEN}.secret")
        socket = WebSocketClient(client, client.received.index(b"\r\n\r\n") + 4)
        stranger = await self.websocket()
        self.engine.error = None
        await self.catch_up()
        socket.send({"Status": {"rid": 1}})
        await socket.raw.until(lambda data: socket.close_code or b"rid" in data)
        self.assertEqual(socket.close_code, 1001)
        self.assertEqual((await stranger.ask({"Status": {"rid": 1}}))["code"], 401)

    async def test_first_token_is_valid_before_this_node_has_applied_it(self):
        self.engine.access.is_current = True
        request = self.request("GET", "/kv/k", Authorization=f"Bearer {TOKEN}.secret")
        asked = Deferred.fromCoroutine(request)
        await self.waiting()
        await self.catch_up()
        self.assertEqual((await asked).code, 200)

    async def test_handshake_gets_503_if_the_leader_cannot_be_asked_about_its_token(self):
        await self.catch_up()
        self.engine.error = Unavailable("no leader")
        _, response = await self.handshake(Authorization="Bearer new.token")
        self.assertEqual(response.code, 503)

    async def test_auth_and_later_commands_wait_for_a_new_token(self):
        self.engine.access.is_current = True
        socket = await self.websocket()
        await socket.ask({"Select": {"rid": 0, "protocol": "KV"}})
        (connection,) = self.site.websockets.open
        connection.session.received(b'{"Auth":{"rid":1,"token":"%b.secret"}}' % TOKEN.encode())
        connection.session.received(b'{"Get":{"rid":2,"key":"k"}}')
        await self.catch_up()
        received = await socket.raw.until(lambda data: b'"rid":2' in data)
        self.assertIn(b'"rid":2,"code":200', received)


class EtcdTests(WaitingTestCase, EtcdTestCase):
    async def call_with_new_token(self, *call, **metadata):
        self.engine.access.is_current = True
        client = await self.grpc()
        asked = Deferred.fromCoroutine(client.call(*call, **metadata))
        while not (self.engine.held or asked.called):
            await self.alive()
        await self.catch_up()
        return await asked

    async def test_call_waits_for_a_new_token(self):
        call = "KV/Range", m.RangeRequest(key=b"k"), m.RangeResponse
        found = await self.call_with_new_token(*call, token=f"{TOKEN}.secret")
        self.assertEqual(found.count, 1)

    async def test_login_waits_for_a_new_token(self):
        login = m.AuthenticateRequest(name="ada", password=f"{TOKEN}.secret")
        found = await self.call_with_new_token("Auth/Authenticate", login, m.AuthenticateResponse)
        self.assertEqual(found.token, login.password)


class MemberTests(WaitingTestCase):
    """A node that is not a member (any more)."""

    async def test_status_for_everybody(self) -> None:
        """It cannot check tokens, but must be able to say why it serves nobody."""
        await self.catch_up()
        self.assertEqual((await self.request("GET", "/status")).code, 401)
        self.engine.known.clear()
        self.engine.access.is_current = False
        self.engine.error = Unavailable("node 1 is not a member")
        found = await self.request("GET", "/status")
        self.assertEqual((found.code, found.json()["role"]), (200, "NonMember"))
        refused = await self.request("GET", "/kv/k", Authorization=f"Bearer {TOKEN}.secret")
        self.assertEqual((refused.code, refused.json()["detail"]), (503, "node 1 is not a member"))
        self.assertEqual((await self.request("GET", "/metrics")).code, 401)
