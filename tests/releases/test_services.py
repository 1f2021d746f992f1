"""A service of each release continues with its node, partitions, roots and ring's backup."""

import json
import shutil
import sys
from contextlib import chdir
from pathlib import Path
from tempfile import TemporaryDirectory

from twisted.trial.unittest import SynchronousTestCase

from tests.releases import samples, service_program
from tests.releases.catalog import BY_NAME, RELEASES
from tests.releases.fixture import extract, recorded
from tests.releases.service_program import PAGES, PARTITIONS, PAUSED, RING, VNODES
from tests.selection import slow
from uring.client.ring_files.backups.shared.restoring import Reader, activity_of

PYTHON = Path(sys.executable)
ACTIVITIES = {
    "0.15.1": "94ff1fc2b7dd7f5b794905bd15aae5b97415b49b617da8fe698dd34f4869ffb6",
    "0.19.1": "5a6382e7598acfe506557f15d8ead2d80c6849a61ad5fa404dbc16da7af2373d",
}
"""The hashes that these releases compute of their samples' backups, and store with a restore."""


class ServiceChecks:
    def setUp(self):
        self.folder = Path(self.enterContext(TemporaryDirectory()))
        self.left = self.unpack()
        databases = [name for name in self.left["files"] if name.endswith(".sqlite3")]
        self.assertEqual(len(databases), VNODES)

    def unpack(self):
        """Fill the folder, and return the report of the program that has written it."""
        extract(self.release.service_sample.read_bytes(), self.folder)
        return recorded(self.release.service_sample, "service")

    def run_service(self, action):
        return samples.run_service(PYTHON, self.folder, action)

    def test_the_node_the_partitions_the_roots_and_the_backup_continue(self):
        report = self.run_service("resume")
        self.assertEqual(report["files"], self.left["files"])
        unpaused = {str(number) for number in range(PARTITIONS) if number != PAUSED}
        self.assertEqual(report["partitions"].keys(), unpaused)
        for number, found in report["partitions"].items():
            self.assertGreater(found.pop("token"), self.left["tokens"][number])
            self.assertEqual(found, {"count": PARTITIONS, "checkpoint": f"position {number}"})


class BackupChecks:
    def test_the_newest_and_an_earlier_state_are_restored_whole(self):
        earlier = self.left["earlier"]
        with chdir(self.folder):
            checked = service_program.uring("ring", "restore", "backup", "--ring", RING, "--check")
            self.assertEqual(json.loads(checked)["vnodes"], list(range(VNODES)))
            self.assertEqual(service_program.restore(), self.left["files"])
            restored = service_program.restore("--before", earlier["before"])
        self.assertEqual(restored, earlier["files"])
        self.assertNotEqual(restored, self.left["files"])

    def test_a_worker_loads_the_vnodes_of_a_lost_one_from_the_backup(self):
        shutil.rmtree(self.folder / "b")
        self.assertEqual(self.run_service("recover")["files"], self.left["files"])


class PatchChecks:
    def test_a_database_with_patches_is_restored_with_its_changed_rows(self):
        (name,) = (name for name, found in self.left["files"].items() if "marked" in found)
        vnode, file = name.split("/")
        manifest = Reader(str(self.folder / "backup"), RING, None).choose(int(vnode))[0]
        self.assertTrue(manifest.entries[file].patches)
        with chdir(self.folder):
            restored = service_program.restore("--vnode", vnode)[name]
        self.assertEqual(restored["marked"], list(range(100, PAGES, 100)))


def class_for(release):
    """Return the tests of one release, in a class such as ``Release_0_13_0_Tests``."""
    name = f"Release_{release.name.replace('.', '_')}_Tests"
    patch_checks = [PatchChecks] if release.is_at_least("0.20.0") else []
    bases = (ServiceChecks, BackupChecks, *patch_checks, SynchronousTestCase)
    return slow(type(name, bases, {"release": release}))


SAMPLED = [release for release in RELEASES if release.has_service_sample]
globals().update({each.__name__: each for each in map(class_for, SAMPLED)})


class ActivityTests(SynchronousTestCase):
    def test_an_unchanged_backup_has_the_activity_that_its_release_has_stored(self):
        for name, activity in ACTIVITIES.items():
            folder = Path(self.enterContext(TemporaryDirectory()))
            extract(BY_NAME[name].service_sample.read_bytes(), folder)
            backup = Reader(str(folder / "backup"), RING, None).backup
            self.assertEqual(activity_of(backup, backup.read_progress()[0]), activity, name)


@slow
class NextReleaseTests(ServiceChecks, PatchChecks, SynchronousTestCase):
    """The sample that ``bin/release`` would record for this checkout."""

    def unpack(self):
        return self.run_service("write")
