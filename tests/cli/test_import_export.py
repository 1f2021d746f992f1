"""Export and import while locks are held and workers run."""

from __future__ import annotations

import io
import json

from tests.client.test_partition_registration import RegistrationTestCase
from tests.client.test_partitions import TTL
from uring.cli.import_export import Export
from uring.cli.importing import Import
from uring.cli.records import read_records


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
        self.assertEqual(self.done(self.client.look("address")).lease, lock.lease)
        self.assertEqual(self.done(self.client.look(f"election/{lease:x}")).lease, lease)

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
