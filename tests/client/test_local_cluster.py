"""The cluster that ``uring up`` runs is found while it runs, and only by its own user."""

import json
import os
import shutil
import socket
from contextlib import chdir
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from contrib.certificates import Authority
from tests.client.local_services import ServiceTestCase
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client import Client, local_cluster, sync
from uring.client.internal import context_of
from uring.client.local_cluster import Choice, announced, choose, running
from uring.errors import Unavailable
from uring.testing.node import fresh_node


class DiscoveryTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.directory = Path(self.mktemp()).absolute()
        self.patch(local_cluster, "DIRECTORY", self.directory)

    def announce(self, endpoint: str, folder: Path) -> None:
        """Announce a cluster as another process would, until the end of the test."""
        context = announced([endpoint], folder / "uring-data")
        context.__enter__()
        self.addCleanup(context.__exit__, None, None, None)
        number = len(list(self.directory.iterdir()))
        path = self.directory / f"{os.getpid()}.json"
        os.utime(path, (number, number))
        path.rename(self.directory / f"{number}.json")

    def test_while_it_runs(self) -> None:
        """A cluster is found from its start to its end, and the Python client uses it."""
        self.assertEqual(running(), ())
        with announced(["a:1", "b:1"], Path("/data")):
            self.assertEqual(running(), ("a:1", "b:1"))
            self.assertEqual(Client().address, "a:1")
        self.assertEqual(running(), ())
        self.assertEqual(Client().address, local_cluster.DEFAULT_ENDPOINT)

    def test_killed(self) -> None:
        """The file of a killed process is ignored and removed."""
        with announced(["a:1"], Path("/data")):
            (path,) = self.directory.iterdir()
            content = path.read_bytes()
        path.write_bytes(content)
        self.assertEqual(running(), ())
        self.assertFalse(path.exists())

    def test_several(self) -> None:
        """The cluster of this folder comes first, then the newest one."""
        self.announce("old:1", Path("/old"))
        self.announce("new:1", Path("/new"))
        self.assertEqual(running(), ("new:1",))
        self.announce("here:1", Path.cwd())
        self.announce("newest:1", Path("/newest"))
        self.assertEqual(running(), ("here:1",))

    def test_foreign_directory(self) -> None:
        """A directory to which others can write is neither read nor used."""
        self.announce("a:1", Path("/data"))
        self.directory.chmod(0o777)
        self.assertEqual(running(), ())
        with self.assertRaises(OSError), announced(["b:1"], Path("/data")):
            pass


