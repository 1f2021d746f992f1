"""The checks of the nodes, for both Compose and Kubernetes."""

import signal
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from attrs import define
from cryptography import x509

from contrib import ROOT
from tests.long.containers.engine import PATIENCE, Container, Engine
from tests.support.waiting import wait_until

WRITER = """
import itertools, os, signal, time
from uring.client.sync import Client

stop = []
signal.signal(signal.SIGTERM, lambda *_: stop.append(True))
with Client() as client, client.lock("writer") as lock:
    for count in itertools.count():
        if stop:
            break
        lock.put(f"written/{count}", "x")
        print("wrote", count, flush=True)
        time.sleep(0.05)
    assert len(list(client.keys("written/"))) == count
"""


def uring(*words, **variables):
    """Run the command on the host."""
    command = [Path(sys.executable).with_name("uring"), *words]
    return subprocess.run(command, cwd=ROOT, env=variables, check=True, stdout=subprocess.PIPE)


def passed(text):
    print(f"ok  {text}", flush=True)


@define
class Cluster:
    engine: Engine
    folder: Path
    nodes: list[Container]
    is_ready: Callable[[Container], bool]
    """The probe of the files."""

    def admin(self, *words, node=1):
        """Run the command uring in a container, as the documents do."""
        token = (self.folder / "admin/token").read_text()
        command = ["sh", "-c", 'read URING_TOKEN; export URING_TOKEN; exec uring "$@"', "sh"]
        return self.nodes[node - 1].execute(*command, *words, stdin=token).stdout

    def wait(self, *nodes):
        for node in nodes or self.nodes:
            wait_until(lambda node=node: self.is_ready(node), f"see {node.log}", PATIENCE)

    def expect_data(self):
        for number in range(1, len(self.nodes) + 1):
            assert "hello" in self.admin("get", "greeting", node=number)

    def wait_for_voters(self):
        for number in range(2, len(self.nodes) + 1):
            self.admin("members", "promote", str(number))

    def wait_until_listening(self, *nodes):
        for node in nodes:
            wait_until(lambda node=node: self._certificate(node), f"see {node.log}", PATIENCE)

    def expect_waiting(self, *nodes):
        self.wait_until_listening(*nodes)
        time.sleep(5)
        assert not any(self.is_ready(each) or each.process.poll() is not None for each in nodes)

    def form(self, order):
        """Start the nodes in this order.  Their names resolve only when all of them run."""
        for number in order:
            self.nodes[number - 1].start(resolves=False)
            time.sleep(1)
        self.expect_waiting(*self.nodes)
        for node in self.nodes:
            node.publish()
        self.wait()
        self.wait_for_voters()
        self.admin("put", "greeting", "hello")
        passed(f"the nodes form a cluster in the order {order}, with names that resolve late")

    def restart_all(self):
        self.stop(signal.SIGKILL)
        for node in self.nodes:
            node.start()
        self.wait()
        self.expect_data()
        passed("all nodes restart at new addresses")

    def restart_in_turn(self, name, before_stop=lambda node: None, pause=0):
        files = self.engine.folder / f"{self.folder.name}-program"
        files.mkdir()
        (files / "ca.pem").write_bytes((self.folder / "admin/ca.pem").read_bytes())
        variables = {
            "URING_ENDPOINTS": f"https://{name}:8080",
            "URING_CA": "/program/ca.pem",
            "URING_TOKEN": self.admin("token", "add", "app", "--role", "write", "--text").strip(),
        }
        writer = Container(self.engine, files.name, [], variables, [(files, "/program", True)])
        writer.start(["python", "-c", WRITER])
        wait_until(lambda: "wrote" in writer.log.read_text(), f"see {writer.log}", PATIENCE)
        for node in reversed(self.nodes):
            before_stop(node)
            assert node.stop() in (0, -signal.SIGTERM), f"see {node.log}"
            node.start()
            self.wait(node)
            time.sleep(pause)
        assert writer.process.poll() is None, f"see {writer.log}"
        assert writer.stop() == 0, f"see {writer.log}"
        count = writer.log.read_text().count("wrote")
        passed(f"a rolling restart loses neither the lock nor one of {count} writes")

    def renew(self, deliver=lambda: None):
        before = [self._certificate(each) for each in self.nodes]
        uring("init", "--renew", "--no-settings", "--dir", self.folder)
        deliver()
        for node, old in zip(self.nodes, before, strict=True):
            wait_until(lambda n=node, old=old: self._certificate(n) not in (old, None), "renewal")
        passed("the nodes use renewed certificates without a restart")

    def add_again(self, number, at):
        for verb in ("remove", "add"):
            self.admin("members", verb, str(number), node=at)
        self.wait(self.nodes[number - 1])

    def lose_volume(self):
        first = self.nodes[0]
        first.stop(signal.SIGKILL)
        first.lose_data()
        first.start()
        self.expect_waiting(first)
        self.add_again(1, at=2)
        self.expect_data()
        passed("node 1 waits on an empty volume until it is added again")

    def backup(self):
        """Return the path of a backup in the container of node 1."""
        self.admin("backup", "/backups/test.backup")
        return "/backups/test.backup"

    def start_restored(self):
        """Start all nodes, of which only the first has data."""
        for node in self.nodes:
            node.start()
        self.wait(self.nodes[0])
        self.wait_until_listening(*self.nodes)
        for number, node in enumerate(self.nodes[1:], 2):
            self.admin("members", "add", str(number), f"{node.names[0]}:8080")
        self.wait()
        self.expect_data()
        passed("a backup is restored")

    def stop(self, number=signal.SIGTERM):
        for node in self.nodes:
            node.stop(number)

    def _certificate(self, node):
        context = ssl.create_default_context(cafile=self.folder / "admin/ca.pem")
        try:
            with (
                socket.create_connection((node.address, 9080), 5) as plain,
                context.wrap_socket(plain, server_hostname="uring") as secure,
            ):
                return x509.load_der_x509_certificate(secure.getpeercert(True))
        except OSError:
            return None
