"""The fixture uring_node, in a run of pytest."""

import os
import subprocess
import sys
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS
from uring.client.sync import Client
from uring.testing.node import fresh_node

USED = f"""
import pytest
from uring.client.sync import Client, LockLost
from uring.errors import Unavailable

@pytest.mark.parametrize("turn", range(2))
def test_empty(uring_node, turn):
    with Client() as client:
        assert list(client.keys()) == []
        client.put("a", "1")
        with uring_node.unreachable(), pytest.raises(Unavailable):
            Client(uring_node.endpoint, retry=False).get("a")
        assert client.get("a") == "1"

def test_take_away(uring_node):
    with Client(uring_node.endpoint) as client:
        with pytest.raises(LockLost), client.lock("jobs") as lock:
            uring_node.take_away("jobs")
            assert lock.wait_lost({WAIT_SECONDS})
"""
SHOP = """
import asyncio, multiprocessing, os, subprocess, sys
import pytest
import uring.client.asyncio
from uring.client.sync import Client
from uring.testing import running_node

client, in_loop = Client(), uring.client.asyncio.Client()
configured = Client(os.environ["REAL"]).follow_test_node()
explicit = Client(os.environ["REAL"])
workers, live = client.group("workers"), client.settings("", lazy=True)
loop = asyncio.new_event_loop()

def write(key):
    client.put(key, "")
    configured.put(f"{key}/configured", "")

def in_child(method, target, *args):
    child = multiprocessing.get_context(method).Process(target=target, args=args)
    child.start()
    child.join()
    assert child.exitcode == 0

def read_real():
    assert client.get("real") == configured.get("real") == "yes"

def test_before():
    read_real()
    assert dict(live) == {"real": "yes"}
    assert loop.run_until_complete(in_loop.get("real")) == "yes"
    in_child("forkserver", read_real)

@pytest.fixture(scope="module")
def earlier():
    write("earlier")

@pytest.fixture
def outer():
    yield
    write("later")

@pytest.mark.parametrize("turn", range(2))
def test_redirected(earlier, outer, uring_node, turn):
    write("own")
    assert "own" in live and "real" not in live
    loop.run_until_complete(in_loop.put("asyncio", ""))
    workers.join("a").start()
    methods = ["fork", "forkserver", "spawn"]
    for method in methods:
        in_child(method, write, method)
    subprocess.run([sys.executable, "-c", "import test_program as p; p.write('run')"], check=True)
    written = [*methods, "own", "run", *["earlier"][turn:]]
    with Client(uring_node.endpoint) as direct:
        found = {each.key for each in direct.keys() if not each.key.startswith("groups/")}
        assert found == {"asyncio", *written, *(f"{each}/configured" for each in written)}
        assert direct.group("workers").members() == ["a"]
    assert explicit.get("real") == "yes"

def test_running_node():
    with running_node() as node:
        write("thread")
        assert Client(node.endpoint).get("thread") == ""

def test_after():
    test_before()
"""
UNUSED = """
import sys

def test_imports():
    imported = {name for name in sys.modules if name.startswith("uring.")}
    assert imported == {"uring.testing", "uring.testing.pytest_plugin"}
    assert "twisted" not in sys.modules
"""


@slow
class PluginTests(SynchronousTestCase):
    def run_pytest(self, source, **variables):
        folder = Path(self.mktemp())
        folder.mkdir()
        (folder / "test_program.py").write_text(source)
        command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-p", "uring"]
        done = subprocess.run(
            command,
            cwd=folder,
            env=os.environ | variables,
            capture_output=True,
            text=True,
            timeout=TEST_SECONDS,
        )
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_the_fixture_works_in_a_pytest_project(self):
        self.run_pytest(USED)

    def test_other_cluster(self):
        """Clients from import time, other fixtures and child processes leave it alone."""
        with fresh_node() as real, Client(real.endpoint) as client:
            client.put("real", "yes")
            variables = {"URING_ENDPOINTS": real.endpoint, "URING_TOKEN": "of-the-real-cluster"}
            self.run_pytest(SHOP, REAL=real.endpoint, URING_TESTING="", **variables)
            found = client.keys()
            self.assertEqual([each.key for each in found], ["real"])

    def test_the_plugin_imports_nothing_else_if_it_is_unused(self):
        self.run_pytest(UNUSED)
