"""Clients, their witness and the command outlive the nodes that they were given."""

import os
import signal
import sys
from unittest.mock import patch

from contrib import RaftClient
from contrib.cluster import free_ports
from tests.end_to_end.base import CommandTestCase, Running
from tests.platforms.features import needs_witness
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client import Client

LONG_TTL = 600
HOLDER = f"""
import os, sys, time
from uring.client.sync import Client
with Client(sys.argv[1]).lock("held", ttl={LONG_TTL}, witness=True):
    print(os.getpid(), flush=True)
    time.sleep({LONG_TTL})
"""


@slow
class FollowingTests(CommandTestCase):
    async def setUp(self):
        super().setUp()
        (self.first,) = (await self.formed(1)).servers
        self.endpoints = self.first.address
        self.token = None

    def client(self, endpoint, **options):
        client = Client(endpoint, **{"timeout": WAIT_SECONDS, "token": self.token, **options})
        self.addCleanup(client.close)
        return client

    async def replace_the_node(self):
        """Return a client of the new member.  The removed node keeps running."""
        (port,) = free_ports(1)
        self.server(2, port, [self.first.address]).start()
        self.clients.append(RaftClient(port, host="127.0.0.1", node_id=2, reactor=self.reactor))
        await self.clients[-1].wait_until_up()
        old = self.client(self.first.address, retry=False)
        new = self.client(f"127.0.0.1:{port}", retry=False)

        async def done(change, node_id):
            await change(node_id)
            return True

        await self.until(lambda: done(old.add_member, 2))
        await self.until(lambda: done(new.remove_member, 1))
        return self.client(f"127.0.0.1:{port}")

    async def test_an_idle_client_whose_token_has_prefixes_follows_a_member_added_later(self):
        self.token = (await self.client(self.endpoints).add_token("admin"))["token"]
        limited = await self.client(self.endpoints).add_token("write", prefixes=["app/"])
        client = self.client(self.endpoints, token=limited["token"])
        await client.put("app/key", "before")
        successor = await self.replace_the_node()
        await self.first.die()
        await client.put("app/key", "after")
        self.assertEqual(await successor.get("app/key"), "after")

    async def test_the_command_follows_a_removed_node_unless_the_token_is_not_for_the_member(self):
        self.token = (await self.client(self.endpoints).add_token("admin"))["token"]
        file = self.directory / "token"
        file.write_text(self.token)
        successor = await self.replace_the_node()
        await self.uring("--token-file", str(file), "put", "key", "value")
        self.assertEqual(await successor.get("key"), "value")
        self.assertIn("admin", await self.uring("--token-file", str(file), "token", "list"))
        settings = self.directory / "settings.toml"
        settings.write_text(f'endpoints = ["{self.endpoints}"]\ntoken-file = "{file}"\n')
        self.enterContext(patch.dict(os.environ, URING_SETTINGS=str(settings)))
        await self.uring("get", "key", code=4, warns="not a member")

    @needs_witness
    async def test_the_witness_revokes_a_lease_at_a_member_added_after_the_grant(self):
        holder = Running()
        command = [sys.executable, "-c", HOLDER, self.endpoints]
        self.reactor.spawnProcess(holder, sys.executable, command, self._environment())
        self.addCleanup(holder.end)
        pid = int(await holder.line())
        successor = await self.replace_the_node()
        await self.first.die()
        self.assertEqual(len(await successor.all_locks()), 1)
        os.kill(pid, signal.SIGKILL)

        async def is_released():
            return not await successor.all_locks()

        await self.until(is_released)
