"""etcd's API as JSON over HTTP/1.1."""

import json
from functools import partial
from typing import Any

from tests.selection import slow
from tests.server.api.etcd.base import EtcdTestCase, b64
from tests.support.commands import put
from tests.support.fake_engine import FakeEngine
from tests.support.http import RawClient
from uring.core.auth import tokens
from uring.core.auth.tokens import Token
from uring.core.engine.requests import update
from uring.core.keyspace import keys
from uring.core.keyspace.commands import Txn
from uring.errors import NoLeader, OutcomeUnknown
from uring.server.api.etcd import calls


class KeyTests(EtcdTestCase):
    async def test_put_and_range(self) -> None:
        """Values are stored and read with the revisions that etcd would give."""
        put = await self.ask("kv/put", {"key": b64("a"), "value": b64("1")})
        self.assertEqual(put["header"]["revision"], "2")
        again = await self.ask("kv/put", {"key": b64("a"), "value": b64("2"), "prev_kv": True})
        self.assertEqual(again["prev_kv"]["value"], b64("1"))
        found = await self.ask("kv/range", {"key": b64("a")})
        item = {"key": b64("a"), "create_revision": "2", "mod_revision": "3", "version": "2"}
        self.assertEqual(found["kvs"], [{**item, "value": b64("2")}])
        self.assertEqual(found["count"], "1")

    async def test_header(self) -> None:
        """Every header has the IDs of cluster and member, the revision and the term."""
        found = await self.ask("kv/range", {"key": b64("a")})
        cluster = str(int.from_bytes(b"c" * 8))
        header = {"cluster_id": cluster, "member_id": "1", "revision": "1", "raft_term": "1"}
        self.assertEqual(found, {"header": header})

    async def test_txn(self) -> None:
        """A transaction returns the response to each of its operations, also to nested ones."""
        nested = {"success": [{"request_put": {"key": b64("b")}}]}
        txn = {
            "compare": [{"key": b64("a"), "target": "CREATE", "create_revision": "0"}],
            "success": [{"request_put": {"key": b64("a")}}, {"request_txn": nested}],
        }
        found = await self.ask("kv/txn", txn)
        put = {"response_put": {"header": {"revision": "2"}}}
        inner = {"response_txn": {"header": {}, "succeeded": True, "responses": [put]}}
        self.assertEqual((found["succeeded"], found["responses"]), (True, [put, inner]))
        self.assertNotIn("succeeded", await self.ask("kv/txn", txn))

    async def test_txn_revision(self) -> None:
        """A client that reads in a transaction and watches the next revisions misses nothing."""
        query = FakeEngine.query

        def query_before_a_change(
            engine: FakeEngine, queries: Any, done: Any, *options: Any
        ) -> None:
            def answered(results: Any) -> None:
                engine.submit([put("a", "1")], lambda results: None)
                done(results)

            query(engine, queries, answered, *options)

        self.patch(FakeEngine, "query", query_before_a_change)
        key = {"key": b64("a")}
        old, new = ({"request_range": each} for each in ({**key, "revision": 1}, key))
        found = await self.ask("kv/txn", {"success": [new, old]})
        self.assertEqual(found["header"]["revision"], "1")
        self.assertGreater(self.engine.position().revision, 1)

    async def test_delete_everything(self) -> None:
        """The range end of one zero byte stands for all keys from the first one on."""
        for key in "abc":
            await self.ask("kv/put", {"key": b64(key)})
        found = await self.ask("kv/deleterange", {"key": b64("b"), "range_end": b64("\0")})
        self.assertEqual(found["deleted"], "2")

    async def test_old_revisions(self) -> None:
        """Keys can be read as they were, until the revision is compacted."""
        for value in "12":
            await self.ask("kv/put", {"key": b64("a"), "value": b64(value)})
        old = {"key": b64("a"), "revision": "2"}
        found = await self.ask("kv/range", old)
        self.assertEqual((found["kvs"][0]["value"], found["header"]["revision"]), (b64("1"), "3"))
        found = await self.ask("kv/txn", {"success": [{"request_range": old}]})
        self.assertEqual(found["responses"][0]["response_range"]["kvs"][0]["value"], b64("1"))
        mixed = {"success": [{"request_range": old}, {"request_put": {"key": b64("b")}}]}
        self.assertEqual((await self.ask("kv/txn", mixed))["code"], 12)
        self.assertNotIn("error", await self.ask("kv/compaction", {"revision": 0}))
        await self.ask("kv/compaction", {"revision": 3})
        for call, request, error in (
            ("kv/range", old, "mvcc: required revision has been compacted"),
            ("kv/compaction", {"revision": 3}, "mvcc: required revision has been compacted"),
            ("kv/range", {**old, "revision": 4}, "mvcc: required revision is a future revision"),
        ):
            found = await self.ask(call, request)
            self.assertEqual(found.get("error"), f"etcdserver: {error}")

    async def test_large_range(self) -> None:
        """A range that cannot be sorted or filtered as a whole is refused."""
        self.patch(keys, "RANGE_BYTES_MAX", 100)
        for key in "abcd":
            await self.ask("kv/put", {"key": b64(key), "value": b64("x" * 30)})
        everything = {"key": b64("a"), "range_end": b64("z")}
        for options in ({"limit": 1, "sort_target": "MOD"}, {"min_mod_revision": 1}):
            found = await self.ask("kv/range", {**everything, **options})
            self.assertEqual(found.get("code"), 8, options)
        found = await self.ask("kv/range", {**everything, "limit": 1})
        self.assertEqual((len(found["kvs"]), found["more"], found["count"]), (1, True, "4"))

    async def test_errors(self) -> None:
        """Errors have etcd's codes and texts, by which its clients recognise them."""
        put, key = "kv/put", {"key": b64("a")}
        twice = {"success": [{"request_put": key}, {"request_put": key}]}
        many = {"success": [{"request_range": key}] * 129}
        leased = {"success": [{"request_put": {**key, "lease": 9}}]}
        cases: list[tuple[str, Any, int, int, str]] = [
            (put, {}, 400, 3, "etcdserver: key is not provided"),
            (put, {**key, "lease": 9}, 404, 5, "etcdserver: requested lease not found"),
            (put, {**key, "ignore_value": True}, 400, 3, "etcdserver: key not found"),
            (put, {**key, "ignore_lease": True}, 400, 3, "etcdserver: key not found"),
            (
                put,
                {**key, "ignore_lease": True, "lease": 1},
                400,
                3,
                "etcdserver: lease is provided",
            ),
            ("kv/txn", leased, 404, 5, "etcdserver: requested lease not found"),
            ("kv/txn", twice, 400, 3, "etcdserver: duplicate key given in txn request"),
            ("kv/txn", many, 400, 3, "etcdserver: too many operations in txn request"),
            ("lease/revoke", {"ID": 9}, 404, 5, "etcdserver: requested lease not found"),
            ("lease/grant", {"TTL": 1 << 40}, 400, 11, "etcdserver: too large lease TTL"),
            ("auth/authenticate", {}, 400, 9, "etcdserver: authentication is not enabled"),
        ]
        for path, body, status, code, text in cases:
            response = await self.request("POST", f"/v3/{path}", body)
            found = {"error": text, "code": code, "message": text}
            self.assertEqual((response.code, response.json()), (status, found), path)

    async def test_unsupported(self) -> None:
        """Calls that uring does not have are refused with the reason."""
        response = await self.request("POST", "/v3/auth/user/add", {})
        self.assertEqual((response.code, response.json()["code"]), (501, 12))
        self.assertIn("uring token", response.json()["error"])

    async def test_trouble(self) -> None:
        """If there is no leader after a time, clients are told to try another node."""
        self.patch(calls, "ELECTION_SECONDS", 0.0)
        for error, text in ((NoLeader(), "no leader"), (OutcomeUnknown(), "request timed out")):
            self.engine.error = error
            response = await self.request("POST", "/v3/kv/put", {"key": b64("a")})
            self.assertEqual((response.code, response.json()["code"]), (503, 14))
            self.assertEqual(response.json()["error"], f"etcdserver: {text}")

    async def test_unexpected_error(self) -> None:
        """An error in the node is logged, and the connection lives on."""
        self.engine.state = None  # type: ignore[assignment]
        response = await self.request("POST", "/v3/kv/put", {"key": b64("a")})
        self.assertEqual((response.code, response.json()["code"]), (500, 13))
        self.assertEqual(len(self.flushLoggedErrors(AttributeError)), 1)


