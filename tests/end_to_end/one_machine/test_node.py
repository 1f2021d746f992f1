"""The node keeps its data, admits only its user, and is refused where it would do harm."""

import shutil
import socket
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from twisted.trial.unittest import SkipTest

from contrib import sandbox
from contrib.cluster import free_ports
from tests.end_to_end.one_machine.base import IDLE, UP, Up, UpTestCase, command_line, process_tree
from tests.selection import slow
from tests.support.programs import paused, python
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.utils.runtime.endpoints import host_and_port

EARLY_WORKER = f"""
from pathlib import Path
from uring.client.internal import context_of
from uring.client.sync import Client

client = Client(timeout={WAIT_SECONDS})
print("waiting")
with client.lock("lock", witness=True) as lock:
    lock.put("key", "shop")
    (state,) = context_of(client).states
    print("witness has the token of", Path(state.witness._token.file).parent.name)
"""
REMOTE_WORKERS = """
import asyncio
from uring.client.sync import Client
from uring.integrations.asgi import RingRouter, Router, SessionRouter

class Storage:
    dump = load = drop = has_data = print

async def start(app):
    events = asyncio.Queue()
    events.put_nowait({"type": "lifespan.startup"})
    async def send(message):
        raise ValueError(message)
    await app({"type": "lifespan", "state": {}}, events.get, send)

async def api(scope, receive, send):
    await receive()
    await send({"type": "lifespan.startup.complete"})

port = {"listen": "127.0.0.1:0", "advertise": "192.0.2.1:9001"}
ring = {"storage": Storage(), "worker": "a", "directory": None, **port}
for join in (
    lambda: asyncio.run(start(Router(api, "a", key="/{key}", **port))),
    lambda: asyncio.run(start(SessionRouter(api, "b", cookie="worker", **port))),
    lambda: asyncio.run(start(RingRouter(api, "c", key="/{key}", **ring))),
    lambda: Client().ring("d").join(**ring),
):
    try:
        join()
    except ValueError as error:
        print(error)
"""


