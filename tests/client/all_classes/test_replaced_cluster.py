"""Running programs whose cluster is replaced or goes back in time, or whose token is replaced."""

import os
import shutil
import signal
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

from contrib.cluster import free_ports
from tests.client.all_classes.base import BlockingTestCase, _in_thread, for_all_classes
from tests.client.all_classes.flavours import Sync
from tests.client.all_classes.relay import NO_WEBSOCKET
from tests.selection import slow
from tests.support.etcd import HOST, running_etcd, wait_until_healthy
from tests.support.nodes import FROM_REVISION_1
from tests.support.programs import Program, children, paused, python
from tests.support.servers import is_listening
from tests.support.waiting import WAIT_SECONDS
from uring.errors import Conflict, NotFound

TTL = 3
HOLDER = """
import sys, time
from uring.client.sync import Client
client = Client(sys.argv[1])
client.put("used", "x")
with client.group("group", int(sys.argv[2])).join("member") as member:
    print(member.key, flush=True)
    time.sleep(120)
"""


@slow
class OnNode(BlockingTestCase):
    """Each test has a server of its own, whose data it can replace."""

    make_flavour = Sync

    async def start_node(self):
        return None

    def prepare(self):
        self.folder = Path(self.stack.enter_context(TemporaryDirectory()))
        self.start_server()
        self.client = self.new_client()

    def run_node(self, *options):
        (port,) = free_ports(1)
        command = python("-m", "twisted", "uring", f"-e{HOST}:{port}", "-i1", *options)
        program = self.stack.enter_context(Program(command, self.folder / f"{port}.log"))
        self.wait_until(lambda: is_listening(port), "a node")
        return program, f"{HOST}:{port}"

    def run_founder(self, data):
        """A replacement repeats revisions and lease IDs, which is the harder case for a client."""
        small = "--disk-reserve-mb=0", "--journal-mb=16"
        return self.run_node("-b", f"--data-dir={data}", FROM_REVISION_1, *small)

    def start_server(self):
        self.data = self.folder / "data"
        self.server, self.node = self.run_founder(self.data)

    def restart(self, change_data=lambda: None):
        self.server.kill()
        change_data()
        self.server.start()
        with self.flavour.client(self.node, timeout=WAIT_SECONDS) as other:
            other.get("ready")

    def restart_empty(self):
        self.restart(lambda: shutil.rmtree(self.data))


class OnEtcd(OnNode):
    """An etcd that starts empty with the same options has the same cluster ID."""

    def start_server(self):
        (self.server,) = self.stack.enter_context(running_etcd(self.folder, 1))
        self.data = self.server.data_dir
        self.node = f"etcd://{self.server.endpoint}/test"

    def restart(self, change_data=lambda: None):
        super().restart(change_data)
        wait_until_healthy([self.server])


class Recovery:
    def check_recovery(self, replace):
        client = self.client
        ran = []

        def own(part):
            ran.append("part")
            part.wait_lost()

        for _ in range(200):
            client.put("used", "x")
        client.put("config/color", "old")
        settings = self.stack.enter_context(client.settings("config/"))
        timers = client.timers("set", ttl=TTL, keep=60)
        timers.start(self.flavour.work(lambda run: ran.append(run.timer)))
        parts = client.partitions("parts", 1, ttl=TTL)
        parts.start(self.flavour.work(own))
        member = self.stack.enter_context(client.group("group", TTL).join("member"))
        lock = client.lock("lock", 60)
        lock.acquire()
        lease = client.grant(60)
        timers.set("before", after=0)
        self.wait_until(lambda: {"before", "part"} <= set(ran), "the first jobs")
        ran.clear()

        replace()
        other = self.new_client()
        other.timers("set").set("after", after=0)
        other.put("config/color", "new")
        self.wait_until(lambda: {"after", "part"} <= set(ran), "jobs in the new cluster")
        self.wait_until(lambda: settings.get("color") == "new" and settings.is_current, "settings")
        self.wait_until(lambda: other.group("group").members() == ["member"], "the member")
        self.wait_until(lambda: other.get("timers/set/options"), "the option keep")
        self.assertTrue(member.is_current)
        self.assertFalse(lock.is_held)
        self.assertRaises(NotFound, client.keep_alive, lease)
        self.assertRaises(NotFound, client.revoke, lease)
        self.assertRaises(Conflict, client.put, "key", "value", lease=lease)


class EmptyRestartTests(Recovery):
    def test_program_works_again_after_an_empty_restart(self):
        self.check_recovery(self.restart_empty)


