"""Tokens at the doors: every route and every command, for everybody who might ask."""

from typing import Any

from attrs import evolve
from twisted.internet.defer import Deferred

from tests.core.auth.permissions import ADMIN, COMMANDS, CONVERSATION, NOBODY, READ, ROUTES, WRITE
from tests.core.auth.protected_site import ROLES, TENANT, WHO, AccessTestCase
from tests.selection import slow
from tests.support.http import Response, WebSocketClient
from tests.support.waiting import TEST_SECONDS
from uring.core.keyspace.commands import Grant
from uring.core.mring.plans import NewNode
from uring.core.mring.rings import Rings
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.websocket.messages import CONTROL, PROTOCOLS
from uring.server.api.authentication import Authenticator
from uring.server.api.rest.resource import Rest


def expected(who: str, role: str, tenant: bool) -> int:
    """Return how a request is refused, 0 if it is not."""
    if role == NOBODY:
        return 0
    if who == NOBODY:
        return 401
    allowed = tenant if who == TENANT else ROLES.index(who) >= ROLES.index(role)
    return 0 if allowed else 403


class RouteTests(AccessTestCase):
    """Over REST."""

    @slow
    async def test_every_cell(self) -> None:
        """Each route, for each who might ask: served, or refused with nothing done."""
        for method, path, body, role, tenant in ROUTES:
            for who in WHO:
                mine, other = self.lease_with("p/k"), self.lease_with("q/k")
                before = self.contents()
                asked = path.replace("{mine}", str(mine)).replace("{other}", str(other))
                found = await self.head(method, asked, body, who)
                wanted = expected(who, role, tenant)
                about = (method, path, who, found.code, found.body)
                if not wanted:
                    self.assertNotIn(found.code, (401, 403, 405, 429, 500, 501), about)
                    continue
                self.assertEqual(found.code, wanted, about)
                self.assertEqual(self.contents(), before, about)
                self.assertEqual("www-authenticate" in found.headers, wanted == 401, about)
                if wanted == 401:
                    self.assertTrue(found.headers["www-authenticate"].startswith("Bearer"))
                if method != "HEAD":
                    self.assertEqual(found.headers["content-type"], "application/problem+json")
                    why = found.json()["detail"]
                    self.assertTrue(any(word in why for word in ("token", "Bearer")), why)

    async def test_leases_of_others(self) -> None:
        """A token with prefixes sees only the leases whose keys it may read."""
        mine, _ = self.lease_with("p/k"), self.lease_with("q/k")
        for who, count in ((TENANT, 1), (READ, 2)):
            shown = (await self.head("GET", "/lease", None, who)).json()
            self.assertEqual((len(shown["leases"]), shown["leases"][0]["id"]), (count, mine))

    def test_every_route_is_there(self) -> None:
        """There is no route that the table does not name."""
        adapter = Rest.app.url_map.bind("localhost")
        named = set()
        for method, path, *_ in ROUTES:
            if path == "/nowhere" or path.startswith(("/kv/", "/data/")):
                continue  # keys have a door of their own
            rule, _ = adapter.match(path.partition("?")[0], method=method, return_rule=True)
            named.add((rule.rule, method))
        there = {
            (rule.rule, method)
            for rule in Rest.app.url_map.iter_rules()
            for method in (rule.methods or ())
            if method not in ("HEAD", "OPTIONS")
            # klein makes a second rule of each that has branches, for what follows.
            and not rule.rule.endswith("<path:__rest__>")
        }
        # A branch is matched by the rule for what follows.
        named |= {(rule.replace("<path:__rest__>", ""), method) for rule, method in named}
        self.assertEqual(there - named, set())

    async def test_lists_of_commands(self) -> None:
        """In a list each command is refused or served on its own."""
        batch = [
            {"Put": {"key": "p/a", "store": "1"}},
            {"Put": {"key": "q/a", "store": "1"}},
            {"Get": {"key": "p/a"}},
            {"Get": {"key": "q/a"}},
            {"Delete": {"key": "q/a"}},
        ]
        codes = {
            READ: [403, 403, 404, 404, 403],
            TENANT: [201, 403, 200, 403, 403],
            WRITE: [201, 201, 200, 200, 200],
        }
        for who, wanted in codes.items():
            found = await self.head("POST", "/kv", batch, who)
            self.assertEqual([each["code"] for each in found.json()], wanted, who)
        self.assertEqual((await self.head("POST", "/kv", batch, NOBODY)).code, 401)

    async def test_a_lease_of_the_ring(self) -> None:
        """A token that may not change the ring cannot end the lease of one of its nodes."""
        await self.head("POST", "/mring", {"size": 8}, ADMIN)
        lease = await Rings(self.engine).join(NewNode("n1", is_worker=True), "i", "h:1", 60_000)
        path = f"/lease/{lease.id}"
        self.assertEqual((await self.head("DELETE", path, None, TENANT)).code, 403)
        self.assertEqual((await self.head("DELETE", path, None, WRITE)).code, 200)

    async def test_pipelined(self) -> None:
        """Plain requests behind each other, of which one has a token: only that is served."""
        plain = f"GET /kv/p/a HTTP/1.1\r\nHost: 127.0.0.1:{self.number}\r\n"
        token = f"Authorization: Bearer {self.tokens[READ]}\r\n"
        client = await self.connect()
        client.write(f"{plain}\r\n{plain}{token}\r\n{plain}\r\n".encode())
        received = await client.until(lambda data: data.count(b"HTTP/1.1 ") == 3)
        codes = [part[:3] for part in received.split(b"HTTP/1.1 ")[1:]]
        self.assertEqual(codes, [b"401", b"404", b"401"])

    async def test_quick_with_a_token(self) -> None:
        """A plain request with a right token takes the short way; no other does."""
        long: list[bytes] = []
        enter = self.site.authenticators.trusted.authenticate_request

        def entered(request: Any) -> Any:
            long.append(request.uri)
            return enter(request)

        self.patch(
            Authenticator, "authenticate_request", lambda authenticator, request: entered(request)
        )
        for number, who in enumerate(WHO):
            found = await self.request("GET", f"/kv/p/{number}", **self.bearer(who))
            self.assertEqual(found.code, 401 if who == NOBODY else 404)
        wrong = await self.request("GET", "/kv/p/wrong", Authorization="Bearer x.y")
        self.assertEqual(wrong.code, 401)
        self.assertEqual(long, [b"/kv/p/0", b"/kv/p/wrong"])
        found = await self.request("GET", "/kv/q/a", **self.bearer(TENANT))
        self.assertEqual((found.code, len(long)), (403, 2))

    async def test_bad_headers(self) -> None:
        """The error for an invalid token says how to send one; the scheme has any case."""
        for value in ("", "Bearer", "Bearer x", "Basic dTpw", self.tokens[READ], "Bearer \xfc.x"):
            found = await self.request("GET", "/status", Authorization=value)
            self.assertEqual(found.code, 401, value)
        right = await self.request("GET", "/status", Authorization=f"bEARER  {self.tokens[READ]} ")
        self.assertEqual(right.code, 200)
        line = f"Authorization: Bearer {self.tokens[READ]}\r\n"
        twice = f"GET /status HTTP/1.1\r\nHost: 127.0.0.1:{self.number}\r\n{line}{line}\r\n"
        self.assertEqual((await self.raw(twice.encode())).code, 401)


