"""One WebSocket for everything: options of writes, watches, and pacing."""

import msgspec
from attrs import evolve

from tests.selection import slow
from tests.server.api.multiplexed_peer import Peer, PeerTestCase
from tests.support.http import SiteTestCase, WebSocketClient, masked
from tests.support.waiting import until
from uring.core.keyspace.commands import Grant, Put
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.encoding import replies

BINARY = {"base64": "/w=="}


class WriteTests(PeerTestCase):
    def test_bytes_and_lease(self):
        _, lease = self.ask("Grant", ttl=5)
        reply = self.ask("Put", key="k", store=BINARY, lease=lease["id"], returns="revision")
        self.assertEqual(reply, (201, 2))
        _, item = self.ask("Look", key="k", consistency="stale")
        self.assertEqual((item["value"], item["lease"]), (BINARY, lease["id"]))
        self.assertEqual(self.ask("Cas", key="k", check=BINARY, store="v"), (201, "set"))
        self.assertEqual(self.ask("Put", key="k", store="", lease=99), (409, "conflict"))

    def test_writes_apply_only_if_their_condition_holds(self):
        failed = (412, "precondition_failed")
        self.assertEqual(self.ask("Put", key="k", store="a", if_revision="*"), failed)
        self.assertEqual(self.ask("Put", key="k", store="a", if_revision=0), (201, None))
        self.assertEqual(self.ask("Put", key="k", store="b", if_revision=0), failed)
        self.assertEqual(self.peer.error["revision"], 2)
        reply = self.ask("Put", key="k", store="b", if_revision=2, returns="revision")
        self.assertEqual(reply, (201, 3))
        self.assertEqual(self.ask("Delete", key="k", if_revision=2), failed)
        self.assertEqual(self.ask("Delete", key="k", if_revision="*"), (200, "b"))

    def test_repeated_writes_are_applied_once(self):
        put = {"Put": {"key": "k", "store": "t"}}
        for name, fields in (
            ("Put", {"key": "k", "store": "a", "returns": "revision"}),
            ("Cas", {"key": "k", "check": "a", "store": "b"}),
            ("Txn", {"then": [put], "else": [put]}),
            ("Delete", {"key": "k"}),
        ):
            first = self.ask(name, **fields, idempotency_key=name)
            revision = self.engine.position().revision
            self.assertEqual(self.ask(name, **fields, idempotency_key=name), first)
            self.assertEqual(self.engine.position().revision, revision)
        self.assertEqual(revision, 5)
        reply = self.ask("Put", key="k", store="other", idempotency_key="Put")
        self.assertEqual(reply, (422, "idempotency_key_reused"))

    def test_invalid_options_are_rejected(self):
        for wrong in ({"idempotency_key": ""}, {"if_revision": "2"}, {"returns": "new"}):
            self.assertEqual(self.ask("Put", key="k", store="", **wrong), (400, "bad_request"))


class WatchTests(PeerTestCase):
    def rids(self):
        """Return the watches that get a change."""
        self.peer.take()
        self.ask("Put", key="a", store="v")
        return [each["Msg"]["rid"] for each in self.peer.take()]

    def test_watches_of_one_prefix_are_independent(self):
        for rid in (7, 8):
            self.peer.send("Watch", rid=rid, channel="kv", prefix="a")
        self.assertEqual(self.rids(), [7, 8])
        self.peer.send("Cancel", rid=7)
        self.peer.send("Cancel", rid=7)
        self.assertEqual(self.peer.take(), [])
        self.assertEqual(self.rids(), [8])
        self.peer.session.close()
        self.assertEqual(self.engine.hub.count(b"k"), 0)

    def test_changes_of_one_revision(self):
        self.ask("Txn", then=[{"Put": {"key": key, "store": ""}} for key in "ab"])
        self.peer.send("Watch", rid=7, channel="kv", **{"from": 2})
        self.engine.clock.advance(0)
        found = [each["Msg"] for each in self.peer.take()[1:]]
        self.assertEqual([(m["rid"], m.get("more")) for m in found], [(7, True), (7, None)])

    def test_duplicate_and_excess_watches_are_rejected(self):
        peer = Peer(self.engine, streams=2)
        peer.send("Watch", rid=7, channel="kv")
        self.assertEqual(peer.ask("Watch", rid=7, channel="kv"), (400, "bad_request"))
        peer.send("Watch", rid=8, channel="kv")
        self.assertEqual(peer.ask("Watch", rid=9, channel="kv"), (400, "bad_request"))
        self.engine.hub.stop()
        self.assertEqual([each["Ended"]["rid"] for each in peer.take()[2:]], [7, 8])
        peer.send("Watch", rid=7, channel="kv")
        self.assertIn("Subscribed", peer.take()[0])