@for_all_classes(base=OnNode)
class NodeTests(EmptyRestartTests):
    def test_program_resumes_when_its_removed_token_is_replaced_late(self):
        admin = self.new_client(token=self.client.add_token("admin")["token"])
        first = admin.add_token("write")
        file = self.folder / "token"
        file.write_text(first["token"])
        with patch.dict(os.environ, URING_TOKEN_FILE=str(file)):
            client = self.new_client()
        ran = []
        settings = self.stack.enter_context(client.settings("config/"))
        client.timers("set", ttl=TTL).start(self.flavour.work(lambda run: ran.append(run.timer)))
        admin.timers("set").set("before", after=0)
        self.wait_until(lambda: ran, "the first job")
        admin.timers("set").set("during", after=1)
        admin.remove_token(first["id"])
        self.wait_until(lambda: "config/" in str(client.health().notices), "the notice")
        self.wait_until(lambda: "cannot register" in str(client.health().problems), "the problem")
        admin.put("config/color", "new")
        file.write_text(admin.add_token("write")["token"])
        self.wait_until(lambda: settings.get("color") and "during" in ran, "the changes")
        self.wait_until(lambda: client.health() and not client.health().notices, "the recovery")


@for_all_classes(base=OnEtcd)
class EtcdTests(EmptyRestartTests):
    pass


class GatewayTests(Recovery, OnEtcd):
    def start_server(self):
        super().start_server()
        _, self.node = self.run_node(f"--engine={self.node}")

    @_in_thread
    def test_program_works_again_after_etcd_restarts_empty(self):
        self.check_recovery(self.restart_empty)


class ProofTests(Recovery, OnNode):
    @_in_thread
    def test_program_works_again_on_an_older_copy_with_the_same_id(self):
        copy = self.folder / "copy"
        self.client.put("used", "x")
        self.restart(lambda: shutil.copytree(self.data, copy))
        self.check_recovery(
            lambda: self.restart(lambda: (shutil.rmtree(self.data), copy.rename(self.data)))
        )

    @_in_thread
    def test_program_without_websockets_works_again(self):
        self.mode = NO_WEBSOCKET
        self.client = self.new_client(self.new_relay().address)
        self.check_recovery(self.restart_empty)

    @_in_thread
    def test_client_keeps_its_lock_while_another_endpoint_has_another_cluster(self):
        _, stranger = self.run_founder(self.folder / "stranger")
        self.client.put("home", "yes")
        client = self.new_client(self.node, stranger)
        self.assertEqual(client.get("home"), "yes")
        with client.lock("lock", 60) as lock:
            client.move_on()
            with paused(self.server.pid):
                reading = self.in_thread(client.get, "home")
                self.assertRaises(TimeoutError, reading.result, 2)
            self.assertEqual(reading.result(), "yes")
            self.assertTrue(lock.is_held)

    @_in_thread
    def test_malformed_expectation_is_a_bad_request(self):
        request = Request(f"http://{self.node}/kv/a", headers={"Uring-Cluster": "nonsense"})
        self.client.get("a")
        with self.assertRaises(HTTPError) as raised:
            build_opener(ProxyHandler({})).open(request)
        raised.exception.close()
        self.assertEqual(raised.exception.code, 400)


class WitnessTests(OnNode):
    def start_holder(self, ttl, **variables):
        log = self.folder / "holder.log"
        command = python(
            "-m", "uring.client.witness.program", *python("-c", HOLDER, self.node, ttl)
        )
        holder = Program(command, log, env=os.environ | variables, start_new_session=True)
        self.stack.enter_context(holder)
        self.wait_until(lambda: holder.output.endswith("\n"), "the holder")
        return holder, int(holder.output.rpartition("/")[2], 16)

    @_in_thread
    def test_witness_leaves_a_reused_lease_id_alone(self):
        holder, lease = self.start_holder(TTL)
        (worker,) = children(holder.pid)
        os.kill(worker, signal.SIGSTOP)
        self.restart_empty()
        other = self.new_client()
        self.assertEqual(other.grant(60), lease)
        os.kill(worker, signal.SIGKILL)
        self.wait_until(lambda: holder.has_exited, "the witness to give up")
        self.assertEqual(other.lease_ttl(lease), 60)

    @_in_thread
    def test_client_and_witness_read_a_replaced_token_file(self):
        admin = self.new_client(token=self.client.add_token("admin")["token"])
        first = admin.add_token("write")
        file = self.folder / "token"
        file.write_text(first["token"])
        holder, _ = self.start_holder(60, URING_TOKEN_FILE=str(file))
        with patch.dict(os.environ, URING_TOKEN_FILE=str(file)):
            client = self.new_client()
        settings = self.stack.enter_context(client.settings("config/"))
        (worker,) = children(holder.pid)
        os.kill(worker, signal.SIGSTOP)
        file.write_text(admin.add_token("write")["token"])
        admin.remove_token(first["id"])
        client.put("config/color", "new")
        self.wait_until(lambda: settings.get("color") == "new", "the setting")
        os.kill(worker, signal.SIGKILL)
        self.wait_until(lambda: holder.has_exited, "the witness")
        self.assertEqual(admin.group("group").members(), [])
