"""``uring members`` reports what has really happened to the cluster."""

import shutil

from tests.end_to_end.base import CommandTestCase, free_ports
from tests.selection import slow


@slow
class MembersTests(CommandTestCase):
    async def test_adding_a_learner_succeeds_with_a_warning(self):
        cluster = await self.formed(1, "--request-timeout-ms=1500")
        self.endpoints = cluster.servers[0].address
        await self.uring("members", "remove", "1", code=3, warns="only member")
        (port,) = free_ports(1)
        added = await self.json("members", "add", "2", f"127.0.0.1:{port}", warns="promote 2")
        self.assertEqual(added, {"id": 2, "voter": False})

    async def test_wiped_member_must_be_removed_first_and_any_endpoint_can_remove_itself(self):
        cluster = await self.formed(3)
        first, _, third = cluster.servers
        self.endpoints = first.address
        await third.die()
        await self.leader(*cluster.clients[:2], after=3)
        await self.uring("members", "add", "3", warns="does not answer")
        shutil.rmtree(third.data_dir)
        third.start()
        await self.until(cluster.clients[2].status)
        for command in ("add", "promote"):
            await self.uring("members", command, "3", code=3, warns="members remove 3")
        await self.uring("members", "remove", "3")
        await self.uring("members", "add", "3", third.address)
        await self.uring("members", "remove", "1")
        self.endpoints = third.address
        self.assertEqual([each["id"] for each in await self.json("members")], [2, 3])
