"""A ring's backup with each wheel, before and after the extra s3 is installed.

Needs pip to reach a package index.
"""

import subprocess
import sys
import venv
from pathlib import Path

from twisted.internet.threads import deferToThread
from twisted.trial.unittest import TestCase

from contrib import ROOT
from tests.client_wheel.installation import PROJECT, environment, pip, run, wheel
from tests.selection import slow
from tests.support.buckets.servers import shared_moto
from tests.support.programs import Program
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS, wait_until
from uring.testing import start_node

WORKER = Path(__file__).parent / "backup_worker.py"
CONTENT = b"a tenant's notes"
MANIFEST = "0/1.json"


@slow
class ExtraTests(TestCase):
    """Each test has both stages, because installing the dependencies takes most of its time."""

    timeout = TEST_SECONDS

    async def setUp(self):
        self.place = Path(self.mktemp()).absolute()
        self.python = self.place / "venv/bin/python"
        self.moto = shared_moto()
        self.node = await start_node()
        self.addCleanup(self.node.stop)

    def install(self, requirement):
        pip("--python", self.python, "install", "--no-compile", requirement)

    def worker(self, ring, backup):
        folder = self.place / ring
        (folder / "vnodes/0").mkdir(parents=True)
        (folder / "vnodes/0/notes").write_bytes(CONTENT)
        command = [self.python, "-I", WORKER, self.node.endpoint, ring, folder, backup]
        return Program(command, folder / "log", env=environment(), stdin=subprocess.PIPE)

    def assert_backs_up(self, ring, backup, has_manifest, restorer):
        with self.worker(ring, backup) as worker:
            wait_until(lambda: worker.has_exited or has_manifest(), f"a backup; see {worker.log}")
            worker.process.communicate(timeout=WAIT_SECONDS)
        self.assertEqual(worker.process.returncode, 0, worker.output)
        target = self.place / ring / "restored"
        run(restorer, "-I", "-m", "uring", "ring", "restore", f"--ring={ring}", backup, target)
        self.assertEqual((target / "0/notes").read_bytes(), CONTENT)

    def assert_only_buckets_need_the_extra(self, project, restorer):
        venv.create(self.place / "venv")
        self.install(wheel(project))
        folder = self.place / "backup"
        folder.mkdir()
        url = f"s3://{self.moto.create_bucket()}/ring"
        with self.moto.selected():
            self.assert_backs_up("folder", folder, (folder / MANIFEST).exists, restorer)
            with self.worker("refused", url) as worker:
                worker.process.communicate(timeout=WAIT_SECONDS)
        self.assertIn("needs the extra s3; install uring or uring-client again", worker.output)

        self.install(f"{wheel(project)}[s3]")
        objects = self.moto.objects(url)

        def has_manifest():
            return any(each["path"] == MANIFEST for each in objects.list().collect())

        with self.moto.selected():
            self.assert_backs_up("bucket", url, has_manifest, restorer)

    def test_the_whole_project_needs_the_extra_only_for_buckets(self):
        return deferToThread(self.assert_only_buckets_need_the_extra, ROOT, self.python)

    def test_the_client_needs_the_extra_only_for_buckets(self):
        """The client has no commands, so the tests' own uring restores its backups."""
        return deferToThread(self.assert_only_buckets_need_the_extra, PROJECT, sys.executable)