class ListTests(PeerTestCase):
    def test_replies_that_cannot_fit_are_not_encoded(self):
        self.engine.submit([Put(b"kk", b"\xff" * 3000)], list)
        peer, encoded, encode = Peer(self.engine, batch_answer_bytes=200_000), [], replies.reply
        self.patch(replies, "reply", lambda *given: encoded.append(given) or encode(*given))
        gets = [{"Get": {"rid": 1, "key": key}} for key in "k" * 300]
        peer.session.received(msgspec.json.encode(gets))
        self.assertEqual([each["code"] for each in peer.sent[0]], [200] * 49 + [413] * 251)
        self.assertLess(len(encoded), 100)


class PacingTests(PeerTestCase):
    def test_a_renewal_overtakes_reads(self):
        self.engine.submit([Put(b"kk", b"v"), Grant(5000)], list)
        self.peer.room = 0
        for rid in range(40):
            self.peer.send("Get", rid=rid, key="k")
        self.peer.send("KeepAlive", rid=99, lease=1)
        self.assertEqual([each["rid"] for each in self.peer.take()], [99])
        for first in range(0, 40, 10):
            self.peer.room = 10
            self.peer.session.resume()
            self.assertEqual([each["rid"] - first for each in self.peer.take()], list(range(10)))
        self.assertEqual(self.peer.session.in_flight, 0)


class SocketTests(SiteTestCase):
    limits = evolve(Limits(), backlog_bytes=1 << 20)

    async def multiplexed(self):
        client, response = await self.handshake(Sec_WebSocket_Protocol="other, uring.2")
        self.assertEqual(response.headers["sec-websocket-protocol"], "uring.2")
        return WebSocketClient(client, client.received.index(b"\r\n\r\n") + 4)

    async def test_other_subprotocols_are_ignored(self):
        _, response = await self.handshake(Sec_WebSocket_Protocol="uring.99")
        self.assertEqual(response.code, 101)
        self.assertNotIn("sec-websocket-protocol", response.headers)

    async def test_rest_repeats_a_write_of_the_websocket(self):
        socket = await self.multiplexed()
        put = {"rid": 1, "key": "k", "store": "v", "if_revision": 0, "idempotency_key": "i"}
        self.assertEqual((await socket.ask({"Put": put}))["code"], 201)
        again = await self.request("PUT", "/kv/k", b"v", If_None_Match="*", Idempotency_Key="i")
        self.assertEqual((again.code, again.json()["revision"]), (201, 2))

    async def test_a_client_that_does_not_read_can_renew(self):
        socket = await self.multiplexed()
        self.engine.submit([Put(b"kk", b"v" * 1_000_000), Grant(5000)], list)
        socket.raw.transport.pauseProducing()
        socket.raw.write(masked(b'{"Get":{"rid":1,"key":"k"}}') * 100)
        (protocol,) = self.site.websockets.open
        await until(lambda: protocol.session.full())
        applied = self.engine.applied
        socket.send({"KeepAlive": {"rid": 2, "lease": 1}})
        await until(lambda: self.engine.applied != applied)
        self.assertIsNotNone(protocol.session)

    @slow
    async def test_many_large_reads(self):
        """They exceed the backlog many times, but the client gets them all."""
        socket = await self.multiplexed()
        self.engine.submit([Put(b"kk", b"v" * 100_000)], list)
        socket.raw.write(masked(b'{"Get":{"rid":1,"key":"k"}}') * 100)
        await socket.raw.until(lambda received: len(received) > 100 * 100_000)
        self.assertEqual([len(each["data"]) for each in await socket.receive(100)], [100_000] * 100)

    async def test_large_transaction(self):
        """Its result is the same if it is sent in pieces, and no other reply gets between them."""
        self.engine.submit([Put(b"kk", b"\xff" * 200_000)], list)
        txn = {"then": [{"Get": {"key": key}} for key in "kmk"]}
        expected = (await self.request("POST", "/txn", txn)).json()
        self.patch(replies, "PIECES_BYTES", 1000)
        self.assertEqual((await self.request("POST", "/txn", txn)).json(), expected)
        socket = await self.multiplexed()
        socket.send({"Txn": {"rid": 1, **txn}})
        await socket.raw.until(lambda received: socket.frames)
        socket.send({"Version": {"rid": 2}})
        await socket.receive()
        kinds, payloads = zip(*socket.frames, strict=True)
        self.assertEqual(kinds, (0x01, *[0] * 5, 0x80, 0x81))
        reply = msgspec.json.decode(b"".join(payloads[:-1]))
        self.assertEqual(reply, {"rid": 1, "code": 200, "data": expected})