@slow
class NodeTests(UpTestCase):
    def test_data_and_leases_survive_a_killed_parent_and_tokens_a_deleted_folder(self):
        up = self.start(*IDLE)
        with self.client(up) as client:
            client.timers("reminders").set("order", after=3600)
            client.put("leased", "kept", lease=client.grant(900))
        up.wait_for("started")
        processes = process_tree(up.pid)
        up.process.kill()
        up.wait()
        (self.data / "token").unlink()
        up = self.start(*IDLE, options=[f"--port={free_ports(1)[0]}"])
        wait_until(lambda: not any(map(command_line, processes)), "the old processes exit")
        with self.client(up) as client, client.lock("lock") as lock:
            self.assertIsNotNone(client.timers("reminders").get("order"))
            self.assertEqual(client.get("leased"), "kept")
            token = lock.token
        up.stop()

        # This is also the state after a crash during the creation.
        (self.data / "node").rename(self.data / "node.new")
        with self.client(self.start(*IDLE)) as client, client.lock("lock") as lock:
            self.assertIsNone(client.get("leased"))
            self.assertGreater(lock.token, token)

    def test_only_its_user_and_local_workers_can_use_the_node(self):
        (port,) = free_ports(1)
        self.environment["URING_INSECURE"] = "1"
        up = self.start(*IDLE, options=[f"--port={port}"])
        node = up.child("node_program")
        # The request waits in the socket's backlog for the node's very first moment.
        with closing(HTTPConnection("127.0.0.1", port, timeout=WAIT_SECONDS)) as connection:
            connection.request("PUT", "/kv/key", "value")
            self.assertEqual(connection.getresponse().status, 401)
        up.wait_for("started")
        token = self.data / "token"
        self.assertEqual(token.stat().st_mode & 0o777, 0o600)
        self.assertNotIn(token.read_text().strip(), str([*map(command_line, process_tree(up.pid))]))
        variables = Path(f"/proc/{node}/environ").read_text()
        self.assertIn("URING_PEER_SECRET=", variables)
        self.assertNotIn("URING_INSECURE", variables)
        self.assertEqual(self.complete(*python("-m", "uring", "put", "a", "b")).returncode, 0)
        done = self.complete(*python("-c", REMOTE_WORKERS))
        refused = [line for line in done.stdout.splitlines() if "this machine only" in line]
        self.assertEqual(len(refused), 4, done)
        self.assertFails(self.complete(*UP, "--", "true"), 6, 'command without "uring up"')
        self.assertIn(f"the dashboard's token is in {token}", up.output)
        self.assertFails(self.complete(*UP, "-d", self.data), 6, "belongs to the single node")
        other = self.complete(*UP, "-d", "other", "--allow-empty", f"--port={port}", "--", "true")
        self.assertFails(other, 6, "choose another --port")

    def test_a_node_that_cannot_restart_keeps_its_port_and_then_stops_the_command(self):
        hasty = (
            "import sys, uring.cli.main, uring.cli.one_machine.node as node; "
            "node.FAILED_STARTS_MAX = 2; uring.cli.main.main(sys.argv[4:])"
        )
        up = self.start(*IDLE, wrapper=python("-c", hasty))
        up.wait_for("started")
        processes = process_tree(up.pid)
        node = up.child("node_program")
        with paused(up.pid):
            up.kill_node()
            wait_until(lambda: not command_line(node))
            self.assertRaises(OSError, socket.create_server, host_and_port(up.address))
            shutil.rmtree(self.data / "node")
        self.assertEqual(up.wait(), 6)
        self.assertEqual(up.output.count("has lost its data"), 2)
        self.assertGone(processes)

    def test_a_restart_names_what_has_gone_from_the_folder(self):
        up = self.start(*IDLE)
        up.wait_for("started")
        (self.data / "token").unlink()
        up.kill_node()
        up.wait_for('token was deleted while the service was running; restart "uring up"')
        self.data.rename(self.folder / "unmounted")
        up.wait_for("it was unmounted, moved or deleted")
        self.assertIn("uring restore BACKUP --replace", up.output)
        self.assertNotIn("never the secret", up.output)

    def test_a_node_that_hangs_is_reported(self):
        hasty = (
            "import sys, uring.cli.main, uring.cli.one_machine.node as node; "
            "node.SILENT_SECONDS = 0.2; uring.cli.main.main(sys.argv[4:])"
        )
        up = self.start(*IDLE, wrapper=python("-c", hasty))
        up.wait_for("started")
        node = up.child("node_program")

        def is_reported():
            return up.output.count("has not responded") > up.output.count("responds again")

        wait_until(lambda: not is_reported())  # a slow start is reported, too
        with paused(node):
            wait_until(is_reported)
        wait_until(lambda: not is_reported())
        self.assertIn(f"(process {node})", up.output)
        self.assertNotIn("restarting", up.output)

    def test_the_token_is_stored_however_quick_the_first_command_is(self):
        self.assertEqual(self.complete(*UP, "--", "true").returncode, 0)
        token_id = (self.data / "token").read_bytes().partition(b".")[0]
        files = (each for each in (self.data / "node").rglob("*") if each.is_file())
        self.assertTrue(any(token_id in each.read_bytes() for each in files))

    def test_missing_data_is_replaced_only_after_the_token_is_deleted(self):
        self.assertEqual(self.complete(*UP, "--", "true").returncode, 0)
        shutil.rmtree(self.data / "node")
        self.assertFails(self.complete(*UP, "--", "true"), 6, f"{self.data}/node is missing")
        (self.data / "token").unlink()
        self.assertEqual(self.complete(*UP, "--", "true").returncode, 0)


