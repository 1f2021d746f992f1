"""Export and import while locks are held and workers run."""

import io
import json

from twisted.trial.unittest import TestCase

from tests.client.partitions.base import TTL, RegistrationTestCase
from tests.selection import slow
from uring.cli.commands.del_ import remove_all
from uring.cli.commands.export import Export
from uring.cli.exit_codes import Stop
from uring.cli.import_export.file_format import KeyRecord, read_records
from uring.cli.import_export.importer import Import
from uring.client import Client
from uring.core.recipes.jobs.divergence import ALARMS, Counter
from uring.errors import Forbidden, OutcomeUnknown
from uring.testing import start_node


class TransferTests(RegistrationTestCase):
    def export(self, includes_running=False):
        async def read():
            exporting = Export(self.client, includes_running)
            return [each.json() async for each in exporting.records("")], exporting.left_out

        return self.done(read())

    def export_of_earlier_release(self):
        records, _ = self.export(includes_running=True)
        return [{name: each[name] for name in each.keys() - {"running"}} for each in records]

    def import_(self, records, includes_running=False):
        importing = Import(self.client, includes_running)
        self.done(importing.run(read_records(io.BytesIO(json.dumps(records).encode()))))
        return importing.stored, importing.left_out

    def lease(self, ttl=60.0):
        return self.done(self.client.grant(ttl))

    def test_left_out(self):
        """Only keys of processes are left out, not data that resembles them."""
        self.begin("a", count=2)
        self.held("nightly")
        lease = self.lease()
        self.put(f"of-etcd/{lease:x}", "", lease)
        data = ["session/0123456789abcdef", "session/fe"]
        for key in data:
            self.put(key, "", lease)
        records, left_out = self.export()
        self.assertEqual([each["key"] for each in records], ["partitions/jobs/count", *data])
        self.assertEqual(left_out, 8)
        self.delete(data)
        self.assertEqual(self.import_(records), (3, 0))
        self.assertEqual(self.keys("session/"), data)

    def test_import_lowers_no_counter_and_brings_back_no_alarm(self):
        older, newer = (f"timers/{name}/counter/0a" for name in ("a", "b"))
        for key in older, newer:
            self.put(key, Counter(4, 0).encode())
        self.put(ALARMS + "a", "{}")
        records, _ = self.export()
        self.delete([ALARMS + "a"])
        self.put(older, Counter(2, 0).encode())
        self.put(newer, Counter(6, 0).encode())
        self.import_(records)
        counts = [
            Counter.of(self.done(self.client.get(key, detail=True))).count for key in (older, newer)
        ]
        self.assertEqual((counts, self.keys(ALARMS)), ([4, 6], []))

    @slow
    def test_same_cluster(self):
        """No partition starts or stops, and no lock is lost, whichever release has exported."""
        self.begin("a")
        lock, lease = self.held("nightly"), self.lease()
        self.put(f"election/{lease:x}", "me", lease)
        self.put("address", "here", lock.lease)
        files = [self.export()[0], self.export_of_earlier_release()]
        self.begin("b")
        self.done(self.running["a"][0].resize(16))
        self.pass_time(1.0)
        began, tokens = len(self.began), self.tokens()
        for records in files:
            self.import_(records)
        self.import_(files[1], includes_running=True)
        self.pass_time(3 * TTL)
        self.assertEqual((len(self.began), self.tokens(), lock.is_held), (began, tokens, True))
        self.assertEqual(self.done(self.client.get("address", detail=True)).lease, lock.lease)
        self.assertEqual(
            self.done(self.client.get(f"election/{lease:x}", detail=True)).lease, lease
        )

    def test_ended_owners(self):
        """Locks and workers that have ended do not return, unless that is asked for."""
        self.begin("a", count=2)
        lock, lease = self.held("nightly"), self.lease()
        self.put(f"of-etcd/{lease:x}", "", lease)
        records = self.export_of_earlier_release()
        self.stop("a")
        self.done(lock.release())
        self.delete(self.keys())
        self.assertEqual(self.import_(records), (1, 8))
        self.assertEqual(self.keys(), ["partitions/jobs/count"])
        self.keeper.stop()  # which would assign the partitions anew
        self.assertEqual(self.import_(records, includes_running=True), (9, 0))
        self.assertEqual(self.keys(), [each["key"] for each in records])

    def failed_import(self, data):
        async def run():
            try:
                await Import(self.client, name="f").run(read_records(io.BytesIO(data), "f"))
            except Stop as stop:
                return stop.exit_code, stop.message

        return self.done(run())

    def test_mistake_in_file(self):
        """The keys before a mistake are stored and counted, and those after it are not."""
        lines = [b'{"key": "k%d", "value": "", "ttl": %d}' % (n, 60 * (n != 2)) for n in range(4)]
        code, message = self.failed_import(b"\n".join(lines))
        self.assertRegex(message, r"\Af, line 3: the ttl .*; 2 keys were stored before\Z")
        self.assertEqual((code, self.keys()), (2, ["k0", "k1"]))

    def test_refused_key(self):
        """If the cluster refuses one key of a transaction, the error names its line."""
        txn = self.client.txn

        async def guarded(compare=(), then=(), **more):
            if any(each["Put"]["key"] == "k2" for each in then):
                raise Forbidden("no access")
            return await txn(compare, then, **more)

        self.patch(self.client, "txn", guarded)
        data = b"\n".join(b'{"key": "k%d", "value": ""}' % number for number in range(4))
        message = "f, line 3: no access; 2 keys were stored before"
        self.assertEqual((self.failed_import(data), self.keys()), ((6, message), ["k0", "k1"]))

    def test_unknown_outcome(self):
        """Keys whose request got no answer are counted separately."""

        async def lost(*arguments, **more):
            raise OutcomeUnknown("no answer")

        self.patch(self.client, "txn", lost)
        message = "f, line 1: no answer; 0 keys were stored before, and perhaps 1 more"
        self.assertEqual(self.failed_import(b'{"key": "a", "value": ""}'), (5, message))


