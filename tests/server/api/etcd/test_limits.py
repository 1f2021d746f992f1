"""Keys that etcd's clients cannot reach, and very large requests and responses."""

from functools import partial

from tests.server.api.etcd.base import EtcdTestCase, b64
from tests.support.commands import put
from uring.core.auth import tokens
from uring.core.engine.requests import update, write
from uring.core.etcd_protocol import encoding
from uring.core.etcd_protocol import messages as m
from uring.core.keyspace import keys
from uring.core.keyspace.commands import Put
from uring.server.api.etcd import kv, large_responses

RING = "\0uring/ring/"


class SystemKeyTests(EtcdTestCase):
    async def codes(self, key, **headers):
        """Return the error code of each kind of request for ``key``; 0 for success."""
        key = {"key": b64(key)}
        requests = [(f"kv/{path}", key) for path in ("put", "range", "deleterange")]
        for op in ("request_put", "request_range"):
            requests.append(("kv/txn", {"success": [{"request_txn": {"success": [{op: key}]}}]}))
        requests.append(("kv/txn", {"compare": [key]}))
        return {(await self.ask(*each, **headers)).get("code", 0) for each in requests}

    async def test_other_system_keys(self):
        for name in ("auth", "etcd/1", "ring", ""):
            self.assertEqual(await self.codes(f"\0uring/{name}"), {7}, name)
        client = await self.grpc()
        self.assertEqual((await client.error("KV/Put", m.PutRequest(key=b"\0uring/auth")))[0], 7)
        self.assertEqual(list(self.engine.state.iterate(b"s")), [])

    async def test_rings_need_an_admin(self):
        for number, role in enumerate(("admin", "write")):
            token = tokens.Token(f"{number:016}", tokens.digest("s"), role)
            await update(self.engine, tokens.QUERY, partial(tokens.add, token=token))
        self.assertEqual(await self.codes(RING + "a", Authorization=f"{0:016}.s"), {0})
        self.assertEqual(await self.codes(RING + "a", Authorization=f"{1:016}.s"), {7})
        client, request = await self.grpc(), m.PutRequest(key=f"{RING}a".encode())
        self.assertEqual((await client.error("KV/Put", request, token=f"{1:016}.s"))[0], 7)

    async def test_range_ends_with_the_rings(self):
        await write(self.engine, Put(b"sring/a", b""), Put(b"sz", b""))
        for end in ("\0", "z", "\0uring0"):
            found = await self.ask("kv/range", {"key": b64(RING), "range_end": b64(end)})
            self.assertEqual([each["key"] for each in found["kvs"]], [b64(RING + "a")])


class EnumTests(EtcdTestCase):
    async def test_an_unknown_number_is_refused_and_changes_nothing(self):
        client, store = await self.grpc(), [{"request_put": {"key": b"k"}}]
        for name, request in (
            ("KV/Range", m.RangeRequest(key=b"k", sort_order=3)),
            ("KV/Range", m.RangeRequest(key=b"k", sort_target=-1)),
            ("KV/Txn", m.TxnRequest(compare=[{"key": b"k", "result": 4}], success=store)),
            ("KV/Txn", m.TxnRequest(compare=[{"key": b"k", "target": -1}], success=store)),
            ("Maintenance/Alarm", m.AlarmRequest(action=3)),
            ("Maintenance/Alarm", m.AlarmRequest(action="ACTIVATE", alarm=3)),
            ("Watch/Watch", m.WatchRequest(create_request={"key": b"k", "filters": [2]})),
        ):
            code, text = await client.error(name, request)
            self.assertEqual(code, 3, request)
            self.assertIn("use one of", text)
        found = await self.ask("kv/range", {"key": b64("k"), "sort_order": 3})
        self.assertIn("use one of NONE (0), ASCEND (1), DESCEND (2)", found["error"])
        self.assertEqual([*self.engine.state.iterate(b"k"), *self.engine.state.iterate(b"s")], [])

    async def test_an_alarm_is_stored_under_the_name_of_its_type(self):
        await write(self.engine, Put(b"setcd-alarm/%d/CORRUPT" % (1 << 64), b""))
        await self.ask("maintenance/alarm", {"action": 1, "memberID": 9, "alarm": 1})
        self.assertIsNotNone(self.engine.state.get(b"setcd-alarm/9/NOSPACE"))
        found = await self.ask("maintenance/alarm", {})
        self.assertEqual(found["alarms"], [{"memberID": "9", "alarm": "NOSPACE"}])