class LeaseTests(EtcdTestCase):
    async def test_life(self) -> None:
        """A lease is granted, renewed, shown and revoked together with its keys."""
        granted = await self.ask("lease/grant", {"TTL": 20, "ID": "7"})
        self.assertEqual((granted["ID"], granted["TTL"]), ("7", "20"))
        error = await self.ask("lease/grant", {"TTL": 20, "ID": 7})
        self.assertEqual(error["error"], "etcdserver: lease already exists")
        await self.ask("kv/put", {"key": b64("a"), "lease": 7})
        renewed = await self.ask("lease/keepalive", {"ID": 7})
        self.assertEqual(renewed["result"]["TTL"], "20")
        shown = await self.ask("lease/timetolive", {"ID": 7, "keys": True})
        self.assertEqual((shown["TTL"], shown["grantedTTL"]), ("15", "20"))
        self.assertEqual(shown["keys"], [b64("a")])
        self.assertEqual((await self.ask("lease/leases", {}))["leases"], [{"ID": "7"}])
        await self.ask("lease/revoke", {"ID": 7})
        self.assertNotIn("kvs", await self.ask("kv/range", {"key": b64("a")}))

    async def test_unknown(self) -> None:
        """The renewal of a lease that does not exist has no time to live."""
        found = await self.ask("lease/keepalive", {"ID": 8})
        self.assertNotIn("TTL", found["result"])
        self.assertEqual((await self.ask("lease/timetolive", {"ID": 8}))["TTL"], "-1")

    async def test_short(self) -> None:
        """Like etcd, the node grants at least two seconds."""
        self.assertEqual((await self.ask("lease/grant", {"TTL": 1}))["TTL"], "2")


