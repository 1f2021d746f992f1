"""A cluster without tokens serves local clients, and refuses the others on every API."""

from functools import partial

from twisted.internet.address import IPv4Address, IPv6Address, UNIXAddress
from twisted.internet.defer import Deferred
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase

from tests.core.auth.permissions import ADMIN, NOBODY, ROUTES
from tests.core.auth.protected_site import AccessTestCase
from tests.server.api.etcd.base import EtcdTestCase, b64
from tests.support.commands import put
from tests.support.http import WebSocketClient
from uring.core.auth import tokens
from uring.core.engine.requests import update
from uring.core.etcd_protocol import messages as m
from uring.errors import NoLeader, Unavailable
from uring.server.api import protected_mode
from uring.server.api.http.request import UringRequest
from uring.server.api.protected_mode import ProtectedMode

MODE = ProtectedMode(frozenset({"db1"}), "add a token first")
PROXY_HEADERS = (
    *("Forwarded", "Via", "X-Real-IP"),
    *("X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto"),
)
PROXIED = {"X-Forwarded-For": "192.0.2.9"}


def address(host):
    return (IPv6Address if ":" in host else IPv4Address)("TCP", host, 1)


class LocalityTests(SynchronousTestCase):
    def is_local(self, peer, own, host):
        self.patch(protected_mode, "_is_this_machine", lambda address: False)
        return MODE.is_local(StringTransport(address(own), address(peer)), host.encode())

    def test_a_client_on_this_machine_that_names_the_node_is_local(self):
        for case in (
            ("127.0.0.1", "127.0.0.2", "localhost:1"),
            ("::1", "::1", "[::1]:1"),
            ("::ffff:127.0.0.1", "::ffff:127.0.1.1", "DB1.:1"),
            ("192.0.2.1", "192.0.2.1", "192.0.2.1"),
            ("::ffff:192.0.2.1", "::ffff:192.0.2.1", "192.0.2.1:1"),
            ("fe80::1%eth0", "fe80::1%eth0", "[fe80::1]:1"),
            ("127.0.0.1", "127.0.0.1", "#initially=[127.0.0.1:1]"),
        ):
            self.assertTrue(self.is_local(*case), case)

    def test_a_client_on_another_machine_is_not_local_whatever_host_it_names(self):
        for peer, own in (("192.0.2.9", "192.0.2.1"), ("2001:db8::9", "2001:db8::1")):
            for host in ("localhost", "127.0.0.1", "db1", ""):
                self.assertFalse(self.is_local(peer, own, host), (peer, host))

    def test_a_client_that_names_another_host_is_not_local(self):
        for host in ("uring.example", "192.0.2.9:443"):
            self.assertFalse(self.is_local("127.0.0.1", "127.0.0.1", host), host)

    def test_a_client_on_a_unix_socket_is_local(self):
        transport = StringTransport(UNIXAddress(b"/run/uring"), UNIXAddress(None))
        self.assertTrue(MODE.is_local(transport, b"localhost"))
        self.assertFalse(MODE.is_local(transport, b"uring.example"))


class ProtectedTestCase(AccessTestCase):
    protected_mode = MODE
    protect_at_once = False

    def come_from_another_machine(self):
        self.patch(ProtectedMode, "is_local", lambda *arguments: False)

    def fall_behind(self):
        self.engine.access.is_current = False
        self.engine.error = NoLeader("no leader")

    async def disable_auth(self):
        name = self.tokens[ADMIN].partition(".")[0]
        remove = partial(tokens.remove, name=name, disable_auth=True)
        await update(self.engine, tokens.QUERY, remove)

    async def watching(self, **headers):
        client, response = await self.handshake(**headers)
        self.assertEqual(response.code, 101)
        socket = WebSocketClient(client, client.received.index(b"\r\n\r\n") + 4)
        await socket.ask({"Select": {"rid": 0, "protocol": "KV"}})
        await socket.ask({"Subscribe": {"rid": 1, "channel": "kv"}})
        return socket