@slow
class LeaseTests(TestCase):
    """With a real node, because only that serves lists of commands and large values."""

    async def setUp(self):
        node = await start_node()
        self.addCleanup(node.stop)
        self.client = Client(node.endpoint)
        self.addCleanup(self.client.close)

    async def exported(self):
        return [each async for each in Export(self.client).records("")]

    async def test_few_requests(self):
        """Keys with many different TTLs need few requests, also when they exist already."""
        records = [KeyRecord(f"k{n:03}", "", 600.0 + n if n % 3 else None) for n in range(256)]
        requests = []
        ask = self.client._context.transport.ask
        self.patch(self.client._context.transport, "ask", lambda *a: requests.append(a) or ask(*a))
        await Import(self.client).run(records)
        await Import(self.client).run(records)
        self.assertEqual(await self.exported(), records)
        self.assertLess(len(requests), 20)

    async def test_keys_that_are_not_utf8(self):
        """Clients of etcd can store such keys.  They stay the same, also with large values."""
        lines = [
            {"key": "a/\u00ff", "value": "a text"},
            {"key": {"base64": "YS/+"}, "value": "\1" * 2**20},
            {"key": {"base64": "YS//"}, "value": {"base64": "/w=="}, "ttl": 600.0},
        ]
        for _ in range(2):
            await Import(self.client).run(read_records(io.BytesIO(json.dumps(lines).encode())))
            self.assertTrue([each.json() for each in await self.exported()] == lines)
        keys = [each.key.encode(errors="surrogateescape") async for each in self.client.keys("")]
        self.assertEqual(keys, [b"a/\xc3\xbf", b"a/\xfe", b"a/\xff"])
        async with self.client.settings("a/") as settings:
            self.assertEqual(sorted(settings), ["\u00ff", "\udcfe", "\udcff"])
        self.assertEqual(await remove_all(self.client, "a/"), 3)

    async def test_other_ttl(self):
        """A key whose lease has another length gets a new one, and a large value keeps its TTL."""
        await self.client.put("a", "old", lease=await self.client.grant(300))
        records = [
            KeyRecord("a", "", 600.0),
            KeyRecord("b", "\1" * 900_000, 600.0),
            KeyRecord("c", "", 600.0),
        ]
        await Import(self.client).run(records)
        self.assertTrue(await self.exported() == records)
        self.assertEqual(len({each.lease async for each in self.client.keys("")}), 1)
