"""uring.testing: a node in the process of a test."""

import socket
import subprocess
import sys
from pathlib import Path

import treq
from twisted.trial.unittest import TestCase

from tests.platforms.features import HAS_PROCFS
from tests.selection import slow
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS
from uring.client import Client
from uring.testing import start_node

BLOCKING = f"""
import json, urllib.request
from uring.testing import running_node
for _ in range(2):
    with running_node() as node:
        body = json.dumps(dict(key="YQ==", value="MQ==", prev_kv=True)).encode()
        url = f"http://{{node.etcd}}/v3/kv/put"
        response = urllib.request.urlopen(url, body, timeout={WAIT_SECONDS})
        assert "prev_kv" not in json.load(response)
print("good")
"""


class NodeTests(TestCase):
    timeout = TEST_SECONDS

    async def test_reactor(self) -> None:
        """A node in the reactor of the test serves both APIs, and leaves nothing behind."""
        node = await start_node()
        async with Client(node.endpoint) as client:
            await client.put("a", "1")
        request = {"key": "YQ=="}
        response = await treq.post(
            f"http://{node.etcd}/v3/kv/range", json=request, persistent=False
        )
        self.assertEqual((await response.json())["kvs"][0]["value"], "MQ==")
        await node.stop()
        self.assertFalse(Path(node._directory.name).exists())

    async def test_ports_stay_reserved(self) -> None:
        """A test in another process must not get a port while the node does not listen at it."""
        node = await start_node()
        self.addCleanup(node.stop)
        await node.suspend()
        for address in (node.endpoint, node.etcd):
            with socket.socket() as other:
                self.assertRaises(OSError, other.bind, ("127.0.0.1", int(address.split(":")[1])))
        await node.resume()

    if not HAS_PROCFS:
        test_ports_stay_reserved.skip = "only Linux can reserve a port"

    @slow
    def test_a_node_works_while_time_is_frozen(self) -> None:
        frozen = f"import freezegun; freezegun.freeze_time('2030-01-01').start(){BLOCKING}"
        done = subprocess.run(
            [sys.executable, "-c", frozen], capture_output=True, text=True, timeout=WAIT_SECONDS
        )
        self.assertEqual((done.stdout, done.stderr), ("good\n", ""))

    @slow
    def test_thread(self) -> None:
        """A program without Twisted can start nodes one after the other, and ends by itself."""
        done = subprocess.run(
            [sys.executable, "-c", BLOCKING], capture_output=True, text=True, timeout=WAIT_SECONDS
        )
        self.assertEqual((done.stdout, done.stderr), ("good\n", ""))