class RestTests(ProtectedTestCase):
    async def test_only_the_public_routes_serve_another_machine(self):
        self.come_from_another_machine()
        before = self.contents()
        for method, path, body, role, _ in ROUTES:
            path = path.replace("{mine}", "1").replace("{other}", "2")
            response = await self.head(method, path, body, NOBODY)
            self.assertEqual(response.code == 401, role != NOBODY, (method, path))
            if response.code == 401 and method != "HEAD":
                self.assertEqual(response.json()["detail"], MODE.refusal)
        self.assertEqual(self.contents(), before)

    async def test_a_made_up_token_does_not_help(self):
        self.come_from_another_machine()
        for path in ("/kv/a", "/status"):
            self.assertEqual((await self.request("GET", path, Authorization="Bearer x")).code, 401)

    async def test_a_local_client_is_served_unless_it_came_through_a_proxy(self):
        for headers, code in (
            ({}, 404),
            *(({name: "192.0.2.9"}, 401) for name in PROXY_HEADERS),
            ({"Host": "uring.example"}, 401),
        ):
            for path in ("/kv/a", "/mring"):  # only the first has a fast path
                self.assertEqual((await self.request("GET", path, **headers)).code, code, headers)

    async def test_each_request_on_a_proxys_connection_is_judged_by_itself(self):
        client = await self.connect()
        heads = ("localhost", "uring.example", "localhost", "localhost\r\nX-Forwarded-For: a")
        client.write("".join(f"GET /kv/a HTTP/1.1\r\nHost: {it}\r\n\r\n" for it in heads).encode())
        received = await client.until(lambda data: data.count(b"HTTP/1.1 ") == 4)
        codes = [part[:3] for part in received.split(b"HTTP/1.1 ")[1:]]
        self.assertEqual(codes, [b"404", b"401", b"404", b"401"])

    async def test_a_proxy_cannot_write_on_the_fast_path_without_a_token(self):
        before = self.contents()
        for name in (*PROXY_HEADERS, "x-forwarded-for", "FORWARDED"):
            for value in ("192.0.2.9", ""):
                response = await self.request("PUT", "/kv/a", b"1", **{name: value})
                self.assertEqual(response.code, 401, (name, value))
        self.assertEqual(self.contents(), before)
        await self.protect()
        self.patch(UringRequest, "process", lambda request: self.fail("not the fast path"))
        response = await self.request("PUT", "/kv/a", b"1", **PROXIED, **self.bearer(ADMIN))
        self.assertEqual(response.code, 201)

    async def test_a_node_that_may_have_missed_the_first_token_answers_503(self):
        self.come_from_another_machine()
        self.fall_behind()
        for path in ("/kv/a", "/status", "/metrics"):
            self.assertEqual((await self.request("GET", path)).code, 503, path)
        self.assertEqual((await self.handshake())[1].code, 503)

    async def test_a_node_catches_up_before_it_refuses_a_token(self):
        self.come_from_another_machine()
        catch_up = type(self.engine).catch_up

        def learn_the_tokens(engine):
            return Deferred.fromCoroutine(self.protect()).addCallback(lambda _: catch_up(engine))

        self.patch(type(self.engine), "catch_up", learn_the_tokens)
        self.assertEqual((await self.request("GET", "/status", **self.bearer(ADMIN))).code, 200)

    async def test_the_status_of_a_non_member_is_public(self):
        self.come_from_another_machine()
        self.engine.known.clear()
        self.assertEqual((await self.request("GET", "/status")).code, 200)

    async def test_a_token_admits_another_machine(self):
        self.come_from_another_machine()
        await self.protect()
        self.assertEqual((await self.request("GET", "/kv/a", **self.bearer(ADMIN))).code, 404)


class WebSocketTests(ProtectedTestCase):
    async def test_the_handshake_of_a_proxy_is_refused(self):
        for name in PROXY_HEADERS:
            _, response = await self.handshake(**{name: "a"})
            self.assertEqual(response.json()["detail"], MODE.refusal, name)
        self.assertEqual((await self.handshake())[1].code, 101)

    async def test_disabling_authentication_does_not_admit_a_waiting_stranger(self):
        await self.protect()
        # Autobahn cannot read the second byte of this letter.
        socket = await self.watching(X_Forwarded_For="Å".encode().decode("latin-1"))
        await self.disable_auth()
        self.assertEqual((await socket.ask({"Get": {"rid": 2, "key": "a"}}))["code"], 401)

    async def test_disabling_authentication_ends_the_watch_of_another_machine(self):
        await self.protect()
        socket = await self.watching(**PROXIED, **self.bearer(ADMIN))
        await self.disable_auth()
        self.do(put("secret", "1"))
        self.assertIn("Ended", (await socket.receive(3))[2])

    async def test_a_local_watch_outlives_its_token_only_until_there_are_new_ones(self):
        await self.protect()
        socket = await self.watching(**self.bearer(ADMIN))
        await self.disable_auth()
        self.do(put("open", "1"))
        self.assertIn("open", str((await socket.receive(3))[2]))
        self.tokens[ADMIN] = f"{99:016x}.another"
        await self.protect()
        self.do(put("secret", "1"))
        self.assertIn("Ended", (await socket.receive(4))[3])


class EtcdTests(ProtectedTestCase, EtcdTestCase):
    async def test_the_json_api_refuses_a_proxy(self):
        body = {"key": b64("a")}
        for path in ("kv/range", "watch", "maintenance/status", "auth/status"):
            response = await self.request("POST", f"/v3/{path}", {}, **PROXIED)
            self.assertEqual((response.code, response.json()["message"]), (401, MODE.refusal), path)
        for name in PROXY_HEADERS:
            response = await self.request("POST", "/v3/kv/range", body, **{name: "a"})
            self.assertEqual(response.code, 401, name)
        self.assertEqual((await self.request("POST", "/v3/kv/range", body)).code, 200)
        self.assertEqual((await self.request("GET", "/metrics", **PROXIED)).code, 401)
        self.assertEqual((await self.request("GET", "/livez", **PROXIED)).code, 200)

    async def test_each_grpc_call_is_judged_by_itself(self):
        client = await self.grpc()
        request = m.PutRequest(key=b"a", value=b"1")
        local = {":authority": "localhost:1"}
        proxied = ({**local, name.lower(): "a"} for name in PROXY_HEADERS)
        for headers in ({":authority": "uring.example"}, *proxied):
            await client.call("KV/Put", request, m.PutResponse, **local)
            refusal = await client.error("KV/Put", request, **headers)
            self.assertEqual(refusal, (m.Code.UNAUTHENTICATED, MODE.refusal))

    async def test_a_node_that_may_have_missed_the_first_token_is_unavailable(self):
        self.come_from_another_machine()
        self.fall_behind()
        self.engine.error = Unavailable("cut off")
        self.assertEqual((await self.request("POST", "/v3/maintenance/status", {})).code, 503)