@slow
class SearchTests(UpTestCase):
    def test_a_stopped_service_is_awaited_although_another_one_is_running(self):
        self.assertEqual(self.complete(*UP, "-d", "state/shop", "--", "true").returncode, 0)
        (self.folder / "blog").mkdir()
        self.start(*IDLE, wrapper=("sh", "-c", 'cd blog; exec "$@"', "sh")).wait_for("started")
        done = self.complete(*python("-m", "uring", "get", "key"))
        self.assertFails(done, 4, "is not running")
        log = self.folder / "worker.log"
        words = python("-c", EARLY_WORKER)
        worker = self.enterContext(Up(words, log, cwd=self.folder, env=self.environment))
        worker.wait_for("waiting")
        self.start(*IDLE, options=["-d", "state/shop"])
        worker.wait_for("witness has the token of shop")
        self.assertEqual(worker.wait(), 0, worker.output)
        self.assertIn("shop", self.complete(*python("-m", "uring", "get", "key")).stdout)

    def test_the_command_runs_although_the_record_cannot_be_written(self):
        (self.folder / "up").mkdir(0o700)
        (self.folder / "up/services").touch()
        self.assertFails(self.complete(*UP, "--", "true"), 0, "may use another one")


@slow
class RefusalTests(UpTestCase):
    def test_a_wrong_command_line_creates_nothing(self):
        (self.folder / "text").touch()
        for words, code, text in (
            (["--"], 2, "is missing"),
            (["--", ""], 2, "is missing"),
            (["true"], 2, 'write "--"'),
            (["--", "./missing"], 127, "no such command"),
            (["--", "./text"], 126, "cannot be executed"),
            (["--secure", "--", "true"], 2, "omit --secure"),
            (["-e", "127.0.0.1:1", "--", "true"], 2, "already names a cluster"),
        ):
            self.assertFails(self.complete(*UP, *words), code, text)
        done = self.complete(*UP, "--", "true", URING_ENDPOINTS="127.0.0.1:1")
        self.assertFails(done, 2, "URING_ENDPOINTS already names a cluster")
        self.assertFalse(self.data.exists())

    def test_a_program_without_a_cluster_is_told_about_the_command(self):
        words = python("-m", "uring", "-e", f"127.0.0.1:{free_ports(1)[0]}", "get", "key")
        self.assertFails(self.complete(*words), 4, "uring up -- COMMAND")

    def test_a_folder_with_other_files_is_refused(self):
        for name, text in (("photos", "is not empty"), ("raft-leveldb-1", "three-node cluster")):
            (self.data / name).mkdir(parents=True)
            self.assertFails(self.complete(*UP, "--", "true"), 6, text)

    def test_an_empty_mount_point_for_the_data_is_refused_with_the_ways_out(self):
        (self.data / "node").mkdir(parents=True)
        self.assertFails(self.complete(*UP, "--", "true"), 6, "node is empty; mount its disk")

    def test_a_backup_that_was_restored_into_the_folder_itself_is_explained(self):
        (self.data / "state").mkdir(parents=True)
        (self.data / "journal").touch()
        self.assertFails(self.complete(*UP, "--", "true"), 6, f"--data-dir {self.data}/node")

    def test_a_read_only_folder_is_refused(self):
        if reason := sandbox.lacking():
            raise SkipTest(reason)
        self.data.mkdir()
        script = 'mount -t tmpfs -o ro none uring-node && exec "$@"'
        wrapper = ("unshare", "--map-root-user", "--mount", "sh", "-c", script, "sh")
        self.assertFails(self.complete(*wrapper, *UP, "--", "true"), 6, "is read-only")

    def test_the_command_is_not_run_with_a_damaged_token(self):
        self.data.mkdir()
        (self.data / "up.lock").touch()
        (self.data / "node.new").mkdir()
        (self.data / "token").write_text("damaged")
        done = self.complete(*UP, "--", "echo", "ran")
        self.assertFails(done, 6, "delete the file to get a new one")
        self.assertEqual(done.stdout, "")
