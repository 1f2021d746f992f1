"""``uring init``: from its files to a cluster with TLS and tokens, on three loopback addresses."""

import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import time
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from contrib import SOURCE
from contrib.cluster import free_ports
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.sync import Client
from uring.errors import Unauthorized


@slow
class InitTests(SynchronousTestCase):
    def setUp(self):
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir()
        self.cluster = self.folder / "uring-cluster"
        (self.port,) = free_ports(1)
        self.environment = {
            **{name: value for name, value in os.environ.items() if not name.startswith("URING_")},
            "PYTHONPATH": str(SOURCE),
            "XDG_CONFIG_HOME": str(self.folder / "settings"),
        }
        self.nodes = {}

    def address(self, node_id):
        return f"127.0.0.{node_id}:{self.port}"

    def uring(self, *words, code=0):
        done = subprocess.run(
            [sys.executable, "-m", "uring", f"--timeout={WAIT_SECONDS}", *words],
            cwd=self.folder,
            env=self.environment,
            capture_output=True,
            text=True,
        )
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout

    def start(self, node_id):
        """Start a node from a copy of its folder, as on another machine."""
        copy = self.folder / f"machine {node_id}: etc"
        shutil.copytree(self.cluster / f"node-{node_id}", copy, dirs_exist_ok=True)
        with (self.folder / f"{node_id}.log").open("a") as log:
            words = [sys.executable, "-m", "twisted", "uring", "--config", str(copy / "uring.toml")]
            node = subprocess.Popen(words, cwd="/", env=self.environment, stdout=log, stderr=log)
        self.addCleanup(node.wait)
        self.addCleanup(node.kill)
        self.nodes[node_id] = node
        return copy

    def stop(self, node_id):
        self.nodes[node_id].send_signal(signal.SIGTERM)
        self.nodes[node_id].wait(WAIT_SECONDS)

    def client(self, *ids, token=None):
        admin = self.cluster / "admin"
        token = token or (admin / "token").read_text().strip()
        endpoints = [f"https://{self.address(each)}" for each in ids]
        client = Client(*endpoints, ca=admin / "ca.pem", token=token, timeout=WAIT_SECONDS)
        self.addCleanup(client.close)
        return client

    def voters(self):
        return [each["id"] for each in self.client(2).cluster() if each["voter"]]

    def serial(self, node_id):
        context = ssl.create_default_context(cafile=self.cluster / "admin" / "ca.pem")
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        plain = socket.create_connection((f"127.0.0.{node_id}", self.port))
        with context.wrap_socket(plain, server_hostname="lb.example") as secure:
            return secure.getpeercert()["serialNumber"]

    def test_a_client_connects_with_its_generated_certificate(self):
        printed = self.uring("init", self.address(1), "--client=app", "--require-certificates")
        self.start(1)
        wait_until(lambda: "serves at" in (self.folder / "1.log").read_text())
        self.uring(*re.search(r"uring (token add .*)", printed)[1].split())
        self.environment["URING_SETTINGS"] = str(self.cluster / "client-app" / "config.toml")
        self.uring("put", "greeting", "hello")
        self.assertIn("hello", self.uring("get", "greeting"))

    def test_life_of_a_cluster(self):
        self.uring("init", *map(self.address, (1, 2, 3)), "--name=lb.example", "--valid-for=3d")
        copies = {node_id: self.start(node_id) for node_id in (3, 2)}
        wait_until(lambda: "serves at" in (self.folder / "2.log").read_text())
        report = json.loads(self.uring("doctor", code=8))
        (waiting,) = (each for each in report["findings"] if each["subject"].startswith("node 2"))
        self.assertIn(f"these nodes do not answer: {self.address(1)}", waiting["next"][0])
        copies[1] = self.start(1)
        self.uring("put", "greeting", "hello")
        self.assertRaises(Unauthorized, self.client(1, token="0.wrong").get, "greeting")
        wait_until(lambda: self.voters() == [1, 2, 3])

        findings = json.loads(self.uring("doctor", code=8))["findings"]
        expiring = [each["text"] for each in findings if each["name"] == "certificate-expires"]
        self.assertEqual(expiring, ["a certificate expires in 3 days"] * 3)
        old = self.serial(2)
        self.uring("init", "--renew")
        shutil.copy(self.cluster / "node-2" / "node.pem", copies[2])
        wait_until(lambda: self.serial(2) != old)

        printed = self.uring("init", "--add", self.address(4))
        self.start(4)
        wait_until(lambda: "is connected" in (self.folder / "4.log").read_text())
        self.uring(*re.search(r"uring (members add .*)", printed)[1].split())
        self.assertEqual(self.client(4).get("greeting"), "hello")

        # Neither a removed member nor a removed token comes back, and no second cluster begins.
        admin = self.client(2)
        (initial,) = admin.tokens()
        token = admin.add_token("admin", "new")["token"]
        admin.remove_token(initial["id"])
        (self.cluster / "admin" / "token").write_text(token)
        admin = self.client(2)
        self.stop(1)
        admin.remove_member(1)
        shutil.rmtree(copies[1] / "data")
        self.start(1)
        wait_until(lambda: "waiting to be added" in (self.folder / "1.log").read_text())
        time.sleep(1)
        self.assertEqual(self.voters(), [2, 3, 4])
        admin.add_member(1, self.address(1))
        admin.transfer(1)
        self.assertEqual([each["name"] for each in self.client(1).tokens()], ["new"])
