"""A named ring of each release opens with its workers' directories, and can be upgraded."""

import json
import sys
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from twisted.trial.unittest import SynchronousTestCase

from tests.releases import samples
from tests.releases.catalog import RELEASES
from tests.releases.contents import call
from tests.releases.fixture import extract
from tests.selection import slow
from tests.support.waiting import wait_until
from uring.core.recipes.rings import FORMAT
from uring.raft_node.members.cluster_version import VERSION

PYTHON = Path(sys.executable)
NEWEST = RELEASES[-1]
DATA = [f"data of {vnode}" for vnode in range(8)]


@cache
def sample_of_checkout():
    """Return the sample that ``bin/release`` would record for this checkout."""
    return samples.archive(samples.write_ring_sample, NEWEST, PYTHON)


def samples_of_releases():
    return {it.version: it.ring_sample.read_bytes() for it in RELEASES if it.has_named_rings}


def directory_format(folder, worker):
    return json.loads((folder / worker / "ring" / "ring.json").read_text())["format"]


def wait_for_cluster_version(address):
    wait_until(lambda: call(address, None, "GET", "/status")["feature_level"] == VERSION)


@slow
class NamedRingTests(SynchronousTestCase):
    def unpack(self, sample):
        folder = Path(self.enterContext(TemporaryDirectory()))
        extract(sample, folder)
        return samples.Installation(NEWEST, PYTHON, folder)

    def test_the_workers_of_each_release_and_of_this_checkout_keep_all_data(self):
        for version, sample in (samples_of_releases() | {"this": sample_of_checkout()}).items():
            checkout = self.unpack(sample)
            with checkout.node("node", 1) as address:
                found = samples.run_ring_program(checkout, "read", address)
            self.assertEqual(found, DATA, version)

    def test_the_ring_of_each_release_keeps_all_data_when_it_is_upgraded(self):
        for version, sample in samples_of_releases().items():
            checkout = self.unpack(sample)
            with checkout.node("node", 1) as address:
                wait_for_cluster_version(address)
                samples.run_ring_program(checkout, "upgrade", address)
                found = samples.run_ring_program(checkout, "read", address)
            self.assertEqual(found, DATA, version)
            self.assertEqual(directory_format(checkout.folder, "a"), FORMAT, version)

    def test_the_next_release_records_a_ring_of_the_current_format(self):
        folder = self.unpack(sample_of_checkout()).folder
        self.assertEqual([directory_format(folder, name) for name in "ab"], [FORMAT, FORMAT])
