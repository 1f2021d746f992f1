"""Backups that a process takes from time to time, and a new cluster from the newest of them."""

import socket
import sys

from twisted.internet.utils import getProcessOutputAndValue

from contrib import RaftClient
from contrib.cluster import free_ports
from tests.end_to_end.base import CommandTestCase, ProcessTestCase
from tests.selection import slow
from uring.cli import exit_codes
from uring.server.recovery.restore import check


@slow
class CommandTests(CommandTestCase):
    """``uring backup``, as a regular job uses it: always with the same file."""

    async def test_same_file(self) -> None:
        """Only a whole backup that is at least as new, of the same cluster, replaces another."""
        cluster = await self.shared(1)
        ours = cluster.servers[0].address
        stranger = self.server(7, free_ports(1)[0], [])
        foreign = self.server(8, free_ports(1)[0], [], bootstrap=True)
        dead = f"127.0.0.1:{free_ports(1)[0]}"
        for server in (stranger, foreign):
            server.start()
            client = RaftClient(server.port, host="127.0.0.1", reactor=self.reactor)
            self.clients.append(client)
            await client.wait_until_up()
        await self.leader(self.clients[-1])
        path = self.directory / "a.backup"
        self.endpoints = f"{dead},{stranger.address},{ours}"
        await self.uring("backup", str(path))
        first = check(path)
        await cluster.clients[0].put("key", "value")
        await self.uring("backup", str(path))
        newer = check(path)
        self.assertGreater(newer.index, first.index)
        kept = path.read_bytes()
        for endpoints, code in {
            dead: exit_codes.UNAVAILABLE,
            stranger.address: exit_codes.UNAVAILABLE,
            foreign.address: exit_codes.CONFLICT,
        }.items():
            self.endpoints = endpoints
            await self.uring("backup", str(path), code=code)
            self.assertEqual(path.read_bytes(), kept)
        self.assertEqual([each.name for each in self.directory.glob("*a.backup*")], [path.name])
        await self.uring("backup", "--force", str(path))
        self.assertNotEqual(check(path).cluster, newer.cluster)

    async def test_what_was_there(self) -> None:
        """A damaged backup is replaced; a file that is none is not."""
        cluster = await self.shared(1)
        self.endpoints = cluster.servers[0].address
        path = self.directory / "a.backup"
        await self.uring("backup", str(path))
        path.write_bytes(path.read_bytes()[:-1])
        path.chmod(0o640)
        await self.uring("backup", str(path))
        check(path)
        self.assertEqual(path.stat().st_mode & 0o777, 0o640)
        path.write_text("important")
        await self.uring("backup", str(path), code=exit_codes.BAD_USE)
        self.assertEqual(path.read_text(), "important")
        await self.uring("backup", "--force", str(path))
        check(path)

    async def test_node_that_hangs(self) -> None:
        """A node that accepts the connection and says nothing costs its timeout, and no more."""
        cluster = await self.shared(1)
        with socket.socket() as silent:
            silent.bind(("127.0.0.1", 0))
            silent.listen()
            hangs = f"127.0.0.1:{silent.getsockname()[1]}"
            self.endpoints = f"{hangs},{cluster.servers[0].address}"
            await self.uring("--timeout", "5", "backup", str(self.directory / "a.backup"))


class BackupTests(ProcessTestCase):
    """--backup-dir, --backup-interval-s, --backup-keep."""

    @slow
    async def test_restored(self) -> None:
        """The newest backup has all that was written before it; older ones go; it restores."""
        place = self.directory / "backups"
        place.mkdir()
        (port,) = free_ports(1)
        options = ["--backup-dir", str(place), "--backup-interval-s", "1", "--backup-keep", "2"]
        server = self.server(1, port, [], bootstrap=True, options=options)
        server.start()
        client = RaftClient(port, host="127.0.0.1", reactor=self.reactor)
        self.clients.append(client)
        await client.wait_until_up()
        await self.leader(client)
        for number in range(50):
            await client.put(f"key {number}", "v" * 1000)
        written = (await client.status())["revision"]
        names: set[str] = set()

        async def taken() -> bool:
            names.add((await client.status())["backup"]["last"])
            return len(names) >= 5

        await self.until(taken)
        self.assertEqual((await client.status())["faults"], [])
        await server.die()
        found = sorted(path for path in place.iterdir() if not path.name.startswith("."))
        self.assertEqual(len(found), 2)
        restored = self.directory / "raft-leveldb-7"
        (port,) = free_ports(1)
        words = ["-m", "uring", "restore", "--id", "7", "--advertise", f"127.0.0.1:{port}"]
        words += ["--data-dir", str(restored), str(found[-1])]
        out, err, code = await getProcessOutputAndValue(
            sys.executable, words, env={"PYTHONPATH": ":".join(sys.path)}
        )
        self.assertEqual(code, 0, (out, err))
        again = self.server(7, port, [])
        again.start()
        client = RaftClient(port, host="127.0.0.1", reactor=self.reactor)
        self.clients.append(client)
        await client.wait_until_up()
        await self.leader(client)
        self.assertEqual(await client.get("key 49"), "v" * 1000)
        self.assertGreater((await client.status())["revision"], written)
