"""Real workers keep a vnode whose copy is damaged, and exchange files with earlier releases."""

import asyncio
import os
import subprocess
import sys
from types import SimpleNamespace

from msgspec.structs import replace

from tests.client.ring_files.folders import worker_program
from tests.client.ring_files.folders.support import FolderTestCase, content, fill, write_sparse
from tests.releases.catalog import LATEST
from tests.selection import slow
from tests.support.older_release import older_source
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.asyncio import Client as AsyncioClient
from uring.client.ring_files.folders import loading, pieces
from uring.client.ring_files.folders.pieces import PIECE_BYTES
from uring.client.sync import Client
from uring.integrations.asgi import FolderStorage as AsyncioFolderStorage
from uring.testing import fresh_node


class WorkersTestCase(FolderTestCase):
    def setUp(self):
        super().setUp()
        self.endpoint = self.enterContext(fresh_node()).endpoint
        self.ring = self.enterContext(Client(self.endpoint, timeout=WAIT_SECONDS)).ring("files")
        self.ring.create(8)
        self.owner = self.enterContext(self.join(self.ring, self.source, "a"))
        wait_until(lambda: len(self.owner.vnodes) == 8, "all vnodes")

    def join(self, ring, storage, name):
        return ring.join(storage, worker=name, directory=self.base / name, ttl=WAIT_SECONDS)


@slow
class DamageTests(WorkersTestCase):
    def setUp(self):
        super().setUp()
        fill(self.source.path(7), {"victim": b"right"})
        write = loading._write_part

        def write_wrongly(path, part):
            write(path, replace(part, data=memoryview(b"wrong")))

        self.fault = self.patch(loading, "_write_part", write_wrongly)

    def doctor_fails_for_the_file(self):
        doctor = subprocess.run(
            [sys.executable, "-m", "uring", "--text", "doctor"],
            env=os.environ | {"URING_ENDPOINTS": self.endpoint},
            capture_output=True,
            text=True,
            timeout=WAIT_SECONDS,
        )
        return doctor.returncode and "victim" in doctor.stdout

    def check_stays_until_the_fault_is_gone(self):
        wait_until(self.doctor_fails_for_the_file, "the doctor's finding", interval=1)
        with self.owner.serving(vnode=7):
            self.assertEqual(content(self.source.path(7)), {"victim": b"right"})
        self.fault.restore()
        self.assertTrue(self.ring.wait(WAIT_SECONDS))
        self.assertEqual(content(self.base / "target/7"), {"victim": b"right"})
        self.flushLoggedErrors()

    def test_the_owner_keeps_serving_and_the_doctor_names_the_file(self):
        with self.join(self.ring, self.target, "b"):
            self.check_stays_until_the_fault_is_gone()

    def test_a_wrapped_asyncio_storage_refuses_the_damage_too(self):
        async def receive():
            storage = AsyncioFolderStorage(self.base / "target")
            wrapper = SimpleNamespace(
                dump=storage.dump, load=storage.load, drop=storage.drop, has_data=storage.has_data
            )
            async with (
                AsyncioClient(self.endpoint, timeout=WAIT_SECONDS) as client,
                self.join(client.ring("files"), wrapper, "b"),
            ):
                await asyncio.to_thread(self.check_stays_until_the_fault_is_gone)

        asyncio.run(receive())


@slow
class ReleaseTests(WorkersTestCase):
    def files_of(self, storage):
        folders = [storage.path(vnode) for vnode in range(4, 8)]
        return {
            (folder.name, name): (data, (folder / name).stat().st_mode)
            for folder in folders
            for name, data in content(folder).items()
        }

    def check_round_trip(self, version):
        # The manifest's pages follow another kind of entry in each vnode.
        self.patch(pieces, "CHECKS_MAX", 1)
        fill(self.source.path(4), {"a/b": b"x", "large": os.urandom(3 * PIECE_BYTES + 1)})
        (self.source.path(4) / "large").chmod(0o400)
        fill(self.source.path(5), {"a": b"\0", "empty": b""})
        fill(self.source.path(6), {"a": b"x", "folder": None})
        write_sparse(self.source.path(7) / "sparse", 3 * PIECE_BYTES, [9000])
        files = self.files_of(self.source)
        command = [sys.executable, worker_program.__file__, self.endpoint, self.base]
        older = subprocess.Popen(
            [*command, str(WAIT_SECONDS)],
            env=os.environ | {"PYTHONPATH": older_source(version)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.addCleanup(self.enterContext(older).kill)
        wait_until(lambda: not any(map(self.source.has_data, range(8))), "the move")
        self.assertEqual(self.files_of(self.target), files)
        self.assertEqual(older.communicate(timeout=WAIT_SECONDS)[0].strip(), version)
        self.assertEqual(self.files_of(self.source), files)

    def test_files_move_to_a_worker_of_the_latest_release_and_back(self):
        self.check_round_trip(LATEST.version)
