"""A WebSocket session that is sent all at once, as websocat does with pasted text."""

import json

from twisted.internet.threads import deferToThread
from websockets.sync.client import connect

from contrib.cluster import free_ports
from tests.end_to_end.base import REQUEST_SECONDS
from tests.end_to_end.partition_workers import WorkerTestCase
from tests.selection import slow
from tests.support.etcd import shared_etcd
from tests.support.waiting import WAIT_SECONDS
from uring.client import Client

SESSION = """\
{"Select": {"rid": 0, "protocol": "KV"}}

{"Get": {"rid": 1, "key": "pasted"}}

{"Put": {"rid": 2, "key": "pasted", "store": "first"}}
{"Get": {"rid": 3, "key": "pasted"}}

{"Put": {"rid": 4, "key": "pasted", "store": "second"}}
{"Delete": {"rid": 5, "key": "pasted"}}
{"Get": {"rid": 6, "key": "pasted"}}

{"Select": {"rid": 0, "protocol": "MRing"}}
{"GetSize": {"rid": 7}}
{"SetSize": {"rid": 8, "size": 8}}
{"GetSize": {"rid": 9}}
"""
KEY_REPLIES = [
    (404, None),
    (201, None),
    (200, "first"),
    (201, "first"),
    (200, "second"),
    (404, None),
]
RING_REPLIES = [(404, None), (200, 8), (200, 8)]


def paste(address):
    """Return the code and the data of each reply, in the order of the commands."""
    with connect(f"ws://{address}/uring") as socket:
        for line in SESSION.splitlines(keepends=True):
            socket.send(line)
        messages = [json.loads(socket.recv(REQUEST_SECONDS)) for _ in range(SESSION.count("rid"))]
    replies = {each["rid"]: (each["code"], each["data"]) for each in messages if "code" in each}
    return [replies.get(rid) for rid in range(1, 10)]


class PastedSessionTests(WorkerTestCase):
    @slow
    async def test_follower_and_leader_answer_in_the_order_of_the_commands(self):
        cluster = await self.formed(3)
        leader = await self.leader(*cluster.clients)
        follower = next(each for each in cluster.clients if each.node_id != leader)
        replies = await deferToThread(paste, follower.rest.address)
        self.assertEqual(replies, KEY_REPLIES + RING_REPLIES)
        replies = await deferToThread(paste, cluster.clients[leader - 1].rest.address)
        self.assertEqual(replies[:6], KEY_REPLIES)

    @slow
    async def test_gateway_to_etcd_answers_in_the_order_of_the_commands(self):
        address = f"127.0.0.1:{free_ports(1)[0]}"
        engine = f"--engine=etcd://{shared_etcd().endpoint}/pasted"
        self.start("-m", "twisted", "uring", engine, f"--endpoint={address}")
        async with Client(address, reactor=self.reactor, timeout=WAIT_SECONDS) as client:
            await client.get("ready")
        self.assertEqual(await deferToThread(paste, address), KEY_REPLIES + RING_REPLIES)
