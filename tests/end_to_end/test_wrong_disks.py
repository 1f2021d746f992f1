"""A real node that is started with an older copy of its data directory, or loses it."""

import shutil

from tests.end_to_end.base import CommandTestCase
from tests.selection import slow


@slow
class WrongDiskTests(CommandTestCase):
    async def test_older_copy(self):
        """It says one line, stays for the doctor, and serves again with its own directory."""
        cluster = await self.formed(3)
        server, client = cluster.servers[2], cluster.clients[2]
        self.endpoints = cluster.servers[0].address
        path, copy, own = server.data_dir, self.directory / "copy", self.directory / "own"

        async def serves():
            return not (await client.status())["unavailable"]

        async def has_diverged():
            return (await client.status())["fault_codes"] == ["diverged"]

        await server.stop()
        shutil.copytree(path, copy)
        server.start()
        await self.uring("put", "beep", "boop")
        await self.until(serves)
        await self.uring("-e", server.address, "put", "beep", "later")
        await self.uring("-e", server.address, "get", "beep")
        await server.stop()
        shutil.move(path, own)
        shutil.move(copy, path)
        server.start()
        await self.until(has_diverged)
        findings = (await self.json("doctor", code=8))["findings"]
        self.assertEqual(findings[0]["name"], "wrong-disk")
        await server.stop()
        said = [line for line in server.output().splitlines() if "compare the members" in line]
        self.assertEqual(len(said), 1)
        self.assertNotIn("Traceback", server.output())
        shutil.move(path, copy)
        shutil.move(own, path)
        server.start()
        await self.until(serves)

    async def test_a_node_exits_if_its_directory_disappears(self):
        (server,) = (await self.formed(1)).servers
        shutil.move(server.data_dir, self.directory / "elsewhere")
        self.assertEqual(await server.ended(), 1)
        self.assertIn("is mounted", server.output())
        self.assertNotIn("Traceback", server.output())
