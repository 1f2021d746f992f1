"""A service's folder leads to its node, without any help from /tmp."""

import os
import shutil
from contextlib import ExitStack
from unittest.mock import patch

from tests.client.local_services import ServiceTestCase
from uring.client import local_cluster
from uring.client.internal import context_of
from uring.client.local_cluster import (
    ANNOUNCEMENT,
    LocalCluster,
    announced,
    choose,
    choose_named,
    published,
    record_service,
    running,
)
from uring.errors import Unavailable


class NamedNodeTests(ServiceTestCase):
    def setUp(self):
        super().setUp()
        self.folder = self.root / "state/shop"
        os.environ["URING_NODE_DIR"] = str(self.folder)

    def start_privately(self, endpoint):
        (self.folder / "node").mkdir(parents=True, exist_ok=True)
        (self.folder / "token").write_text("token-shop")
        cluster = LocalCluster((endpoint,), "/mounted", None, "/mounted/token", self.shop)
        service = self.enterContext(ExitStack())
        service.enter_context(published(self.folder / ANNOUNCEMENT, cluster))
        return service.close

    def locator(self):
        return context_of(self.client(self.blog)).configuration.locator

    def test_a_program_that_starts_first_waits_even_in_another_services_directory(self):
        self.start(self.blog, "blog:1")
        locator = self.locator()
        self.assertIn("no node has run yet", locator.look_again().obstacle)
        self.start_privately("shop:1")
        found = locator.look_again()
        self.assertEqual((found.endpoints, found.obstacle), (("shop:1",), None))
        self.assertEqual(found.token.token, "token-shop")

    def test_a_stale_address_is_not_used(self):
        stop = self.start_privately("host:1")
        locator = self.locator()
        locator.settle(locator.destination)
        stop()
        self.assertIn("is not running", locator.look_again().obstacle)
        client = self.client(self.shop, wait_for_ready=False)
        self.assertIn("is not running", str(self.assertRaises(Unavailable, client.get, "key")))
        self.start_privately("host:2")
        self.assertEqual(locator.look_again().endpoints, ("host:2",))

    def test_a_folder_whose_data_has_moved_advises_unsetting_the_variable(self):
        stop = self.start_privately("shop:1")
        stop()
        (self.folder / "node").rename(self.root / "separate-node")
        obstacle = choose_named(self.folder).obstacle
        self.assertIn("unset the variable", obstacle)
        self.assertNotIn("start it", obstacle)

    def test_a_folder_whose_first_start_was_interrupted_advises_starting_it(self):
        stop = self.start_privately("shop:1")
        stop()
        (self.folder / "node").rename(self.folder / "node.new")
        self.assertIn("start it", choose_named(self.folder).obstacle)

    def test_a_copy_of_the_folder_does_not_lead_to_the_original(self):
        self.start_privately("shop:1")
        copy = shutil.copytree(self.folder, self.root / "copy")
        self.assertIsNone(choose_named(copy).cluster)

    def test_endpoints_outrank_the_folder(self):
        self.start_privately("shop:1")
        os.environ["URING_ENDPOINTS"] = "named:1"
        self.assertEqual(self.client(self.shop).address, "named:1")

    def test_a_service_that_is_announced_only_in_tmp_is_found_by_any_spelling(self):
        self.start(self.shop, "shop:1")
        (self.root / "link").symlink_to("state")
        for name in ("../../link/shop/", "~/../state/shop", f'"{self.folder}"\r'):
            os.environ["URING_NODE_DIR"] = name
            self.assertEqual(self.client(self.blog).address, "shop:1")

    def test_a_changed_link_does_not_move_a_running_node(self):
        link = self.root / "current"
        link.symlink_to(self.shop)
        with announced(["shop:1"], link / "data"):
            link.unlink()
            link.symlink_to(self.blog)
            self.assertEqual(running(self.shop / "data"), ("shop:1",))
            self.assertEqual(running(self.blog / "data"), ())

    def test_a_record_leads_to_the_running_node(self):
        self.start_privately("shop:1")
        record_service(self.shop, self.folder / "node")
        self.assertEqual(choose(self.shop / "jobs").cluster.endpoints, ("shop:1",))
        self.start(self.blog, "blog:1")
        self.assertIn(f"URING_NODE_DIR={self.folder}", choose(self.root).obstacle)

    def test_a_wrong_path_is_explained(self):
        self.start_privately("shop:1")
        (self.folder / "node/journal").touch()
        self.assertIn(f"set it to {self.folder}", choose_named(self.folder / "node").obstacle)
        self.assertIn("Not a directory", choose_named(self.folder / "token").obstacle)

    def test_a_program_waits_for_its_directorys_first_start_but_not_for_data_that_has_moved(self):
        self.start(self.shop, "shop:1")()
        (self.folder / "node").rename(self.folder / "node.new")
        self.assertIn("start it", choose(self.shop).obstacle)
        (self.folder / "node.new").rmdir()
        self.assertIsNone(choose(self.shop).obstacle)

    def test_an_unreadable_folder_keeps_its_record_and_its_programs(self):
        self.start(self.shop, "shop:1")()
        (self.blog / "uring-node").mkdir()
        with patch.object(local_cluster, "exists", side_effect=PermissionError):
            record_service(self.shop, self.root / "other/node")
            self.assertIn("cannot read", choose(self.blog).obstacle)
        self.assertIn("start it", choose(self.shop).obstacle)

    def test_a_restored_folder_without_a_token_advises_starting_it(self):
        (self.folder / "node").mkdir(parents=True)
        self.assertIn("is not running; start it", choose_named(self.folder).obstacle)
        self.assertIn('"uring up --" in front', choose_named(self.folder).obstacle)
