"""Export and import of schedules."""

import io
import json

from tests.client.test_schedules import SchedulesTestCase
from tests.support.nearby import Nearby
from uring.cli.import_export import Export
from uring.cli.importing import Import
from uring.cli.records import read_records


class ScheduleTransferTests(SchedulesTestCase):
    def export(self):
        async def read():
            return [each.json() async for each in Export(self.client).records("")]

        return json.dumps(self.done(read())).encode()

    def import_(self, exported):
        self.done(Import(self.client).run(read_records(io.BytesIO(exported))))

    def history(self):
        found = self.done(self.client.schedule("job", every=1).history())
        return [each.due.timestamp() for each in reversed(found)]

    def test_same_cluster(self):
        """An older state does not return, so that no run is repeated."""
        self.process("a", seconds=0.7, every=1, missed="all")
        self.pass_time(2)
        during_a_run = self.export()
        for _ in range(2):
            self.pass_time(0.4)
            self.import_(during_a_run)
        self.pass_time(1.6)
        self.assertEqual(self.dues(), [1, 2, 3, 4])
        self.assertEqual(self.history(), [1, 2, 3, 4])

    def test_other_cluster(self):
        """The latest export applies: the history is kept, and the missed times follow."""
        client = self.process("a", every=1, missed="all")
        self.pass_time(2)
        earlier = self.export()
        self.pass_time(1)
        self.done(client.close())
        latest = self.export()
        self.pass_time(2)
        self.cluster = Nearby(self.clock)
        self.client = self.cluster.client()
        for exported in (earlier, latest, earlier):
            self.import_(exported)
        self.process("b", every=1, missed="all")
        self.pass_time(1)
        self.assertEqual(self.dues(), [1, 2, 3, 4, 5, 6])
        self.assertEqual(self.history(), self.dues())