class NodeTests(EtcdTestCase):
    async def test_version(self) -> None:
        """The version is that of etcd's API, by which clients choose paths."""
        response = await self.request("GET", "/version")
        self.assertEqual(sorted(response.json()), ["etcdcluster", "etcdserver"])

    async def test_health(self) -> None:
        """A node is healthy if it can read."""
        response = await self.request("GET", "/health")
        self.assertEqual((response.code, response.json()["health"]), (200, "true"))
        self.engine.error = NoLeader("no leader")
        response = await self.request("GET", "/health")
        self.assertEqual(response.code, 503)
        self.assertEqual(response.json(), {"health": "false", "reason": "no leader"})

    async def test_rest(self) -> None:
        """The port serves nothing but etcd's API."""
        self.assertEqual((await self.request("GET", "/kv/a")).code, 404)
        self.assertEqual((await self.request("POST", "/kv/a", {"value": "1"})).code, 501)

    async def test_foreign_host(self) -> None:
        """A web page whose name was bound to this address has no access."""
        response = await self.request("POST", "/v3/kv/range", {}, Host="evil.example")
        self.assertEqual((response.code, response.json()["code"]), (400, 3))


class TokenTests(EtcdTestCase):
    async def add_tokens(self) -> None:
        """Add an admin's token, and one for some keys."""
        for token in (
            Token("a" * 16, tokens.digest("secret"), "admin"),
            Token("b" * 16, tokens.digest("secret"), "write", ("mine/",)),
        ):
            await update(self.engine, tokens.QUERY, partial(tokens.add, token=token))

    async def test_login(self) -> None:
        """A token is the password, and gives its permissions to the calls that follow."""
        await self.add_tokens()
        wrong = await self.ask("auth/authenticate", {"name": "x", "password": "no"})
        self.assertIn("authentication failed", wrong["error"])
        password = f"{'b' * 16}.secret"
        found = await self.ask("auth/authenticate", {"name": "x", "password": password})
        for key, expected in (("mine/a", None), ("yours", "etcdserver: permission denied")):
            response = await self.ask("kv/put", {"key": b64(key)}, Authorization=found["token"])
            self.assertEqual(response.get("error"), expected)

    async def test_no_token(self) -> None:
        """Calls without a token, or with a wrong one, are refused."""
        await self.add_tokens()
        found = await self.ask("kv/range", {"key": b64("a")})
        self.assertEqual((found["code"], found["error"]), (3, "etcdserver: user name is empty"))
        found = await self.ask("kv/range", {"key": b64("a")}, Authorization="no")
        self.assertEqual((found["code"], found["error"]), (16, "etcdserver: invalid auth token"))


