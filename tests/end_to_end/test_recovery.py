"""A cluster whose quorum is lost for good, and the new cluster that one survivor founds."""

import sys
import time

from twisted.internet.utils import getProcessOutputAndValue

from contrib import RaftClient
from contrib.cluster import free_ports
from tests.end_to_end.base import ProcessTestCase
from tests.selection import slow
from uring.core.keyspace.successor_revision import clock_revision
from uring.errors import PreconditionFailed


class RecoveryTests(ProcessTestCase):
    """``uring recover``."""

    @slow
    async def test_new_members(self) -> None:
        """The new cluster survives the loss of one member, and old revisions match nothing."""
        cluster = await self.formed(3)
        before = await cluster.clients[0].rest.put("key", "old")
        survivor = cluster.servers[0]
        for server in cluster.servers:
            await server.die()
        highest = clock_revision(time.time())  # the lost members cannot have got any further
        words = [
            "-m",
            "uring",
            "recover",
            "--id",
            "1",
            "--data-dir",
            str(survivor.data_dir),
            "--yes",
        ]
        out, err, code = await getProcessOutputAndValue(
            sys.executable, words, env={"PYTHONPATH": ":".join(sys.path)}
        )
        self.assertEqual(code, 0, (out, err))
        survivor.bootstrap = False
        survivor.start()
        clients = [cluster.clients[0]]
        for node_id, port in enumerate(free_ports(2), 4):
            self.server(node_id, port, [survivor.address]).start()
            clients.append(RaftClient(port, host="127.0.0.1", reactor=self.reactor))
            self.clients.append(clients[-1])
        for client in clients:
            await client.wait_until_up()
        await self.leader(clients[0])
        for node_id in (4, 5):
            await clients[0].rest.add_member(node_id)
        after = await clients[0].rest.put("key", "new")
        await survivor.die()
        await self.leader(*clients[1:], after=1)
        rest = clients[1].rest
        self.assertEqual(await rest.get("key"), "new")
        self.assertEqual(set(await rest.members()), {1, 4, 5})
        self.assertGreater(after, max(before, highest))
        with self.assertRaises(PreconditionFailed):
            await rest.put("key", "stale", revision=before)