class CommandTests(AccessTestCase):
    """Over the WebSocket."""

    limits = Limits(ping_seconds=TEST_SECONDS)  # the sockets do not answer pings

    @slow
    async def test_every_cell(self) -> None:
        """Each command, selected, by As and in a list, by header and by message."""
        self.do(Grant(60_000))
        sockets = {who: await self.socket(who) for who in WHO}
        for who in WHO[1:]:
            sockets[f"{who} by message"] = await self.socket(who, by_header=False)
            told = await sockets[f"{who} by message"].ask(
                {"Auth": {"rid": 9, "token": self.tokens[who]}}
            )
            self.assertEqual((told["rid"], told["code"], told["data"]["name"]), (9, 200, who))
        for protocol, name, fields, role, tenant in COMMANDS:
            for who, socket in sockets.items():
                wanted = expected(who.partition(" ")[0], role, tenant)
                leases: dict[Any, int] = {}
                if "lease" in fields:
                    leases = {"{mine}": self.lease_with("p/k"), "{other}": self.lease_with("q/k")}
                given = {
                    key: leases.get(value, value) if isinstance(value, str) else value
                    for key, value in fields.items()
                }
                command = {name: {"rid": 1, **given}}
                await socket.ask({"Select": {"rid": 0, "protocol": protocol}})
                before = self.contents()
                if name not in ("Subscribe", "Watch", "Lock") and protocol != "Work":
                    await self._check(socket, command, wanted, who)
                    await self._check(socket, [command], wanted, who)
                await socket.ask({"Select": {"rid": 0, "protocol": "Version"}})
                await self._check(
                    socket, {"As": {"protocol": protocol, "cmd": command}}, wanted, who
                )
                if name in ("Watch", "Lock"):
                    socket.send({"Cancel": {"rid": 1}})
                if wanted:
                    self.assertEqual(self.contents(), before, (who, command))

    async def _check(self, socket: Any, message: Any, wanted: int, who: str) -> None:
        count = len(socket.texts)
        socket.send(message)
        reply: Any = None
        while reply is None:
            texts = await socket.receive(count + 1)
            told = texts[count:]
            # Events of earlier subscriptions arrive between the replies.
            replies = [each for each in told if not ("Msg" in each or "Selected" in each)]
            reply = replies[0] if replies else None
            count = len(texts)
        reply = reply[0] if isinstance(reply, list) else reply
        about = (who, message, reply)
        if wanted:
            self.assertEqual(reply["code"], wanted, about)
            self.assertIn("token", reply["error"]["detail"].lower(), about)
        else:
            self.assertNotIn(reply.get("code"), (401, 403, 500), about)

    def test_every_command_is_there(self) -> None:
        """There is no command that the table does not name."""
        named = {(protocol, name) for protocol, name, *_ in COMMANDS}
        general = {name for _, name in named}
        # Work has the commands of KV, and three that act for a Join, with its permissions.
        named |= {("Work", name) for name in (*PROTOCOLS["KV"], "Stopped", "Leave", "Failed")}
        for protocol, commands in PROTOCOLS.items():
            for name in commands:
                common = name in CONTROL
                known = name in general if common else (protocol, name) in named
                self.assertTrue(known or name in CONVERSATION, (protocol, name))

    async def test_handshake(self) -> None:
        """A wrong token in the handshake is refused before there is a WebSocket."""
        _, response = await self.handshake(Authorization="Bearer x.y")
        self.assertEqual(response.code, 401)
        self.assertIn("www-authenticate", response.headers)

    async def test_auth_alone(self) -> None:
        """Auth is no part of a list, nor of As; a wrong one leaves who one was."""
        socket = await self.socket(READ)
        auth = {"Auth": {"rid": 1, "token": self.tokens[ADMIN]}}
        self.assertEqual((await socket.ask([auth]))[0]["code"], 400)
        self.assertEqual((await socket.ask({"As": {"protocol": "KV", "cmd": auth}}))["code"], 400)
        wrong = {"Auth": {"rid": 1, "token": self.tokens[ADMIN] + "x"}}
        self.assertEqual((await socket.ask(wrong))["code"], 401)
        self.assertEqual((await socket.ask({"Get": {"rid": 1, "key": "a"}}))["code"], 404)
        put = {"Put": {"rid": 1, "key": "a", "store": "1"}}
        self.assertEqual((await socket.ask(put))["code"], 403)
        self.assertEqual((await socket.ask(auth))["code"], 200)
        self.assertEqual((await socket.ask(put))["code"], 201)


