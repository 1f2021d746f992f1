"""Programs and commands stay with their own service while others run on the same machine."""

import io
from contextlib import chdir, redirect_stderr
from itertools import count
from unittest.mock import Mock, patch

from tests.client.local_services import ServiceTestCase
from uring.cli.exit_codes import Stop
from uring.cli.one_machine import node
from uring.cli.settings import Settings
from uring.client.local_cluster import LocalSearch, announced, choose
from uring.client.transport.node_transport import NodeTransport
from uring.errors import OtherCluster, Unavailable


class NeighborTests(ServiceTestCase):
    def notice(self, directory):
        with chdir(directory), redirect_stderr(io.StringIO()) as output:
            self.assertTrue(Settings().nodes)
        return output.getvalue()

    def test_a_default_folder_with_data_needs_no_record(self):
        self.start(self.blog, "blog:1")
        (self.shop / "uring-node").mkdir()
        (self.shop / "uring-node/token").touch()
        self.assertNotIn("is not running", choose(self.shop).obstacle)
        (self.shop / "uring-node/node").mkdir()
        self.assertIn("is not running", choose(self.shop / "jobs").obstacle)
        with announced(["shop:1"], self.blog / "../shop/uring-node", directory=self.blog):
            self.assertEqual(choose(self.shop).cluster.endpoints, ("shop:1",))

    def test_the_earlier_service_keeps_its_directory(self):
        self.start(self.shop, "shop:1")
        self.start(self.shop, "trial:1", "trial")
        with announced(["a:1", "b:1"], self.shop / "uring-data", directory=self.shop):
            self.assertEqual(choose(self.shop).cluster.endpoints, ("shop:1",))
            self.assertIn("use the one at shop:1", self.notice(self.shop))

    def test_a_command_refuses_the_node_of_another_service(self):
        self.start(self.blog, "blog:1")
        error = self.assertRaises(Stop, self.notice, self.root)
        self.assertIn(f"URING_NODE_DIR={self.root}/state/blog", error.message)
        with announced(["a:1", "b:1"], self.root / "trial/uring-data"):
            self.assertEqual(self.notice(self.root), "")
        self.start(self.shop, "shop:1")
        self.assertEqual(self.notice(self.shop), "")

    def test_only_a_cluster_in_the_same_folder_counts_as_a_replacement(self):
        stop = self.start(self.shop, "host:1")
        with chdir(self.shop):
            locator = LocalSearch(None, None)
        locator.settle(locator.destination)
        runtime = Mock(seconds=count().__next__)
        limits = Mock(timeout=1.0, attempt_timeout=1.0)
        transport = NodeTransport(runtime, Mock(), ["host:1"], limits, locator=locator)

        def replacements_after_refusals():
            for _ in range(10):
                transport.note_failure("host:1", OtherCluster("another ID"), 0)
            return transport.cluster.generation

        stop()
        self.assertEqual(replacements_after_refusals(), 0)
        self.start(self.shop, "host:2")
        self.assertEqual(replacements_after_refusals(), 0)
        self.start(self.shop, "host:1")
        self.assertEqual(replacements_after_refusals(), 1)

    def test_the_error_for_a_stopped_service_has_no_general_advice(self):
        self.start(self.shop, "shop:1")()
        client = self.client(self.shop, wait_for_ready=False)
        error = self.assertRaises(Unavailable, client.get, "key")
        self.assertEqual(str(error), f"no local node can be reached: {choose(self.shop).obstacle}")

    def test_a_slow_start_is_not_reported_as_a_hang(self):
        self.patch(node, "SILENT_SECONDS", 0)
        with patch("subprocess.Popen", return_value=Mock(returncode=None)):
            starting = node.SupervisedNode(Mock(), 0, Mock(getsockname=lambda: ("", 1)), Mock())
        self.addCleanup(starting.close)
        with redirect_stderr(io.StringIO()) as output:
            starting.check()
        self.assertIn("is still starting", output.getvalue())
