"""Less usual forms of requests, and the health checks, which etcd serves, too."""

import gzip
import json

from hpack import Decoder

from tests.server.api.etcd.base import EtcdTestCase, b64
from uring.core.auth import tokens
from uring.core.engine.requests import update
from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.http2_frames import END_HEADERS, END_STREAM, SETTING, Kind, frame
from uring.errors import NoLeader

PUT = m.PutRequest(key=b"a", value=b"1")


class Http2Tests(EtcdTestCase):
    async def test_another_content_type_gets_status_415(self):
        client = await self.grpc()
        await client.ended(client.open("v3/kv/put", **{"content-type": "application/json"}))
        self.assertEqual(Decoder().decode(client.of(Kind.HEADERS)[0])[0], (":status", "415"))

    async def test_a_smaller_header_table_is_respected(self):
        client = await self.grpc()
        client.write(frame(Kind.SETTINGS, 0, 0, SETTING.pack(1, 0)))
        await client.call("KV/Put", PUT, m.PutResponse)
        decoder = Decoder()
        decoder.max_allowed_table_size = 0
        self.assertEqual(decoder.decode(client.of(Kind.HEADERS)[0])[0], (":status", "200"))

    async def test_an_empty_continuation_frame_is_accepted(self):
        client = await self.grpc()
        client.write(frame(Kind.HEADERS, 0, 1, client.headers("KV/Put")))
        client.write(frame(Kind.CONTINUATION, 0, 1) + frame(Kind.CONTINUATION, END_HEADERS, 1))
        client.send(1, PUT, END_STREAM)
        self.assertEqual(await client.ended(1), (0, ""))

    async def test_only_valid_gzip_messages_are_accepted(self):
        client, packed = await self.grpc(), gzip.compress(PUT.SerializeToString())
        for encoding, data, code in (
            ("gzip", packed, 0),
            ("gzip", packed[:-9], 13),
            ("gzip", gzip.compress(bytes(4 << 20)), 3),
            ("snappy", packed, 12),
        ):
            stream = client.open("KV/Put", **{"grpc-encoding": encoding})
            client.write(frame(Kind.DATA, END_STREAM, stream, b"\1" + len(data).to_bytes(4) + data))
            self.assertEqual((await client.ended(stream))[0], code)
        self.assertEqual(self.engine.position().revision, 2)


class JsonTests(EtcdTestCase):
    async def test_the_beta_and_hash_paths_are_served(self):
        for path in ("/v3beta/lease/leases", "/v3/maintenance/hashkv", "/v3/maintenance/hash"):
            self.assertEqual((await self.request("POST", path, {})).code, 200, path)

    async def test_a_body_can_contain_several_requests(self):
        await self.ask("lease/grant", {"ID": -7, "TTL": 9})
        body = b'{"ID":-7,"x":"}\\"{"}\n {"ID":8}'
        lines = (await self.request("POST", "/v3/lease/keepalive", body)).body.splitlines()
        results = [json.loads(line)["result"] for line in lines]
        self.assertEqual(
            [(each["ID"], each.get("TTL")) for each in results], [("-7", "9"), ("8", None)]
        )
        self.assertEqual((await self.request("POST", "/v3/lease/keepalive", body + b"}")).code, 400)

    async def test_several_watches_that_need_a_leader(self):
        client, body = await self.connect(), b'{"create_request":{"key":"YQ=="}}' * 2
        client.write(b"POST /v3/watch HTTP/1.1\r\nHost: localhost\r\n")
        client.write(b"Grpc-Metadata-hasleader: true\r\nContent-Length: 66\r\n\r\n" + body)
        await client.until(lambda received: received.count(b'"created"') == 2)
        await self.ask("kv/put", {"key": b64("a")})
        await client.until(lambda received: b'"watch_id":"1","events":[{"kv":' in received)
        self.engine.access.is_current, self.engine.silent_elections = False, 3
        self.engine.hub.end(NoLeader())
        await client.until(lambda received: b"etcdserver: no leader" in received)

    async def test_negative_lease_ids_work(self):
        await self.ask("lease/grant", {"ID": -1, "TTL": 9})
        await self.ask("kv/put", {"key": b64("a"), "lease": -1})
        compare = {"key": b64("a"), "target": "LEASE", "lease": -1}
        read = {"request_range": {"key": b64("a")}}
        found = await self.ask("kv/txn", {"compare": [compare], "success": [read]})
        self.assertEqual(found["responses"][0]["response_range"]["kvs"][0]["lease"], "-1")
        await self.ask("lease/revoke", {"ID": -1})
        self.assertNotIn("kvs", await self.ask("kv/range", {"key": b64("a")}))

    async def test_revisions_in_a_transaction(self):
        """All operations after the first change have the new revision."""
        read, key = {"request_range": {"key": b64("a")}}, {"key": b64("b")}
        ops = [read, {"request_put": {"key": b64("a")}}, {"request_delete_range": key}]
        found = await self.ask("kv/txn", {"success": [*ops, {"request_txn": {"success": [read]}}]})
        *flat, nested = (next(iter(each.values())) for each in found["responses"])
        flat.append(nested["responses"][0]["response_range"])
        self.assertEqual([each["header"]["revision"] for each in flat], ["1", "2", "2", "2"])

    async def test_a_range_at_an_old_revision_reports_the_present_one_in_a_transaction(self):
        await self.ask("kv/put", {"key": b64("a")})
        read = {"request_range": {"key": b64("a"), "revision": 1}}
        (response,) = (await self.ask("kv/txn", {"success": [read]}))["responses"]
        self.assertEqual(response["response_range"]["header"]["revision"], "2")


class HealthTests(EtcdTestCase):
    async def setUp(self):
        await super().setUp()
        token = tokens.Token("a" * 16, tokens.digest("secret"), "admin")
        await update(self.engine, tokens.QUERY, lambda found: tokens.add(found, token))
        self.engine.error = NoLeader("no leader")

    async def test_http_probes_respond_as_in_etcd(self):
        for path, code, end in (
            ("/livez", 200, b"ok\n"),
            ("/livez/serializable_read?verbose", 200, b"[+]serializable_read ok\nok\n"),
            ("/readyz", 503, b"[-]linearizable_read failed: no leader\n"),
            ("/readyz?exclude=linearizable_read", 200, b"ok\n"),
            ("/readyz/other", 404, b"not found\n"),
            ("/health", 503, b'"no leader"}'),
            ("/health?serializable=true", 200, b'"true","reason":""}'),
        ):
            response = await self.request("GET", path)
            self.assertEqual((response.code, response.body[-len(end) :]), (code, end), path)

    async def test_grpc_health_reports_whether_the_node_is_serving(self):
        client, shape = await self.grpc(), m.HealthCheckResponse
        check, watch = ({":path": f"/grpc.health.v1.Health/{name}"} for name in ("Check", "Watch"))
        found = await client.call("", m.HealthCheckRequest(), shape, **check)
        self.assertEqual(found.status, m.ServingStatus.SERVING)
        self.assertEqual((await client.error("", m.HealthCheckRequest(service="x"), **check))[0], 5)
        stream = client.open("", **watch)
        client.send(stream, m.HealthCheckRequest(), END_STREAM)
        await client.receive(stream, shape)
        self.engine.known.clear()
        self.engine.access.is_current = False
        self.assertEqual(
            (await client.receive(stream, shape, 2))[1].status, m.ServingStatus.NOT_SERVING
        )
