"""A service keeps its node through deployments, and never gets an empty one unnoticed."""

import re
import shutil
from pathlib import Path

from contrib.cluster import free_ports
from tests.end_to_end.one_machine.base import IDLE, UP, Up, UpTestCase, command_line
from tests.selection import slow
from tests.support.programs import paused, python
from tests.support.waiting import WAIT_SECONDS, wait_until

URING = python("-m", "uring")
ROUTER = """
import asyncio, os
from uring.cli.processes import children
from uring.client.sync import Client
from uring.integrations.asgi import Router

async def api(scope, receive, send):
    if scope["type"] == "http":
        for witness in children(os.getpid()):  # it would release the keys
            os.kill(witness, 9)
        os._exit(0)
    await receive()
    await send({"type": "lifespan.startup.complete"})
    await receive()

async def main():
    app = Router(api, "a", key="/{key}", timeout=60)
    events = asyncio.Queue()
    replies = asyncio.Queue()
    events.put_nowait({"type": "lifespan.startup"})
    lifespan = asyncio.create_task(app({"type": "lifespan", "state": {}}, events.get, replies.put))
    await replies.get()
    request = {"type": "http", "method": "GET", "path": "/k", "query_string": b"", "headers": []}
    await app(request, asyncio.Queue().get, replies.put)
    os._exit(1)

with Client(timeout=60).lock("leader", ttl=600):
    asyncio.run(main())
"""


@slow
class ReleaseTests(UpTestCase):
    def setUp(self):
        super().setUp()
        self.top = self.folder.resolve()
        self.deploy("1")
        self.first = self.top / "releases/1/uring-node"

    def deploy(self, name):
        (self.top / "releases" / name).mkdir(parents=True)
        self.folder = self.top / "current"
        self.folder.unlink(missing_ok=True)
        self.folder.symlink_to(Path("releases", name))
        self.data = self.folder / "uring-node"
        self.environment["PWD"] = str(self.folder)

    def up(self, *words, **variables):
        return self.complete(*UP, *words, **variables)

    def test_a_new_release_is_refused_while_the_node_runs_and_if_only_its_log_has_a_key(self):
        up = self.start(*IDLE)
        with self.client(up) as client:
            self.deploy("2")
            self.assertFails(self.up("--", "true"), 6, "That node is running")
            client.put("key", "kept")
        with paused(up.pid):
            up.kill_node()
            up.process.kill()
        up.wait()
        refused = self.up("--", "true")
        self.assertFails(refused, 6, "an earlier release")
        self.assertFalse(self.data.exists())
        folder = re.search(r"URING_NODE_DIR=(\S+) uring up -- true", refused.stderr)[1]
        done = self.up("--", *URING, "get", "key", URING_NODE_DIR=folder)
        self.assertIn("kept", done.stdout)
        self.assertNotIn("creating", done.stderr)

    def test_a_ring_counts_as_data_but_a_killed_router_and_its_lock_do_not(self):
        self.assertFails(self.up("--", *python("-c", ROUTER)), 0, "creating a new, empty cluster")
        self.deploy("2")
        create = "from uring.client.sync import Client; Client(timeout=60).ring('a').create(4)"
        self.assertFails(self.up("--", *python("-c", create)), 0, f"URING_NODE_DIR={self.first}")
        self.deploy("3")
        self.assertFails(self.up("--", "true"), 6, "releases/2/uring-node")

    def test_without_the_links_name_the_siblings_data_is_announced(self):
        self.environment["PWD"] = "/"
        self.up("-d", self.top / "state", "--", *URING, "put", "key", "kept")
        self.deploy("2")
        self.assertFails(self.up("--", "true", PWD="/"), 0, f"URING_NODE_DIR={self.top}/state")

    def test_a_forgotten_folder_is_refused(self):
        state = self.top / "state"
        self.up("-d", state, "--", "true", URING_NODE_DIR="outranked")
        (state / "token").unlink()
        self.up("-d", self.top / "typo", "--", "true")
        self.assertFails(self.up("--", "true"), 6, f"URING_NODE_DIR={state} uring up -- true")
        self.assertEqual(list(self.folder.iterdir()), [])
        shutil.rmtree(state)
        shutil.rmtree(self.top / "typo")
        self.assertFails(self.up("-d", state, "--", "true"), 6, "a node has run there")
        done = self.up("-d", state, "--allow-empty", "--", "true")
        self.assertFails(done, 0, "is no longer there")
        self.assertIn("typo, has been moved or lost", done.stderr)

    def test_a_lost_folder_is_restored_instead_of_created_beside_its_backups(self):
        backups = self.top / "backups"
        backups.mkdir()
        self.environment |= {"URING_NODE_DIR": str(self.first), "URING_BACKUP_DIR": str(backups)}
        self.assertEqual(self.up("--", *URING, "backup", backups / "a.backup").returncode, 0)
        shutil.rmtree(self.first)
        self.assertFails(self.up("--", "true"), 6, f"uring restore {backups}")
        self.assertFalse(self.first.exists())
        restored = self.complete(*URING, "restore", backups, "--replace")
        self.assertFails(restored, 0, "access tokens")
        self.assertNotIn("no data to", restored.stderr)
        self.assertEqual(self.up("--", "true").returncode, 0)

    def test_a_link_that_is_pointed_at_a_copy_stops_the_node_until_it_is_recovered(self):
        up = self.start(*IDLE)
        up.wait_for("started")
        up.log = up.log.resolve()
        shutil.copytree(self.first, self.top / "copy")
        self.deploy("2")
        (self.top / "copy").rename(self.data)
        up.wait_for("uring recover")
        up.stop()
        refused = self.up("--", "true")
        self.assertFails(refused, 6, "were replaced")
        command = re.search(r'"uring (recover .*?)"', refused.stderr)[1]
        resolved = command.replace(str(self.data), str(self.data.resolve()))
        self.assertIn(resolved, self.complete(*URING, "doctor").stdout)
        self.assertEqual(self.complete(*URING, *command.split()).returncode, 0)
        self.assertEqual(self.up("--", *URING, "doctor").returncode, 0)

    def test_a_copy_that_arrives_after_the_node_has_exited_is_refused(self):
        up = self.start(*IDLE)
        up.wait_for("started")
        with paused(up.pid):
            node = up.child("node_program")
            up.kill_node()
            wait_until(lambda: not command_line(node))
            shutil.copytree(self.first.rename(self.top / "old"), self.first)
        up.wait_for("uring recover")

    def test_a_link_to_an_unmounted_disk_is_refused(self):
        self.data.symlink_to(self.top / "disk/node")
        self.assertFails(self.up("--", "true"), 6, "mount its disk")


