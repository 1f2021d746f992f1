"""Unpacks data directories of format 1, converts them, and checks the result."""

import os
from contextlib import closing
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.releases.catalog import FORMAT_1
from tests.releases.fixture import files, recorded, unpack
from uring.core.keyspace.records import KeyValue
from uring.raft_node.format1 import directories, reader
from uring.raft_node.store.directory import open_directory
from uring.raft_node.store.leveldb_binding import plyvel

JOURNAL_BYTES = 1 << 20


def convert(path, node_id=1):
    directories.convert(path, node_id, JOURNAL_BYTES)


def records(path, node_id=1):
    with closing(open_directory(path, node_id)) as directory:
        return dict(directory.state.iterate(b""))


class ConversionTestCase(SynchronousTestCase):
    def unpack(self, name):
        return unpack(FORMAT_1.cluster_sample, name, Path(self.mktemp()).absolute())

    def database(self, path):
        return closing(plyvel.DB(str(path), compression=None))

    def end_of_log(self, path):
        """Return the last index, and the entries that the state lacks."""
        with reader.opened(path, Path(self.mktemp())) as old:
            return old.last_index, list(old.entries())

    def assertWhole(self, path):
        found = {
            name[1:].decode(): (item.create_revision, item.mod_revision, item.lease or None)
            for name, record in records(path).items()
            if name[:1] == b"k" and (item := KeyValue(name, record))
        }
        keys = recorded(FORMAT_1.cluster_sample)["contents"]["keys"]
        self.assertEqual(found, {k["key"]: (k["created"], k["revision"], k["lease"]) for k in keys})

    def assertOriginalKept(self, path, before):
        self.assertEqual(files(path / "format-1"), {k: v for k, v in before.items() if k != "LOCK"})
        self.assertEqual(sorted(os.listdir(path)), ["LOCK", "db", "format-1", "journal", "log"])
