"""Announces services of ``uring up -- COMMAND`` without running them."""

import os
from contextlib import chdir
from pathlib import Path
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from tests.support.waiting import WAIT_SECONDS
from uring.client import local_cluster, sync
from uring.client.local_cluster import Access, announced, record_service


class ServiceTestCase(SynchronousTestCase):
    def setUp(self):
        self.root = Path(self.mktemp()).resolve()
        self.shop = self.root / "home/shop"
        self.blog = self.root / "home/blog"
        (self.shop / "jobs").mkdir(parents=True)
        self.blog.mkdir()
        self.patch(local_cluster, "DIRECTORY", self.root / "up")
        self.patch(local_cluster, "RECORDS", self.root / "records")
        self.patch(local_cluster, "DEFAULT_ENDPOINT", "127.0.0.1:1")
        self.enterContext(patch.dict(os.environ, HOME=str(self.root / "home")))
        self._starts = 0

    def start(self, directory, endpoint, name=None, ca=None):
        """Announce a service whose data is elsewhere, and return a function that stops it."""
        folder = self.root / "state" / (name or directory.name)
        (folder / "node").mkdir(parents=True, exist_ok=True)
        (folder / "token").write_text(f"token-{folder.name}")
        record_service(directory, folder / "node")
        context = announced([endpoint], folder, Access(ca, str(folder / "token")), directory)
        context.__enter__()
        self.addCleanup(context.__exit__, None, None, None)
        self._starts += 1
        path = self.root / f"up/{os.getpid()}.json"
        os.utime(path, (self._starts, self._starts))
        return path.rename(path.with_name(f"service-{self._starts}.json")).unlink

    def client(self, directory, **options):
        with chdir(directory):
            client = sync.Client(**{"timeout": WAIT_SECONDS, **options})
        self.addCleanup(client.close)
        return client
