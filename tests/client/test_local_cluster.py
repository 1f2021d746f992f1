"""The cluster that ``uring up`` runs is found while it runs, and only by its own user."""

from __future__ import annotations

import os
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from uring.client import Client, local_cluster
from uring.client.local_cluster import announced, running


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