class LifeTests(AccessTestCase):
    """Tokens come and go."""

    protect_at_once = False

    async def ask(self, method: str, path: str, body: Any = None, token: str = "") -> Response:
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        return await self.request(method, path, body, **headers)

    async def test_life_of_a_cluster(self) -> None:
        """From open to closed and back, with nothing but curl."""
        self.assertEqual((await self.ask("GET", "/tokens")).json(), [])
        self.assertEqual((await self.ask("GET", "/kv/a", token="whatever")).code, 404)
        first = await self.ask("POST", "/tokens", {"role": "write"})
        self.assertEqual(first.code, 409)
        self.assertIn("admin", first.json()["detail"])
        made = await self.ask("POST", "/tokens", {"role": "admin", "name": "ops"})
        self.assertEqual(made.code, 201)
        admin = made.json()
        self.assertEqual((admin["name"], admin["role"], admin["prefixes"]), ("ops", "admin", []))
        self.assertEqual(admin["token"].partition(".")[0], admin["id"])
        self.assertGreaterEqual(len(admin["token"].partition(".")[2]), 43)
        self.assertEqual((await self.ask("GET", "/kv/a")).code, 401)
        body = {"role": "write", "name": "app", "prefixes": ["p/"]}
        app = (await self.ask("POST", "/tokens", body, admin["token"])).json()
        listed = await self.ask("GET", "/tokens", token=admin["token"])
        shown = {key: value for key, value in app.items() if key != "token"}
        self.assertIn(shown, listed.json())
        for each in (admin, app):
            self.assertNotIn(each["token"].partition(".")[2].encode(), listed.body)
        path = f"/tokens/{app['id']}"
        self.assertEqual((await self.ask("GET", path, token=admin["token"])).json(), shown)
        self.assertEqual(
            (await self.ask("POST", "/kv/p/a", {"value": "1"}, app["token"])).code, 201
        )
        last = await self.ask("DELETE", f"/tokens/{admin['id']}", token=admin["token"])
        self.assertEqual(last.code, 409)
        self.assertEqual((await self.ask("DELETE", path, token=admin["token"])).code, 200)
        self.assertEqual((await self.ask("DELETE", path, token=admin["token"])).code, 404)
        self.assertEqual((await self.ask("GET", "/kv/p/a", token=app["token"])).code, 401)
        last = await self.ask("DELETE", f"/tokens/{admin['id']}", token=admin["token"])
        self.assertEqual(last.code, 409)
        self.assertEqual((await self.ask("GET", "/kv/p/a")).code, 401)
        path = f"/tokens/{admin['id']}?disable_auth=true"
        self.assertEqual((await self.ask("DELETE", path, token=admin["token"])).code, 200)
        self.assertEqual((await self.ask("GET", "/kv/p/a")).code, 200)

    async def test_nothing_secret_is_kept(self) -> None:
        """Neither the state nor what is proposed holds a secret."""
        made = (await self.ask("POST", "/tokens", {"role": "admin"})).json()
        secret = made["token"].partition(".")[2].encode()
        state = b"".join(key + value for key, value in self.engine.state.iterate(b""))
        self.assertIn(made["id"].encode(), state)
        self.assertNotIn(secret, state)

    async def test_bad_bodies(self) -> None:
        """The error for an impossible token says which ones are possible."""
        bad: list[Any] = [
            {},
            {"role": "root"},
            {"role": 1},
            {"role": "admin", "prefixes": ["p/"]},
            {"role": "admin", "name": "x" * 256},
            {"role": "admin", "secret": "mine"},
        ]
        for body in bad:
            self.assertEqual((await self.ask("POST", "/tokens", body)).code, 400, body)
        admin = (await self.ask("POST", "/tokens", {"role": "admin"})).json()["token"]
        unfit: list[Any] = [[""], ["x" * 5000], [f"p{n}/" for n in range(17)], "p/", [1]]
        for prefixes in unfit:
            body = {"role": "read", "prefixes": prefixes}
            self.assertEqual((await self.ask("POST", "/tokens", body, admin)).code, 400, body)

    async def test_the_door_closes(self) -> None:
        """With the first token those who are connected already need one, watchers too."""
        socket = await self.websocket()
        await socket.ask({"Subscribe": {"rid": 1, "channel": "kv"}})
        old, _ = await self.handshake()
        silent = WebSocketClient(old, old.received.index(b"\r\n\r\n") + 4)
        silent.send({"Subscribe": {"channel": "kv"}})
        await silent.ask({"Select": {"rid": 0, "protocol": "KV"}})
        events = await self.connect()
        line = f"GET /watch?channel=kv HTTP/1.1\r\nHost: 127.0.0.1:{self.number}\r\n\r\n"
        events.write(line.encode())
        await events.until(lambda data: b"subscribed" in data)
        await self.protect()
        await events.until(lambda data: b"event: ended" in data)
        self.assertIn(b'"code":401', events.received)
        await socket.raw.until(lambda data: b"Ended" in data)
        await silent.raw.until(lambda data: silent.close_code is not None)
        self.assertEqual((await socket.ask({"Get": {"rid": 2, "key": "a"}}))["code"], 401)
        await self.ask("POST", "/kv/secret", {"value": "1"}, self.tokens[ADMIN])
        for client in (socket.raw, old, events):
            self.assertNotIn(b"secret", client.received)
        auth = {"Auth": {"rid": 3, "token": self.tokens[READ]}}
        self.assertEqual((await socket.ask(auth))["code"], 200)
        self.assertEqual((await socket.ask({"Get": {"rid": 4, "key": "secret"}}))["data"], "1")

    async def test_a_token_goes(self) -> None:
        """A removed token allows nothing from then on, and the error says so."""
        await self.protect()
        socket = await self.socket(READ)
        await socket.ask({"Subscribe": {"rid": 1, "channel": "kv"}})
        path = f"/tokens/{self.tokens[READ].partition('.')[0]}"
        self.assertEqual((await self.ask("DELETE", path, token=self.tokens[ADMIN])).code, 200)
        await socket.raw.until(lambda data: b"Ended" in data)
        self.assertEqual((await socket.ask({"Get": {"rid": 2, "key": "a"}}))["code"], 401)
        await self.ask("POST", "/kv/secret", {"value": "1"}, self.tokens[ADMIN])
        self.assertNotIn(b"secret", socket.raw.received)
        self.assertEqual((await self.ask("GET", "/status", token=self.tokens[READ])).code, 401)

    async def test_auth_where_no_token_is_needed(self) -> None:
        """A client that always says who it is is welcome where nobody asks."""
        socket = await self.websocket()
        told = await socket.ask({"Auth": {"rid": 1, "token": "x.y"}})
        self.assertEqual(told, {"rid": 1, "code": 200, "data": None})

    async def test_a_late_node(self) -> None:
        """Requests from before a node knew the first token are checked again, and refused."""
        self.engine.holding = True
        asked: Deferred[Response] = Deferred.fromCoroutine(
            self.ask("POST", "/tokens", {"role": "admin"})
        )
        while not self.engine.held:
            await self.ask("GET", "/version")
        held, self.engine.held, self.engine.holding = self.engine.held, [], False
        await self.protect()
        held[0]()
        self.assertEqual((await asked).code, 401)


