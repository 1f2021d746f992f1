"""The stored state of a rate limit after refunds, and in another cluster."""

import io
import json
from random import Random

from twisted.internet.task import deferLater

from tests.client.base import MemoryClusterTestCase
from tests.client.rate_limits.base import RateLimitTestCase, abandon
from tests.selection import slow
from uring.cli.commands.export import Export
from uring.cli.import_export.file_format import read_records
from uring.cli.import_export.importer import Import
from uring.client import RateLimited, delete_op
from uring.core.recipes.rate_limits import PREFIX


class RefundTests(RateLimitTestCase):
    @slow
    def test_several_processes_keep_the_limit_although_callers_leave(self):
        random = Random(1)
        patient = self.limit(10, 3)
        impatient = [self.limit(10, 3) for _ in range(2)]
        for number in range(200):
            if number % 5 == 0:
                self.ask(patient)
            self.clock.callLater(
                random.uniform(0, 0.6), abandon, self.ask(random.choice(impatient))
            )
            self.clock.run_for(0.05)
        self.clock.run_for(2)
        self.assertLessEqual(self.most_within(0.99), 13)
        self.assertLessEqual(self.most_within(4.99), 53)
        self.assertGreater(len(self.grants), 80)


class ExportTests(RateLimitTestCase):
    def test_import_keeps_what_the_limit_has_granted(self):
        async def export():
            return [each.json() async for each in Export(self.admin.client).records(PREFIX)]

        for _ in range(7):
            self.done(self.limit(1 / 3600, 10).acquire())
        exported = json.dumps(self.done(export())).encode()
        for replaces_key in (True, False):
            if not replaces_key:
                self.done(self.admin.client.txn(then=[delete_op(PREFIX + "api")]))
            self.done(Import(self.admin.client).run(read_records(io.BytesIO(exported))))
            limit = self.limit(1 / 3600, 10)
            self.done(limit.acquire(3, wait=0))
            self.assertRaises(RateLimited, self.done, limit.acquire(wait=0))


class ManyLimitsTests(MemoryClusterTestCase):
    def test_limits_that_start_together_share_a_lease_and_a_reading_of_the_clock(self):
        paths, request = [], self.cluster.request

        def delayed(method, url, **options):
            paths.append((method, url.rpartition(b"/")[2]))
            return deferLater(self.clock, 0.01, request, method, url, **options)

        self.patch(self.cluster, "request", delayed)
        calls = [self.start(self.client.rate_limit(name, 1).acquire()) for name in "abcde"]
        self.pass_time(0.5)
        for call in calls:
            self.successResultOf(call)
        self.assertEqual(self.cluster.asked.count("Grant"), 1)
        self.assertEqual(paths.count(("GET", b"cluster")), 1)
