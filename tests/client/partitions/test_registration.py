"""Workers whose keys are changed by others, and what workers report about their work."""

import json

from twisted.internet.defer import Deferred

from tests.client.partitions.base import TTL, RegistrationTestCase
from uring.client import Partition
from uring.client.workers.restarts import PAUSE_SECONDS_MAX


class RegistrationTests(RegistrationTestCase):
    def test_key_deleted(self):
        """A worker whose key is gone registers again, and gets greater tokens."""
        self.begin("a")
        before = self.tokens()
        self.delete(self.stored("workers/"))
        self.pass_time(1.0)
        self.assertEqual(self.loads(), {"a": 8})
        self.assertGreater(min(self.tokens().values()), max(before.values()))
        self.assertEqual(len(self.stored("workers/")), 1)

    def test_without_partitions(self):
        """A worker that owns nothing notices it, too."""
        self.begin("a", count=1)
        self.begin("b", count=1, keep_on=True)
        self.delete(list(self.stored("workers/"))[1:])
        self.pass_time(1.0)
        self.assertEqual(len(self.stored("workers/")), 2)
        self.stop("a")
        self.assertEqual(self.loads(), {"b": 1})

    def test_everything_deleted(self):
        """The workers store the number of partitions again, as it was last."""
        self.begin("a")
        self.done(self.running["a"][0].resize(16))
        self.pass_time(0.5)
        self.delete(self.stored())
        self.pass_time(1.0)
        self.assertEqual(self.loads(), {"a": 16})

    def test_metrics_of_deleted_partitions(self):
        """Programs that use ever new names would otherwise fill the leader's metrics."""
        measures = self.cluster.engine.measures
        self.begin("a")
        self.assertTrue(measures.partition_moves and measures.partition_crashes)
        self.stop("a")
        self.delete(self.stored())
        self.pass_time(1.0)
        self.assertEqual([*measures.partition_moves, *measures.partition_crashes], [])

    def test_key_with_another_lease(self):
        """An import of an earlier release attached the key to a lease that nobody renews."""
        self.begin("a")
        client, ((key, item),) = self.cluster.client(), self.stored("workers/").items()
        self.put(key, item.value, self.done(client.grant(TTL)))
        self.pass_time(TTL + 1.5)
        self.assertEqual((len(self.stored("workers/")), self.loads()), (1, {"a": 8}))

    def test_other_workers(self):
        """The key of worker 1 is a prefix of that of worker 10, whose end does not concern it."""
        self.begin("a")
        (key,) = self.stored("workers/")
        self.put(f"{key}0", '{"weight": 0}')
        self.delete([f"{key}0"])
        self.pass_time(1.0)
        self.assertEqual(len(self.began), 8)


class ReportTests(RegistrationTestCase):
    def report(self):
        (item,) = self.stored("reports/").values()
        return json.loads(item.value)

    def test_seen(self):
        """A worker reports the newest token that it has received, until it leaves."""
        self.begin("a", settle=2.0)
        self.assertEqual(self.report(), {"seen": max(self.tokens().values()), "failing": []})
        self.stop("a")
        self.assertEqual(self.stored("reports/"), {})

    def test_failing(self):
        """Work that fails repeatedly is reported until it has run for some time."""
        failures = [OSError("no database")] * 3

        async def work(part: Partition) -> None:
            if part.number == 1 and failures:
                raise failures.pop()
            await Deferred()

        jobs = self.jobs(count=2)
        self.running["a"] = jobs, self.start(jobs.run(work))
        self.pass_time(9.0)
        self.assertEqual(self.report()["failing"], [1])
        self.pass_time(PAUSE_SECONDS_MAX + 8.0)
        self.assertEqual(self.report()["failing"], [])
        self.assertEqual(len(self.flushLoggedErrors(OSError)), 3)
