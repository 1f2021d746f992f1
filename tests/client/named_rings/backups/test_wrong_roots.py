"""A worker does not serve a root that is not its own, and the printed ways out work."""

import json
import shutil

from tests.client.named_rings.backups.support import RING, SIZE, notes
from tests.client.named_rings.backups.worker_support import WorkerTestCase
from tests.client.named_rings.folders.support import content
from tests.support.waiting import WAIT_SECONDS
from uring.client.sync import Client
from uring.errors import Conflict
from uring.testing import fresh_node


class RootTestCase(WorkerTestCase):
    def setUp(self):
        super().setUp()
        self.root = self.base / "a/vnodes"
        self.directory = self.base / "a/ring"

    def refusal(self, kind=Conflict):
        before = content(self.root)
        with self.assertRaises(kind) as caught, self.join("a"):
            pass
        self.assertEqual(content(self.root), before)
        return str(caught.exception)

    def check_serves(self, *texts, **options):
        with self.join("a", **options) as a, a.serving(vnode=1):
            self.assertEqual(notes(self.root / "1/db"), list(texts))


class PairTests(RootTestCase):
    def setUp(self):
        super().setUp()
        with fresh_node() as node, Client(node.endpoint, timeout=WAIT_SECONDS) as client:
            client.ring(RING).create(SIZE)
            with self.join("a", ring=client.ring(RING), backup=None) as a:
                self.write(a, 1, "staging")
        (self.base / "a").rename(self.base / "staging")
        with self.join("a", backup=None) as a:
            self.write(a, 1, "production")

    def attach(self, path):
        path.rename(self.base / "original")
        (self.base / "staging" / path.name).rename(path)

    def test_another_clusters_root_is_refused_until_the_pair_is_kept(self):
        self.attach(self.root)
        self.run_printed(self.refusal().partition("keep this pair, run: ")[2])
        self.check_serves("staging", backup=None)

    def test_another_clusters_directory_is_refused_before_it_suspends_the_ring(self):
        self.attach(self.directory)
        self.assertIn("put it back", self.refusal())
        shutil.rmtree(self.directory)
        (self.base / "original").rename(self.directory)
        self.check_serves("production", backup=None)

    def test_a_new_ring_adopts_the_root_with_a_new_directory(self):
        self.ring.delete()
        self.ring.create(SIZE)
        shutil.rmtree(self.directory)
        for _ in range(2):
            self.check_serves("production", backup=None)

    def test_a_pair_that_an_earlier_release_has_used_since_is_accepted(self):
        self.attach(self.root)
        state = json.loads((self.directory / "ring.json").read_bytes())
        del state["is_paired"]
        (self.directory / "ring.json").write_text(json.dumps(state))
        self.check_serves("staging", backup=None)