class WatchTests(EtcdTestCase):
    async def watch(self, **request: Any) -> RawClient:
        client, body = await self.connect(), json.dumps({"create_request": request})
        head = f"POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n"
        client.write((head + body).encode())
        return client

    async def responses(self, client: RawClient, count: int) -> list[Any]:
        """Return the objects that have come, when there are ``count``."""

        def found(received: bytes) -> list[bytes]:
            return [line for line in received.split(b"\r\n") if line.startswith(b"{")]

        received = await client.until(lambda received: len(found(received)) >= count)
        return [json.loads(line) for line in found(received)]

    async def test_events(self) -> None:
        """A watch sends old and new events, with the leases of the keys."""
        await self.ask("lease/grant", {"TTL": 20, "ID": "7"})
        await self.ask("kv/put", {"key": b64("a"), "lease": 7})
        client = await self.watch(key=b64("a"), start_revision="2")
        created, old = await self.responses(client, 2)
        self.assertTrue(created["result"]["created"])
        item = {"key": b64("a"), "create_revision": "2", "mod_revision": "2", "version": "1"}
        self.assertEqual(old["result"]["events"], [{"kv": {**item, "lease": "7"}}])
        await self.ask("kv/deleterange", {"key": b64("a")})
        (event,) = (await self.responses(client, 3))[2]["result"]["events"]
        self.assertEqual(event, {"type": "DELETE", "kv": {"key": b64("a"), "mod_revision": "3"}})

    @slow
    async def test_large_revision(self) -> None:
        """A response that is sent in pieces is complete before the next one begins."""
        client, value = await self.watch(key=b64("a"), range_end=b64("z")), "x" * (1 << 20)
        await self.responses(client, 1)
        self.engine.submit([Txn((), tuple(put(key, value) for key in "abcdef"))], list)
        self.engine.submit([put("y", "last")], list)
        received = await client.until(lambda data: b64("last").encode() in data[-200:])
        body = b"".join(received.partition(b"\r\n\r\n")[2].split(b"\r\n")[1::2])
        _, large, last = (json.loads(line)["result"] for line in body.splitlines())
        self.assertEqual([each["kv"]["value"] for each in large["events"]], [b64(value)] * 6)
        self.assertEqual(len(last["events"]), 1)

    async def test_idle(self) -> None:
        """A watch without events stays open."""
        client = await self.watch(key=b64("a"))
        await self.responses(client, 1)
        for _ in range(200):
            self.clock.advance(1.0)
        await self.ask("kv/put", {"key": b64("a")})
        self.assertEqual(len(await self.responses(client, 2)), 2)

    async def test_disconnected(self) -> None:
        """The watch of a client that has disconnected ends."""
        client = await self.watch(key=b64("a"))
        await self.responses(client, 1)
        self.assertEqual(len(self.engine.hub._all), 1)
        assert client.transport is not None
        client.transport.loseConnection()
        await client.until_closed()
        while self.engine.hub._all:
            await self.alive()

    async def test_keepalive(self) -> None:
        """The kernel closes the connection of a client whose machine is gone."""
        await self.responses(await self.watch(key=b64("a")), 1)
        (channel,) = self.site.channels
        transport: Any = channel.transport
        self.assertTrue(transport.getTcpKeepAlive())

    async def test_disconnected_early(self) -> None:
        """No watch begins for a client that has disconnected while the node was catching up."""
        self.engine.access.is_current, self.engine.holding = False, True
        client = await self.watch(key=b64("a"))
        while not self.engine.held:
            await self.alive()
        (channel,) = (each for each in self.site.channels if each.requests)
        assert client.transport is not None
        client.transport.loseConnection()
        while channel in self.site.channels:
            await self.alive()
        self.engine.access.is_current = True
        self.engine.release()
        self.assertEqual(self.engine.hub._all, {})

    async def test_node_stops(self) -> None:
        """At the end of the node, the stream ends with an error that makes clients reconnect."""
        client = await self.watch(key=b64("a"))
        await self.responses(client, 1)
        self.engine.hub.stop()
        error = (await self.responses(client, 2))[1]["error"]
        self.assertEqual((error["grpc_code"], error["http_code"]), (14, 503))