class SizeTests(EtcdTestCase):
    async def test_too_many_fields(self):
        self.patch(encoding, "REQUEST_FIELDS_MAX", 50)
        found = await self.ask("kv/txn", {"compare": [{"key": b64("a")}] * 60})
        self.assertIn("too many operations", found["error"])
        client, request = await self.grpc(), m.TxnRequest(compare=(m.Compare(key=b"a"),) * 30)
        self.assertIn("too many operations", (await client.error("KV/Txn", request))[1])

    async def test_write_is_never_refused_afterwards(self):
        """Without a budget, as in cluster version 1, a range may be incomplete instead."""
        await write(self.engine, put("a", "x" * 100), put("b", "x" * 100))
        self.patch(keys, "RANGE_BYTES_MAX", 150)
        everything = {"request_range": {"key": b64("a"), "range_end": b64("\0")}}
        found = await self.ask("kv/txn", {"success": [everything]})
        self.assertEqual(found["code"], 8)
        ops = [{"request_put": {"key": b64("c")}}, everything]
        self.assertTrue((await self.ask("kv/txn", {"success": ops}))["succeeded"])

    async def test_response_in_pieces(self):
        """The pieces, with pauses between them, make the same response as one piece."""
        await write(self.engine, *(put(key, key) for key in "abcdefg"))
        client, everything = await self.grpc(), m.RangeRequest(key=b"a", range_end=b"\0")
        request = m.TxnRequest(success=(m.RequestOp(request_range=everything),) * 2)
        as_json = {"success": [{"request_range": {"key": b64("a"), "range_end": b64("\0")}}] * 2}
        whole = (
            await client.call("KV/Txn", request, m.TxnResponse),
            await self.ask("kv/txn", as_json),
        )
        self.assertEqual(len(whole[0].responses[1].response_range.kvs), 7)
        pauses = []

        async def pause(clock, seconds):
            pauses.append(seconds)

        self.patch(kv, "PIECE_BYTES", 30)
        self.patch(large_responses, "TURN_PARTS", 3)
        self.patch(large_responses, "PIECE_BYTES", 30)
        self.patch(large_responses, "deferLater", pause)
        self.assertEqual(await client.call("KV/Txn", request, m.TxnResponse), whole[0])
        self.assertEqual((await self.ask("kv/txn", as_json), len(pauses)), (whole[1], 13))

    async def test_every_kind_of_result_is_the_same_in_pieces(self):
        everything = {"key": b"a", "range_end": b"\0"}
        ops = [
            {"request_put": {"key": b"a", "prev_kv": True}},
            {"request_range": {"key": b"missing"}},
            {"request_txn": {}},
            {"request_txn": {"success": [{"request_range": everything | {"limit": 2}}]}},
            {"request_delete_range": {"key": b"b", "range_end": b"z", "prev_kv": True}},
            {"request_delete_range": {"key": b"z"}},
        ]
        request = m.TxnRequest(success=ops)
        await write(self.engine, *(put(key, key * 100) for key in "abcd"))
        (result,) = await write(self.engine, kv._to_txn(request))

        def large():
            return large_responses.LargeResponse(m.TxnResponse, kv._txn_fields(result, request, {}))

        whole = m.TxnResponse(**large().fields)
        self.patch(large_responses, "PIECE_BYTES", 30)
        pieces = await large_responses.encode_in_pieces(large(), None, as_json=False)
        self.assertGreater(len(pieces), 5)
        self.assertEqual(m.TxnResponse.FromString(b"".join(pieces)), whole)
        pieces = await large_responses.encode_in_pieces(large(), None, as_json=True)
        self.assertEqual(b"".join(pieces), encoding.to_json(whole))
