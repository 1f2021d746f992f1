"""Partitions as operators see them: GET /partitions, the metrics, and the doctor's findings."""

from typing import Any

from twisted.internet.defer import Deferred, succeed

from tests.client.partitions.base import TTL, PartitionsTestCase
from uring.client import Partition
from uring.core.diagnosis.cluster_view import ProbeResult
from uring.core.diagnosis.job_findings import check_work
from uring.core.engine.requests import read
from uring.core.keyspace.commands import Range
from uring.core.keyspace.keys import after
from uring.core.partitions.model import PREFIX
from uring.core.partitions.views import ranges, view_all
from uring.server.api.rest.metrics import JobCollector


class ViewTests(PartitionsTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.keeper._wall_time = self.clock.seconds

    def look(self) -> dict[str, Any]:
        """Return the view of the only partitions, and check that the metrics agree."""
        (keys,) = self.successResultOf(
            Deferred.fromCoroutine(read(self.cluster.engine, Range(PREFIX, after(PREFIX))))
        )
        (found,) = view_all(keys.items, self.clock.seconds())
        self.pass_time(1.2)
        unserved = sum(last - first + 1 for first, last in found["unserved"])
        families = JobCollector([], [], partitions=[found]).collect()
        metrics = {sample.name: sample.value for each in families for sample in each.samples}
        self.assertEqual(metrics["uring_partitions"], found["count"])
        self.assertEqual(metrics["uring_partition_workers"], len(found["workers"]))
        self.assertEqual(metrics["uring_partitions_unserved"], unserved)
        return found

    def findings(self, found: dict[str, Any]) -> list[str]:
        """Return the texts of the doctor's findings."""
        result = ProbeResult("n1:8080", True, partitions=(found,))
        return [f"{each.subject}: {each.text}" for each in check_work([result])]

    def test_workers(self) -> None:
        """Workers are listed with their partitions; all is well."""
        self.begin("a", worker="one", value="host-a", zone="z")
        self.begin("b", weight=3)
        found = self.look()
        one, two = found["workers"]
        self.assertEqual((one["name"], one["value"], one["zone"]), ("one", "host-a", "z"))
        self.assertEqual((one["load"], two["load"], found["unserved"]), (2, 6, []))
        self.assertEqual(one["ranges"], ranges(self.owners()["a"]))
        self.assertEqual(self.findings(found), [])

    def test_no_worker(self) -> None:
        """Without workers, the doctor says which program to start."""
        self.begin("a")
        self.kill("a")
        self.pass_time(TTL + 0.3)
        found = self.look()
        self.assertEqual((found["workers"], found["unserved"]), ([], [[0, 7]]))
        expected = "partitions 'jobs': 8 of 8 are not served: no worker is running"
        self.assertEqual(self.findings(found), [expected])

    def test_waiting(self) -> None:
        """Partitions that wait for a worker are reported with its name."""
        self.begin("a", worker="one")
        self.begin("b")
        self.stop("a")
        found = self.look()
        self.assertEqual(found["waits_for"], ["one"])
        expected = "partitions 'jobs': 4 of 8 are not served: they wait for one to start again"
        self.assertEqual(self.findings(found), [expected])

    def test_not_stopping(self) -> None:
        """Work that does not end is reported with its worker."""
        ending: Deferred[None] = Deferred()

        async def clean_up(part: Partition) -> None:
            await ending

        self.begin("a", worker="one", count=2)
        self.patch(self, "clean_up", clean_up)
        self.begin("b", worker="two", count=2)
        found = self.look()
        ((late,), unserved) = found["stopping"], found["unserved"]
        self.assertEqual((late["worker"], late["next"], unserved), ("one", "two", []))
        self.assertEqual(self.findings(found), [])
        self.pass_time(12.0)
        expected = (
            "partitions 'jobs': 1 should move to another worker, but their work has not stopped"
        )
        self.assertEqual(self.findings(self.look()), [expected])
        ending.callback(None)
        self.patch(self, "clean_up", lambda part: succeed(None))
        self.pass_time(0.3)
        self.assertEqual(self.look()["stopping"], [])
