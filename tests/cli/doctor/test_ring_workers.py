"""The doctor reports the full disk of a ring's worker."""

import json
import os
from pathlib import Path

from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from tests.client.named_rings.empty_storage import EmptyStorage
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.cli.main import main
from uring.client.named_rings import storage_watch
from uring.client.sync import Client, FolderStorage
from uring.testing import fresh_node

FREE_BLOCKS = 4
FREE_INODES = 7
"""The positions of ``f_bavail`` and ``f_favail`` in the result of ``os.statvfs``."""
ROOMY_DISK = 4096, 4096, *[10**8] * 6, 0, 255


@slow
class FullDiskTests(SynchronousTestCase):
    def setUp(self):
        self.node = self.enterContext(fresh_node())
        self.client = self.enterContext(Client(self.node.endpoint))
        self.ring = self.client.ring("users")
        self.ring.create(2)
        self.base = Path(self.mktemp()).absolute()
        self.disks = {str(self.base / each): list(ROOMY_DISK) for each in ("vnodes", "ring")}
        statvfs = os.statvfs

        def measure(path):
            return os.statvfs_result(self.disks[path]) if path in self.disks else statvfs(path)

        self.patch(os, "statvfs", measure)
        self.patch(storage_watch, "CHECK_SECONDS", 0.01)

    def doctor(self):
        """Return the exit code, and the findings about the worker."""
        result = CliRunner().invoke(main, ["-e", self.node.endpoint, "--json", "doctor"])
        findings = json.loads(result.stdout)["findings"]
        return result.exit_code, [it for it in findings if "worker 'a'" in it["subject"]]

    def assert_reported_until_freed(self, storage, folder, resource, shortage):
        path = self.base / folder
        with self.ring.join(storage, worker="a", directory=self.base / "ring"):
            self.assertTrue(self.ring.wait(WAIT_SECONDS))
            self.disks[str(path)][resource] = 0
            wait_until(lambda: self.client.page("problems/").items, "the report")
            code, (finding,) = self.doctor()
            self.assertNotEqual(code, 0)
            self.assertEqual(finding["name"], "disk-nearly-full")
            self.assertRegex(finding["text"], f"{folder}'? has {shortage} free")
            self.disks[str(path)] = list(ROOMY_DISK)
            wait_until(lambda: not self.client.page("problems/").items, "the report's end")
            self.assertEqual(self.doctor()[1], [])

    def test_a_folder_storages_full_root_is_reported_until_it_has_space(self):
        storage = FolderStorage(self.base / "vnodes")
        self.assert_reported_until_freed(storage, "vnodes", FREE_BLOCKS, "less than .* MB")

    def test_with_another_storage_the_disk_of_the_workers_directory_is_reported(self):
        storage = EmptyStorage()
        self.assert_reported_until_freed(storage, "ring", FREE_INODES, "fewer than .* inodes")