@slow
class NamedFolderTests(UpTestCase):
    def variables(self, name, private):
        return {
            "URING_NODE_DIR": str(self.folder / name),
            "URING_UP_DIR": str(self.folder / f"tmp-{private}"),
            "URING_TIMEOUT": str(WAIT_SECONDS),
        }

    def run_for(self, name, *words):
        number = next(self._numbers)
        environment = self.environment | self.variables(name, number)
        log = self.folder / f"{number}.log"
        return self.enterContext(Up(list(words), log, cwd=self.folder, env=environment))

    def test_commands_stay_with_their_service_when_ports_are_swapped(self):
        (self.folder / "uring").mkdir()
        (self.folder / "uring/config.toml").write_text(
            'endpoints = ["127.0.0.1:1"]\ntoken-file = "missing"\n'
        )
        first, second = (f"--port={each}" for each in free_ports(2))
        watch = self.run_for("shop", *URING, "watch", "key")

        def is_watched(value):
            put = self.run_for("shop", *URING, "put", "key", value)
            self.assertEqual(put.wait(), 0, put.output)
            self.assertFalse(watch.has_exited, watch.output)
            return value in watch.output

        shop = self.run_for("shop", *UP, first, "--", *IDLE)
        wait_until(lambda: is_watched("before"))
        shop.stop()
        self.run_for("blog", *UP, first, "--", *IDLE).wait_for("started")
        self.run_for("shop", *UP, second, "--", *IDLE)
        wait_until(lambda: is_watched("swapped"))
        self.assertEqual(self.run_for("blog", *URING, "get", "key").wait(), 1)
