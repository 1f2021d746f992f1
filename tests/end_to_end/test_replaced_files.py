"""A running node does not depend on its installed files, which an upgrade replaces."""

import shutil

import treq

from contrib import SOURCE
from tests.end_to_end.base import ProcessTestCase
from tests.selection import slow
from tests.support.nodes import form

PATHS = (
    *("dashboard", "dashboard/app.js", "openapi.json", "asyncapi.json"),
    *("cluster/findings", "metrics", "timers", "schedules", "status"),
)


@slow
class ReplacedFilesTests(ProcessTestCase):
    async def test_node_answers_after_its_package_was_deleted(self):
        installed = self.directory / "installed"
        shutil.copytree(SOURCE, installed)
        cluster = self.cluster(1)
        cluster.servers[0].environment = {"PYTHONPATH": str(installed)}
        await form(cluster)
        shutil.rmtree(installed)
        for path in PATHS:
            url = f"http://{cluster.servers[0].address}/{path}"
            response = await treq.get(url, persistent=False)
            await response.content()
            self.assertEqual(response.code, 200, path)
