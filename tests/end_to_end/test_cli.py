"""The command line client against a real node: its output, and its exit codes."""

import json
import os
import sys

from twisted.internet.defer import Deferred

from contrib import SOURCE
from contrib.cluster import free_ports
from tests.end_to_end.base import CommandTestCase, Running
from tests.selection import slow
from tests.support.nodes import FROM_REVISION_1
from tests.support.waiting import WAIT_SECONDS
from uring.client import Client
from uring.core.recipes.values import to_json
from uring.errors import Unauthorized


class CommandTests(CommandTestCase):
    @slow
    async def test_commands(self) -> None:
        """Keys, members and the ring, by a client that is told of a dead node first."""
        cluster = await self.formed(1, FROM_REVISION_1)
        (dead,) = free_ports(1)
        self.endpoints = f"127.0.0.1:{dead},{cluster.servers[0].address}"
        await self.uring("put", "beep", "boop")
        self.assertEqual(await self.uring("get", "beep"), "boop\n")
        item = {"key": "beep", "value": "boop", "created": 2, "revision": 2, "lease": 0}
        self.assertEqual(await self.json("get", "beep"), item)
        await self.uring("cas", "beep", "snot", "--check", "boop")
        await self.uring("cas", "beep", "snot", code=3)
        self.assertEqual(await self.uring("del", "beep"), "snot\n")
        await self.uring("del", "beep", code=1)
        await self.uring("get", "beep", code=1)

        await self.uring("ring", "size", code=1)
        await self.uring("ring", "add", "n1", code=3)
        self.assertEqual(await self.uring("ring", "size", "8"), "8\n")
        await self.uring("ring", "add", "n1")
        self.assertEqual(
            await self.uring("ring", "add", "n2"),
            "node  load  vnodes\nn1       4  0-3\nn2       4  4-7\n",
        )
        await self.uring("ring", "remove", "n9", code=1)

        (member,) = await self.json("members")
        self.assertEqual((member["id"], member["voter"]), (1, True))
        self.assertIn("leader", await self.uring("members"))
        await self.uring("members", "add", "7", code=3)
        await self.uring("members", "remove", "7", code=1)

    @slow
    async def test_services(self) -> None:
        """Conditions, lists, transactions, and leases."""
        cluster = await self.formed(1, FROM_REVISION_1)
        self.endpoints = cluster.servers[0].address
        stored = await self.json("put", "a/1", "x")
        self.assertEqual(stored, {"key": "a/1", "revision": 2, "lease": 0})
        await self.uring("put", "a/1", "y", "--if-absent", code=3)
        await self.uring("put", "a/1", "y", "--if-revision", "7", code=3)
        await self.uring("put", "a/1", "y", "--if-revision", "2")
        await self.uring("del", "a/1", "--if-revision", "2", code=3)
        lease = (await self.uring("lease", "grant", "60")).strip()
        await self.uring("put", "a/2", "z", "--lease", lease)
        self.assertEqual(await self.uring("lease", "show", lease), "a/2\n")
        self.assertEqual(await self.uring("lease", "keep-alive", lease), "60\n")
        self.assertEqual(await self.uring("list", "--keys", "a/"), "a/1\na/2\n")
        row = (await self.uring("list", "a/")).splitlines()[1]
        self.assertEqual(row, f"a/1         3  {'-':>{max(5, len(lease))}}  y")
        await self.uring("lease", "revoke", lease)
        await self.uring("get", "a/2", code=1)
        await self.uring("lease", "keep-alive", lease, code=1)
        body = self.directory / "txn.json"
        body.write_text(
            '{"compare": [{"key": "a/1", "target": "revision", "to": 3}],'
            ' "then": [{"Put": {"key": "a/1", "store": "t"}}]}'
        )
        done = json.loads(await self.uring("txn", str(body)))
        self.assertTrue(done["succeeded"])
        await self.uring("txn", str(body), code=3)
        self.assertEqual(await self.uring("get", "a/1", "--revision", "2"), "x\n")
        found = await self.json("list", "--revision", "5")
        self.assertEqual((found["key"], found["value"]), ("a/1", "y"))
        await self.uring("get", "a/1", "--revision", "99", code=3)
        told = await self.uring("watch", "a/", "--from", "1", "--count", "2", "--json")
        self.assertEqual([json.loads(line)["revision"] for line in told.splitlines()], [2, 3])
        told = await self.uring("watch", "a/", "--from", "1", "--count", "2")
        self.assertEqual(told, "     2  put  a/1  x\n     3  put  a/1  y\n")
        body.write_text("[]")
        await self.uring("txn", str(body), code=2)

    async def test_temporary_keys(self) -> None:
        """A key with a TTL has a lease of that time; one that is not stored leaves no lease."""
        cluster = await self.shared(1)
        client, self.endpoints = cluster.clients[0].rest, cluster.servers[0].address
        lease = (await self.json("put", "a", "1", "--ttl", "60"))["lease"]
        self.assertEqual(await client.lease_ttl(lease), 60.0)
        self.assertEqual(await client.lease_keys(lease), ["a"])
        await self.uring("put", "a", "2", "--ttl", "60", "--if-absent", code=3)
        await self.uring("lease", "show", str(lease + 1), code=1)
        await self.uring("put", "a", "2", "--ttl", "60", "--lease", str(lease), code=2)

    @slow
    async def test_transfer(self) -> None:
        """Keys go through a file unchanged, whatever their bytes, and however many there are."""
        cluster = await self.formed(1)  # the import raises its revision
        client, self.endpoints = cluster.clients[0].rest, cluster.servers[0].address
        values: dict[str, str | bytes] = {f"many/{n:04}": f"\u00fc\n{n}" for n in range(1100)}
        values |= {"bytes": b"\xff\x00\n", "empty": "", "large": "\x01" * 2**19}
        file = self.directory / "keys.jsonl"
        lines = [json.dumps({"key": key, "value": to_json(value)}) for key, value in values.items()]
        file.write_text("\n".join([*lines, '{"key": "leased", "value": "x", "ttl": 60}\n']))
        note = "fencing tokens may be lower"
        self.assertEqual(await self.uring("import", str(file)), "1104 keys stored\n")
        found = {item.key: item.value async for item in client.keys("")}
        self.assertEqual(found, {**values, "leased": "x"})
        exported = await self.uring("export")
        self.assertEqual(len(exported.splitlines()), 1104)
        self.assertIn('{"key":"leased","value":"x","ttl":60.0}\n', exported)
        self.assertEqual(await self.uring("del", "many/", "--prefix"), "1100 keys deleted\n")
        await self.uring("del", "many/", "--prefix", code=1)
        file.write_text(exported)
        self.assertEqual(await self.json("import", str(file), warns=note), {"stored": 1104})
        self.assertEqual({item.key: item.value async for item in client.keys("")}, found)
        self.assertEqual(len((await self.uring("export", "many/000")).splitlines()), 10)
        file.write_text('{"key": "new", "value": "1"}\n{"key": "new"}\n')
        await self.uring("import", str(file), code=2)
        self.assertEqual(await client.get("new"), "1")

    @slow
    async def test_ring_plans(self) -> None:
        """A change of the ring is looked at, then done exactly so, or refused."""
        cluster = await self.formed(1)
        self.endpoints = cluster.servers[0].address
        await self.uring("ring", "size", "8")
        empty, plan = await self.uring("ring"), self.directory / "plan"
        out = await self.uring("ring", "plan", "--add", "n1", "--add", "n2:3:b", "--out", str(plan))
        self.assertIn("n2         0      6", out)
        self.assertEqual(await self.uring("ring"), empty)
        self.assertIn("n2       6", await self.uring("ring", "commit", str(plan)))
        await self.uring("ring", "commit", str(plan), code=3)
        whole = self.directory / "whole"
        change = ("--weight", "n1=3", "--zone", "n1=a")
        planned = await self.uring("-o", "json", "ring", "plan", *change)
        self.assertEqual(json.loads(planned)["loads"]["after"], {"n1": 4, "n2": 4})
        self.assertEqual(json.loads(planned)["moves"], 2)
        whole.write_text(planned)
        self.assertIn("n1       4", await self.uring("ring", "commit", str(whole)))
        self.assertIn("2 vnodes move", await self.uring("ring", "plan", "--weight", "n1=1"))
        await self.uring("ring", "plan", "--remove", "n9", code=1)
        for wrong in ((), ("--weight", "n1"), ("--weight", "n1=0"), ("--add", "n3:x")):
            await self.uring("ring", "plan", *wrong, code=2)
        for junk in ("[]", "{", '{"plan": 1}'):
            whole.write_text(junk)
            await self.uring("ring", "commit", str(whole), code=2)
        await self.uring("members", "promote", "7", code=1)
        await self.uring("members", "promote", "1")

    @slow
    async def test_bench(self) -> None:
        """A load is bounded, measured, and leaves nothing; a dead endpoint is passed over."""
        cluster = await self.shared(1)
        (dead,) = free_ports(1)
        self.endpoints = f"127.0.0.1:{dead},{cluster.servers[0].address}"
        await self.uring("put", "uring-bench/mine", "1")
        told = await self.json("bench", "--clients", "3", "--window", "4", "--count", "300")
        self.assertEqual(told["requests"], 300)
        self.assertEqual(told["reads"]["count"] + told["writes"]["count"], 300)
        self.assertLessEqual(told["writes"]["p50_ms"], told["writes"]["max_ms"])
        self.assertEqual(set(told["errors"]) - {"Unreachable"}, set())
        await self.uring("bench", "--clients", "1", "--seconds", "0.1", code=6)  # only a pause
        self.endpoints = cluster.servers[0].address
        await self.uring("bench", "--seconds", "5", "--reads", "0", "--size", "1000")
        self.assertEqual(await self.uring("list", "--keys"), "uring-bench/mine\n")
        self.assertEqual(await self.uring("bench", "--clean"), "0 keys removed\n")
        await self.uring("bench", "--prefix", "", code=2)
        self.endpoints = f"127.0.0.1:{dead}"
        await self.uring("bench", "--seconds", "5", code=4)

    @slow
    async def test_interrupted_bench(self) -> None:
        """Ctrl-C ends a load, and its keys are removed even so."""
        cluster = await self.shared(1)
        client, self.endpoints = cluster.clients[0].rest, cluster.servers[0].address
        running = Running()
        words = [sys.executable, "-m", "uring", "-e", self.endpoints, "bench", "--seconds", "60"]
        environment = {**os.environ, "PYTHONPATH": str(SOURCE)}
        self.reactor.spawnProcess(running, words[0], words, env=environment)

        async def begun() -> bool:
            return bool((await client.page("uring-bench/")).items)

        await self.until(begun)
        running.signal("INT")
        await running.ended
        self.assertEqual((await client.page("uring-bench/")).items, ())

    @slow
    async def test_tokens(self) -> None:
        """A cluster is closed, used by those who have a token, on any node, and opened again."""
        cluster = await self.formed(2)
        first, second = (server.address for server in cluster.servers)
        self.endpoints = first
        await self.uring("token", "add", "app", "--role", "read", code=3)
        admin, app = self.directory / "admin", self.directory / "app"
        admin.write_text(await self.uring("token", "add", "ops", "--role", "admin"))
        await self.uring("put", "p/a", "1", code=6)
        by_admin = ("--token-file", str(admin))
        words = (*by_admin, "token", "add", "app", "--role", "write", "--prefix", "p/")
        app.write_text(await self.uring(*words))
        self.endpoints = second
        await self.until_served(second, app.read_text().strip())
        await self.uring("--token-file", str(app), "put", "p/a", "1")
        await self.uring("--token-file", str(app), "put", "q/a", "1", code=6)
        for token, kind in ((app.read_text().strip(), None), ("a.b", Unauthorized)):
            client = Client(second, token=token)
            if kind is None:
                socket = await client.connect_websocket()
                await socket.select("KV")
                self.assertEqual(await socket.get("p/a"), "1")
                await socket.close()
            else:
                await self.assertFailure(Deferred.fromCoroutine(client.connect_websocket()), kind)
            await client.close()
        await self.uring("--token-file", str(app), "token", "list", code=6)
        listed = await self.uring(*by_admin, "token", "list")
        secret = app.read_text().strip().partition(".")[2]
        self.assertIn("p/", listed)
        self.assertNotIn(secret, listed)
        await self.uring(*by_admin, "backup", str(self.directory / "b"))
        for path in self.directory.rglob("*"):
            if path.is_file() and path not in (admin, app):
                self.assertNotIn(secret.encode(), path.read_bytes(), path)
        self.endpoints = first
        app_id, admin_id = (file.read_text().partition(".")[0] for file in (app, admin))
        await self.uring(*by_admin, "token", "remove", app_id)
        await self.uring(*by_admin, "token", "remove", admin_id, code=3, warns="--disable-auth")
        await self.uring(*by_admin, "token", "remove", admin_id, "--disable-auth")
        await self.until_served(second, None)
        await self.uring("--token-file", "nowhere", "get", "p/a", code=2)

    async def until_served(self, address: str, token: str | None) -> None:
        """Wait until the node there has applied that ``token`` will do, or that none is needed."""
        client = Client(address, token=token)

        async def served() -> bool:
            try:
                await client.get("p/a")
            except Unauthorized:
                return False
            return True

        await self.until(served)
        await client.close()

    @slow
    async def test_backup(self) -> None:
        """A backup of a running cluster becomes a new cluster with the same keys."""
        cluster = await self.shared(1)
        self.endpoints = cluster.servers[0].address
        await self.uring("put", "beep", "boop")
        file = str(self.directory / "a.backup")
        await self.uring("backup", file)
        await self.uring("restore", file, "--check")
        (port,) = free_ports(1)
        data = str(self.directory / "raft-leveldb-7")
        words = ("restore", file, "--id", "7", "--advertise", f"127.0.0.1:{port}")
        printed = await self.uring(*words, "--data-dir", data, warns="access tokens")
        self.assertIn("restored from a backup of cluster", printed)
        await self.uring(*words, "--data-dir", data, code=6)
        restored = self.server(7, port, [])
        restored.start()
        self.endpoints = restored.address
        async with Client(restored.address, timeout=WAIT_SECONDS) as client:
            await client.status()  # the command line does not wait for a node that starts
        self.assertEqual(await self.uring("get", "beep"), "boop\n")

    @slow
    async def test_members(self) -> None:
        """Members that do not answer are marked, whichever node is asked, also without a quorum."""
        cluster = await self.formed(3)
        addresses = [server.address for server in cluster.servers]

        async def answering() -> list[int]:
            shown = await self.json("members")
            self.assertEqual([each["id"] for each in shown], [1, 2, 3])
            return [each["id"] for each in shown if each["answers"]]

        self.endpoints = addresses[1]
        self.assertEqual(await answering(), [1, 2, 3])
        await cluster.servers[0].die()
        self.endpoints = f"{addresses[0]},{addresses[2]}"
        self.assertEqual(await answering(), [2, 3])
        cluster.servers[1].signal("STOP")
        self.endpoints = ",".join(addresses)
        self.assertEqual(await answering(), [3])
        self.endpoints = addresses[0]
        await self.uring("members", code=4)

    @slow
    async def test_unreachable(self) -> None:
        """Where no node answers nothing was done, and the exit code says so."""
        (dead,) = free_ports(1)
        self.endpoints = f"127.0.0.1:{dead}"
        await self.uring("put", "a", "1", code=4)
        await self.uring("status", code=4)
