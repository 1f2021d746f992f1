"""The keeper and the doctor, when others have changed the keys of partitions."""

import json
from unittest.mock import Mock, patch

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from tests.client.partitions.base import TTL, RegistrationTestCase
from uring.client.partitions.worker import Membership
from uring.core.diagnosis.cluster_view import ProbeResult
from uring.core.diagnosis.findings import Kind
from uring.core.diagnosis.job_findings import check_work
from uring.core.keyspace import keys
from uring.core.keyspace.records import KeyValue
from uring.core.partitions.model import PREFIX, partitions_range
from uring.core.partitions.views import BEGIN_SECONDS, view_all
from uring.errors import DiskFull


class RepairTests(RegistrationTestCase):
    def test_owners_of_another_cluster(self):
        """Owner keys that are older than the worker with their ID are assigned anew."""
        for number in range(8):
            self.put(f"partitions/jobs/owners/1/{number}", '{"count": 8}')
        copied = max(item.created for item in self.stored().values())
        self.begin("a")
        self.assertEqual(self.loads(), {"a": 8})
        self.assertGreater(min(self.tokens().values()), copied)

    def test_revived_owner(self):
        """If a former owner's key is stored again, the final owner gets a still greater token."""
        self.begin("a", count=2)
        before = self.stored("owners/")
        self.begin("b", count=2)
        (moved,) = before.keys() - self.stored("owners/").keys()
        self.patch(self, "assertNotIn", lambda *_: None)  # the revived owner begins at once
        self.keeper.stop()  # this cluster would publish its answer before the change itself
        self.put(moved, before[moved].value)
        revived = self.stored("owners/")[moved].created
        self.keeper.start()
        self.pass_time(1.0)
        self.assertEqual(self.loads(), {"a": 1, "b": 1})
        self.assertGreater(self.tokens()[int(moved[-1])], revived)
        self.assertEqual(len(self.stored("owners/")), 2)

    def test_other_count(self):
        """A number of partitions that is no multiple of the former one restarts all work."""
        self.begin("a")
        self.begin("b")
        for count in (4, 6):
            before = self.tokens()
            self.put("partitions/jobs/count", str(count))
            self.pass_time(1.0)
            self.assertEqual(self.loads(), dict.fromkeys("ab", count // 2))
            self.assertGreater(min(self.tokens().values()), max(before.values()))

    def test_misspelled_owner(self):
        """A key that the keeper could never delete does not keep it busy."""
        self.put("partitions/jobs/owners/007/1", '{"count": 8}')
        self.begin("a", settle=3.0)
        before = self.stored()
        self.pass_time(3.0)
        self.assertEqual((self.stored(), self.loads()), (before, {"a": 8}))

    def test_too_large(self):
        """If not all keys can be read, no worker is taken for dead."""
        self.begin("a")
        self.begin("b")
        before = self.stored("owners/")
        with patch("uring.core.partitions.keeper.partitions_range") as limited:
            limited.return_value = replace(partitions_range("jobs"), limit=len(self.stored()) - 1)
            self.put("partitions/jobs/count", "8")
            self.pass_time(1.0)
        self.assertEqual(self.stored("owners/"), before)

    def test_deleted_names_are_forgotten(self):
        self.begin("a")
        self.stop("a")
        self.delete(self.stored())
        self.put("partitions/never/workers/7", "{}")
        self.pass_time(0.2)
        keeper = self.keeper
        self.assertEqual([keeper._settled, keeper._joining, keeper._later], [{}] * 3)

    def test_full_store_is_logged_once_and_retried_slowly_until_it_has_space(self):
        """Newer releases of etcd refuse assignments while they are full."""
        self.patch(self.keeper, "_log", log := Mock())
        with patch("uring.core.partitions.keeper.write", side_effect=DiskFull("full")) as write:
            self.begin("a", settle=5.0)
        self.assertLessEqual(write.call_count, 6)
        self.assertEqual(log.warn.call_count, 1)
        self.pass_time(2.0)
        self.assertEqual(self.loads(), {"a": 8})


class DoctorTests(RegistrationTestCase):
    def setUp(self):
        super().setUp()
        self.pass_time(1.0)  # the time 0 stands for an unknown one

    def findings(self):
        stored = keys.iterate(self.cluster.engine.state, PREFIX, keys.after(PREFIX))
        views = view_all((KeyValue(*each) for each in stored), self.clock.seconds())
        return list(check_work([ProbeResult("n1:8080", True, partitions=views)]))

    def assertIdle(self, reason):
        (finding,) = self.findings()
        self.assertEqual(finding.kind, Kind.IDLE)
        self.assertIn(reason, finding.evidence[0])

    def test_a_healthy_worker_has_no_findings(self):
        self.begin("a", settle=2 * BEGIN_SECONDS)
        self.assertEqual(self.findings(), [])

    def test_not_begun(self):
        """A worker whose lease is renewed, but that does not get to its partitions, is reported."""
        self.patch(Membership, "_update", lambda *_: None)
        self.begin("a")
        self.assertEqual(self.findings(), [])
        self.pass_time(BEGIN_SECONDS + 1)
        self.assertIdle("owns 8, and has not begun them")

    def test_older_release(self):
        """Workers that make no reports are trusted."""
        self.begin("a", settle=2.0)
        self.delete(self.stored("reports/"))
        self.pass_time(2 * BEGIN_SECONDS)
        self.assertEqual(self.findings(), [])

    def test_a_worker_whose_work_fails_is_reported(self):
        async def work(part):
            if part.number:
                raise OSError("no database")
            await Deferred()

        jobs = self.jobs(count=2)
        self.running["a"] = jobs, self.start(jobs.run(work))
        self.pass_time(9.0)
        self.assertIdle("owns 1, and fails on them")
        self.flushLoggedErrors(OSError)

    def test_an_imported_worker_key_is_reported(self):
        self.put("partitions/jobs/count", "4")
        self.put("partitions/jobs/workers/9", "{}", self.done(self.client.grant(TTL)))
        self.pass_time(1.0)
        self.assertIdle("owns 4, and has a key that it did not store itself")

    def test_a_partition_with_two_owners_is_reported(self):
        self.begin("a", count=1)
        self.keeper.stop()
        self.put("partitions/jobs/owners/9/0", json.dumps({"count": 1}))
        self.assertEqual([each.kind for each in self.findings()], [Kind.SEVERAL_OWNERS])
