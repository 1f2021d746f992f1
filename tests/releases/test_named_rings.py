"""A named ring of each release opens, with its workers' directories."""

import io
import sys
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

from twisted.trial.unittest import SynchronousTestCase

from tests.releases import samples
from tests.releases.catalog import RELEASES
from tests.selection import slow

PYTHON = Path(sys.executable)


@slow
class NamedRingTests(SynchronousTestCase):
    def test_the_workers_of_each_release_and_of_this_checkout_keep_all_data(self):
        newest = RELEASES[-1]
        archives = {
            it.version: it.ring_sample.read_bytes() for it in RELEASES if it.has_named_rings
        }
        archives["checkout"] = samples.archive(samples.write_ring_sample, newest, PYTHON)
        for version, content in archives.items():
            folder = Path(self.enterContext(TemporaryDirectory()))
            with tarfile.open(fileobj=io.BytesIO(content)) as archive:
                archive.extractall(folder, filter="data")
            checkout = samples.Installation(newest, PYTHON, folder)
            with checkout.node("node", 1) as address:
                found = samples.run_ring_program(checkout, "read", address)
            self.assertEqual(found, [f"data of {vnode}" for vnode in range(8)], version)
