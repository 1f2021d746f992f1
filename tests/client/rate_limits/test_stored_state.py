"""The stored state of a rate limit in another cluster, and in the hands of an older release."""

import io
import json
import re
import subprocess
import sys
from collections import Counter
from random import Random
from types import ModuleType
from unittest import SkipTest, mock

from contrib import ROOT
from tests.client.rate_limits.base import RateLimitTestCase, abandon
from tests.releases.catalog import BY_NAME
from tests.selection import slow
from uring.cli.commands.export import Export
from uring.cli.import_export.file_format import read_records
from uring.cli.import_export.importer import Import
from uring.client import RateLimited, delete_op
from uring.core.recipes.rate_limits import PREFIX

MODULES = ("recipes.rate_limits", "client.rate_limits.storage", "client.rate_limits.rate_limit")
MOVED = {
    rb"uring\.(runtime|inputs|batching)": rb"uring.utils.\1",
    rb"uring\.recipes(?!\.rate_limits)": rb"uring.core.recipes",
    rb"uring\.client\.(cluster_time|values)": rb"uring.client.calls.\1",
    rb"uring\.client\.key_calls": rb"uring.client.calls.keys",
}
"""The release's imports of modules that are now in another package."""


def rate_limit_of_release(commit):
    """Return the class RateLimit of a release, with that release's rules and storage."""
    with mock.patch.dict(sys.modules):
        for name in MODULES:
            path = f"src/uring/{name.replace('.', '/')}.py"
            try:
                command = ["git", "-C", ROOT, "show", f"{commit}:{path}"]
                source = subprocess.run(command, capture_output=True, check=True).stdout
            except OSError, subprocess.CalledProcessError:
                raise SkipTest("needs the history of the repository") from None
            module = sys.modules[f"uring.{name}"] = ModuleType(f"uring.{name}")
            for old, new in MOVED.items():
                source = re.sub(b"from " + old, b"from " + new, source)
            exec(compile(source, f"{commit}:{path}", "exec"), vars(module))
    return module.RateLimit


class OlderReleaseTests(RateLimitTestCase):
    def old_limit(self, rate, burst):
        return rate_limit_of_release(BY_NAME["0.5.1"].commit)(
            self.process().client._context, "api", rate, 1, burst
        )

    def test_each_release_counts_the_calls_of_the_other(self):
        old = self.old_limit(0.1, 4)
        for limit in (old, old, self.limit(0.1, 4), old):
            self.done(limit.acquire(wait=0))
        self.ask(self.limit(0.1, 4))
        self.clock.run_for(11)
        self.ask(old)
        self.clock.run_for(11)
        self.assertEqual([round(each) for each in self.grants], [10, 20])

    @slow
    def test_callers_that_reserve_far_ahead_do_not_starve_new_ones(self):
        for rate in (5, 0.1):
            counts = Counter()
            for _ in range(4):
                self.keep_calling(self.old_limit(rate, 1), counts, "old")
                self.keep_calling(self.limit(rate), counts, "new")
            self.clock.run_for(40 / rate)
            self.assertLessEqual(counts.total(), 41)
            self.assertGreater(min(counts["old"], counts["new"]), 8, counts)
            for process in self.processes:
                process.kill()
            self.clock.run_for(10 / rate)

    @slow
    def test_both_releases_together_keep_the_limit_although_callers_leave(self):
        random = Random(1)
        old = self.old_limit(10, 3)
        new = [self.limit(10, 3) for _ in range(2)]
        for number in range(200):
            if number % 5 == 0:
                self.ask(old)
            self.clock.callLater(random.uniform(0, 0.6), abandon, self.ask(random.choice(new)))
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