class ChoiceTests(ServiceTestCase):
    def chosen(self, directory):
        choice = choose(directory)
        return choice.cluster and choice.cluster.endpoints[0], choice.is_own

    def test_the_service_of_the_nearest_directory_wins(self):
        self.start(self.shop / "jobs", "jobs:1")
        self.start(self.shop, "shop:1")
        self.start(self.blog, "blog:1")
        self.assertEqual(self.chosen(self.shop), ("shop:1", True))
        self.assertEqual(self.chosen(self.shop / "a/b"), ("shop:1", True))
        self.assertEqual(self.chosen(self.shop / "jobs/a"), ("jobs:1", True))

    def test_a_program_elsewhere_lists_the_services_instead_of_choosing(self):
        self.start(self.shop, "shop:1")
        self.start(self.blog, "blog:1")
        client = self.client(self.root, wait_for_ready=False)
        error = self.assertRaises(Unavailable, client.get, "key")
        for name in ("shop", "blog"):
            self.assertIn(f"URING_NODE_DIR={self.root}/state/{name}", str(error))

    def test_a_program_elsewhere_gets_neither_the_only_service_nor_its_token(self):
        self.start(self.blog, "blog:1")
        for directory in (self.shop, self.root / "home", self.root / "state"):
            client = self.client(directory, wait_for_ready=False)
            error = self.assertRaises(Unavailable, client.get, "key")
            self.assertIn(f"URING_NODE_DIR={self.root}/state/blog", str(error))
            self.assertIsNone(context_of(client).configuration.located().token)

    def test_a_development_cluster_is_chosen_even_if_a_service_is_newer(self):
        self.start(self.blog, "blog:1")
        with announced(["a:1", "b:1"], self.root / "trial/uring-data"):
            os.utime(self.root / f"up/{os.getpid()}.json", (0, 0))
            self.assertEqual(self.chosen(self.root), ("a:1", False))

    def test_a_program_elsewhere_stops_waiting_once_a_development_cluster_runs(self):
        self.start(self.blog, "blog:1")
        locator = context_of(self.client(self.shop)).configuration.locator
        with announced(["a:1", "b:1"], self.root / "trial/uring-data"):
            found = locator.look_again()
        self.assertEqual((found.endpoints, found.obstacle), (("a:1", "b:1"), None))

    def test_the_default_address_is_used_beside_a_service_unless_it_is_the_services(self):
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        self.patch(local_cluster, "DEFAULT_ENDPOINT", address)
        self.start(self.blog, "blog:1")
        self.assertEqual(choose(self.root), Choice(None))
        self.start(self.shop, address)
        self.assertIn("URING_NODE_DIR=", choose(self.root).obstacle)

    def test_root_and_home_count_only_for_programs_that_run_there(self):
        self.start(Path("/"), "root:1", "root")
        self.start(self.root / "home", "home:1")
        self.start(self.blog, "blog:1")
        self.assertEqual(self.chosen(self.shop), (None, False))
        self.assertEqual(self.chosen(self.root / "home"), ("home:1", True))
        self.assertEqual(self.chosen(Path("/")), ("root:1", True))

    def test_an_old_announcement_belongs_to_the_directory_that_has_its_folder(self):
        self.enterContext(announced(["new:1"], self.root / "data", directory=self.blog))
        path = self.root / f"up/{os.getpid()}.json"
        old = {"endpoints": ["old:1"], "data": str(self.shop / "uring-node"), "access": [None, "t"]}
        self.assertEqual(json.loads(path.read_text()).keys() - {"directory"}, old.keys())
        path.write_text(json.dumps(old))
        self.assertEqual(self.chosen(self.shop), ("old:1", True))
        self.assertEqual(self.chosen(self.shop / "jobs"), (None, False))

    def test_a_stopped_service_keeps_its_directory_through_a_reboot_while_it_has_data(self):
        self.start(self.shop, "shop:1")
        self.start(self.shop, "trial:1", "trial")
        shutil.rmtree(self.root / "state/trial")
        shutil.rmtree(self.root / "up")
        self.start(self.blog, "blog:1")
        self.assertEqual(self.chosen(self.shop / "jobs"), (None, False))
        self.assertIn(str(self.root / "state/shop"), choose(self.shop).obstacle)
        (self.root / "state/shop/node").rmdir()
        self.assertNotIn("is not running", choose(self.shop).obstacle)

    def test_a_service_that_was_restarted_from_elsewhere_is_not_taken_for_stopped(self):
        self.start(self.shop, "shop:1")()
        self.start(self.root / "elsewhere", "shop:2", "shop")
        self.start(self.blog, "blog:1")
        self.assertEqual(self.chosen(self.shop), ("shop:2", True))

    def test_the_name_of_a_directory_need_not_be_utf_8(self):
        directory = self.root / os.fsdecode(b"caf\xe9 100%25")
        self.start(directory, "cafe:1", "cafe")
        self.assertEqual(choose(directory).cluster.directory, directory)

    def test_a_client_is_created_without_its_token_file_and_in_a_deleted_directory(self):
        self.start(self.blog, "blog:1")
        (self.root / "state/blog/token").unlink()
        self.client(self.blog)
        with chdir(self.shop / "jobs"):
            (self.shop / "jobs").rmdir()
            sync.Client()

    def test_a_call_says_that_the_service_is_stopped(self):
        self.start(self.shop, "shop:1")()
        client = self.client(self.shop, wait_for_ready=False)
        error = self.assertRaises(Unavailable, client.get, "key")
        self.assertIn(f"of {self.shop} is not running", str(error))

    def test_a_later_service_brings_its_token_unless_the_program_has_one(self):
        clients = self.client(self.shop), self.client(self.shop, token="own")
        self.start(self.shop, "shop:1")
        locators = [context_of(each).configuration.locator for each in clients]
        self.assertEqual([it.look_again().token.token for it in locators], ["token-shop", "own"])

    def test_a_client_follows_its_service_to_another_port_and_avoids_the_old_one(self):
        stop = self.start(self.shop, "host:1")
        locator = context_of(self.client(self.shop)).configuration.locator
        locator.settle(locator.destination)
        stop()
        self.start(self.blog, "host:1")
        self.assertIn("is not running", locator.look_again().obstacle)
        self.start(self.shop, "host:2")
        found = locator.look_again()
        self.assertEqual((found.endpoints, found.obstacle), (("host:2",), None))


@slow
class ConnectionTests(ServiceTestCase):
    def test_a_client_searches_until_it_has_reached_a_node_and_then_stays(self):
        first = self.enterContext(fresh_node()).endpoint
        for name in ("URING_ENDPOINTS", "URING_TESTING"):
            os.environ.pop(name, None)
        client = self.client(self.shop / "jobs", wait_for_ready=False)
        self.assertRaises(Unavailable, client.get, "key")
        self.start(self.shop, first)
        client.put("key", "value")
        client.close()
        self.start(self.shop / "jobs", "127.0.0.1:1")
        self.assertEqual(client.get("key"), "value")

    def test_ring_workers_trust_the_ca_of_a_cluster_that_is_found_late(self):
        endpoint = self.enterContext(fresh_node()).endpoint
        for name in ("URING_ENDPOINTS", "URING_TESTING"):
            os.environ.pop(name, None)
        authority = Authority.create(self.root / "authority")
        cert = authority.issue("worker", "127.0.0.1")
        ring = self.client(self.shop).ring("files")
        first, second = (
            ring.join(
                sync.FolderStorage(self.root / f"files-{name}"),
                worker=name,
                directory=self.root / name,
                cert=cert,
                key=cert.with_suffix(".key"),
            )
            for name in "ab"
        )
        self.start(self.shop, endpoint, ca=str(authority.path))
        ring.create(size=4, hold=True)
        with first:
            self.assertTrue(ring.wait(WAIT_SECONDS))
            with second as worker:
                self.assertTrue(ring.wait(WAIT_SECONDS))
                self.assertEqual(len(worker.vnodes), 2)
