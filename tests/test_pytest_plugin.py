"""The fixture uring_node, in a run of pytest."""

import subprocess
import sys
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow

USED = """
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
            assert lock.wait_lost(30)
"""
UNUSED = """
import sys

def test_imports():
    assert {name for name in sys.modules if name.startswith("uring.")} == {"uring.pytest_plugin"}
    assert "twisted" not in sys.modules
"""


@slow
class PluginTests(SynchronousTestCase):
    def run_pytest(self, source):
        folder = Path(self.mktemp())
        folder.mkdir()
        (folder / "test_program.py").write_text(source)
        command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-p", "uring"]
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=120)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_used(self):
        self.run_pytest(USED)

    def test_unused(self):
        self.run_pytest(UNUSED)
