"""``uring up -- COMMAND`` names the places where its node's data would not last."""

import os
from pathlib import Path
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from uring.cli.one_machine import placement

VOLUMES = r"""
2 1 8:1 /volumes/app /data rw shared:1 - ext4 /dev/sda1 rw
3 2 0:3 / /data/my\040cache rw - tmpfs  rw
4 1 8:1 /pods/1/volumes/kubernetes.io~empty-dir/a /scratch rw - ext4 /dev/sda1 rw
"""
OVERLAY = "1 0 0:1 / / rw - overlay overlay rw"


class PlacementTests(SynchronousTestCase):
    def setUp(self):
        self.enterContext(patch.dict(os.environ))
        os.environ.pop("KUBERNETES_SERVICE_HOST", None)
        self.patch(placement, "MOUNTS", Path(self.mktemp()))
        self.patch(placement, "CONTAINER_MARKERS", ())

    def warnings(self, folder, root=OVERLAY):
        placement.MOUNTS.write_text(root + VOLUMES)
        return "\n".join(placement.placement_warnings(Path(folder)))

    def test_only_a_persistent_volume_gets_no_warning(self):
        self.assertEqual(self.warnings("/data/node"), "")
        self.assertIn("container's own file system", self.warnings("/database"))
        self.assertIn("in memory", self.warnings("/data/my cache/node"))
        self.assertIn("emptyDir", self.warnings("/scratch"))

    def test_a_subvolume_counts_only_in_a_container_and_a_whole_disk_never(self):
        subvolume = "1 0 0:1 /subvolumes/1 / rw - btrfs /dev/sda1 rw"
        self.assertEqual(self.warnings("/app", subvolume), "")
        self.patch(placement, "CONTAINER_MARKERS", ["/"])
        self.assertIn("container's own", self.warnings("/app", subvolume))
        self.assertEqual(self.warnings("/app", "1 0 8:1 / / rw - ext4 /dev/sda1 rw"), "")

    def test_a_pod_is_told_to_have_one_replica_even_without_a_list_of_mounts(self):
        os.environ["KUBERNETES_SERVICE_HOST"] = "127.0.0.1"
        (warning,) = placement.placement_warnings(Path("/data"))
        self.assertIn("only one replica", warning)