class FailureTests(AccessTestCase):
    """Wrong tokens in great numbers."""

    limits = evolve(Limits(), token_failures=3, token_failure_seconds=60.0)

    async def test_bounded(self) -> None:
        """More than so many are answered 429 with a time to wait; right ones are served."""
        for _ in range(3):
            self.assertEqual(
                (await self.request("GET", "/status", Authorization="Bearer a.b")).code, 401
            )
        found = await self.request("GET", "/status", Authorization="Bearer a.b")
        self.assertEqual((found.code, found.headers["retry-after"]), (429, "60"))
        self.assertEqual((await self.head("GET", "/status", None, READ)).code, 200)
        self.assertEqual((await self.head("GET", "/status", None, NOBODY)).code, 401)
        socket = await self.socket(NOBODY)
        told = await socket.ask({"Auth": {"rid": 1, "token": "a.b"}})
        self.assertEqual(told["code"], 429)
        self.clock.advance(60)
        found = await self.request("GET", "/status", Authorization="Bearer a.b")
        self.assertEqual(found.code, 401)

    def test_addresses_are_bounded(self) -> None:
        """So many addresses are remembered, and the oldest is forgotten first."""
        from uring.request_handlers.auth import token_guards

        self.patch(token_guards, "ADDRESSES_MAX", 2)
        failures = token_guards.Failures(Limits(token_failures=1), self.clock)
        codes = [failures.add(address).status for address in ("a", "b", "c", "b", "a")]
        self.assertEqual(codes, [401, 401, 401, 429, 401])
