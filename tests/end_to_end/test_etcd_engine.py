"""Programs that use an etcd cluster, directly or through processes with --engine."""

import json
from typing import Any
from urllib.request import Request, urlopen

import msgspec

from contrib.cluster import free_ports
from tests.end_to_end.partition_workers import WorkerTestCase
from tests.selection import slow
from tests.support.etcd import shared_etcd
from tests.support.job_keys import given_up_keys, timer_keys
from tests.support.nodes import FROM_REVISION_1
from tests.support.waiting import WAIT_SECONDS
from uring.client import Client, LockTimeout
from uring.core.recipes.transactions import put_op
from uring.testing import start_node


class EtcdEngineTests(WorkerTestCase):
    def setUp(self) -> None:
        super().setUp()
        server = shared_etcd()
        self.etcd = f"etcd://{server.endpoint}/{self._testMethodName}"

    async def start_daemons(self, count: int = 2) -> list[Any]:
        """Start processes that serve the same data; return them, and set ``addresses``."""
        self.addresses = [f"127.0.0.1:{port}" for port in free_ports(count)]
        started = [self.start_daemon(place) for place in range(count)]
        for address in self.addresses:
            async with Client(address, reactor=self.reactor, timeout=WAIT_SECONDS) as client:
                await client.get("a")
        return started

    def start_daemon(self, place: int) -> Any:
        options = f"--engine={self.etcd}", f"--endpoint={self.addresses[place]}"
        return self.start("-m", "twisted", "uring", *options)

    @slow
    async def test_example(self) -> None:
        """The workers of the example need no node, and no job is lost or done twice."""
        await self.check_example(self.etcd)

    @slow
    async def test_restarts(self) -> None:
        """The same holds when the processes between workers and etcd are killed in turn."""
        daemons = await self.start_daemons()

        def restart(place: int) -> None:
            daemons[place].signal("KILL")
            daemons[place].ended.addCallback(lambda status: self.start_daemon(place))

        await self.check_example(*self.addresses, disturb=restart)

    @slow
    async def test_seed(self) -> None:
        """The ring and a WebSocket work as with our own nodes."""
        await self.start_daemons(1)
        async with Client(*self.addresses, reactor=self.reactor) as client:
            await client.set_ring_size(8)
            ring = await client.add_ring_node("n1")
            self.assertEqual([node.vnodes for node in ring], [tuple(range(8))])
            socket = await client.connect_websocket()
            events = socket.subscribe("mring")
            await socket.select("KV")
            self.assertIsNone(await socket.put("snot", "badger"))
            self.assertEqual(await socket.get("snot"), "badger")
            await client.add_ring_node("n2")
            event = await anext(events)
            self.assertEqual(
                event["NodeAdded"]["relocations"]["n1"]["destinations"]["n2"], [4, 5, 6, 7]
            )
            await socket.close()

    @slow
    async def test_locks(self) -> None:
        """A client that uses etcd directly and one that uses a process share their locks."""
        await self.start_daemons(1)
        async with (
            Client(self.etcd, reactor=self.reactor) as direct,
            Client(*self.addresses, reactor=self.reactor) as client,
        ):
            async with direct.lock("jobs") as lock:
                with self.assertRaises(LockTimeout):
                    await client.lock("jobs", wait=0).acquire()
                first = lock.token
            async with client.lock("jobs") as lock:
                self.assertGreater(lock.token, first)

    @slow
    async def test_steering(self) -> None:
        """The commands steer workers that use etcd directly, but need a process for that."""
        await self.start_daemons(1)
        self.endpoints = self.addresses[0]
        async with (
            Client(self.etcd, reactor=self.reactor) as direct,
            direct.partitions("my jobs", 4, balance="load") as jobs,
        ):
            await self.uring("partitions", "pause", "my jobs", "1-3")

            async def has_one():
                return [part.number for part in jobs.now] == [0]

            await self.until(has_one)
            said = await self.uring("doctor", code=8)
        self.assertIn("3 of 4 are paused", said)
        self.assertNotIn("no leader", said)
        await self.uring("-e", self.etcd, "partitions", code=2, warns="--engine")

    def metrics(self) -> dict[str, float]:
        with urlopen(f"http://{self.addresses[0]}/metrics") as response:
            lines = response.read().decode().splitlines()
        samples = (each.rpartition(" ") for each in lines if each.startswith("uring_"))
        return {name.removeprefix("uring_"): float(value) for name, _, value in samples}

    async def until_metrics(self, condition) -> None:
        async def holds():
            return condition(self.metrics())

        await self.until(holds)

    @slow
    async def test_process_exports_partitions_while_a_worker_is_the_keeper(self) -> None:
        expected = {
            'partitions{name="jobs"}': 4,
            'partition_workers{name="jobs"}': 1,
            'partitions_unserved{name="jobs"}': 0,
            'partitions_paused{name="jobs"}': 0,
        }
        async with (
            Client(self.etcd, reactor=self.reactor) as direct,
            direct.partitions("jobs", 4) as jobs,
        ):

            async def has_all():
                return len(jobs.now) == 4

            await self.until(has_all)
            await self.start_daemons(1)
            await self.until_metrics(lambda found: expected.items() <= found.items())

    @slow
    async def test_process_exports_its_role_and_the_size_and_quota_of_etcd(self) -> None:
        await self.start_daemons(1)
        await self.until_metrics(lambda found: found["quota_bytes"] == 2 << 30)
        found = self.metrics()
        self.assertEqual(found['role{role="Gateway"}'], 1)
        for name in ("data_bytes", "database_bytes", "uptime_seconds"):
            self.assertGreater(found[name], 0, name)

    @slow
    async def test_routes_of_timers_stay_within_the_limits_of_etcd(self) -> None:
        await self.start_daemons(1)

        def request(path: str, body: Any = None) -> Any:
            data = None if body is None else json.dumps(body).encode()
            url = f"http://{self.addresses[0]}/timers/mail/{path}"
            with urlopen(Request(url, data, {"Content-Type": "application/json"})) as response:
                return json.load(response)

        async with Client(self.etcd, reactor=self.reactor) as direct:
            data = msgspec.Raw(json.dumps("x" * 65_000).encode())
            for number in range(45):
                keys = timer_keys("mail", f"a{number}", -5, error="E", failed=True, data=data)
                await direct.txn(then=[put_op(*each) for each in keys.items()])
            await direct.timers("mail", keep=600).set("b", after=600)
        self.assertEqual(len(request("list?state=failed")["timers"]), 45)
        self.assertEqual(request("retry-failed", {}), {"count": 45, "cursor": None})
        request("cancel", {"timer": "b"})
        self.assertEqual([it["name"] for it in request("list?state=cancelled")["timers"]], ["b"])
        self.assertEqual(request("show?timer=a7")["error"], None)
        self.assertEqual(request("pause", {}), {"ignored_by": []})
        self.assertEqual(request("show?timer=a7")["status"], "paused")
        self.assertEqual(request("cancel-many", {"prefix": "a"}), {"count": 45, "cursor": None})

    @slow
    async def test_timers_without_a_process(self) -> None:
        self.endpoints = self.etcd
        await self.uring("timers", "set", "mail", "a", "--after=1h", "--data=17")
        async with Client(self.etcd, reactor=self.reactor) as direct:
            self.assertEqual((await direct.timers("mail").get("a")).data, 17)
        self.assertRegex(await self.uring("--text", "timers"), r"mail +0 +1 ")
        await self.uring("timers", "pause", "mail")
        self.assertIn("paused", await self.uring("--text", "timers"))
        await self.uring("timers", "resume", "mail")
        async with Client(self.etcd, reactor=self.reactor) as direct:
            keys = given_up_keys("hooks", "a", 60) | given_up_keys("hooks", "a/b", 60)
            await direct.txn(then=[put_op(*each) for each in keys.items()])
        shown = await self.uring("--text", "timers", "show", "hooks", "a")
        self.assertEqual(shown.count("on_give_up is late"), 1)
        await self.uring("timers", "trigger", "mail", "a")
        await self.uring("timers", "cancel-many", "mail", "b", "--yes", warns="outbox")
        await self.uring("timers", "cancel", "mail", "a")
        await self.uring("schedules", "pause", "a", code=1, warns="no schedule")

    @slow
    async def test_copy(self) -> None:
        """Keys and rings are copied from a node to etcd while they change, and back."""
        self.endpoints = ""
        # etcd can catch up only with a low revision.
        first, second = await start_node(FROM_REVISION_1), await start_node()
        self.addCleanup(first.stop)
        self.addCleanup(second.stop)
        async with (
            Client(first.endpoint, reactor=self.reactor) as old,
            Client(self.etcd, reactor=self.reactor) as new,
            Client(second.endpoint, reactor=self.reactor) as last,
        ):
            await old.set_ring_size(8)
            for node in ("n1", "n2", "n3"):
                await old.add_ring_node(node)
            await old.remove_ring_node("n2")
            await old.batch([("Put", {"key": f"a{n}", "store": "1"}) for n in range(150)])
            await old.put("b", "1", lease=await old.grant(60))
            copying = self.start("-m", "uring", "copy", "--follow", first.etcd, self.etcd)
            await self.until(new.ring_size)
            await old.put("a1", "2")
            await old.delete("a2")
            copying.signal("INT")
            result = json.loads(await copying.line())
            self.assertEqual((result["copied"], result["leased"]), (154, 1))
            self.assertFalse(result["fencing_tokens_begin_anew"])
            revision = (await old.page()).revision
            self.assertGreaterEqual((await new.page()).revision, revision)
            self.assertEqual(await copying.ended, 0)
            await self.uring("copy", self.etcd, second.etcd)
            for client in (new, last):
                self.assertEqual(await client.ring_nodes(), await old.ring_nodes())
                found = {item.key: item.value for item in (await client.page(limit=1000)).items}
                self.assertEqual((len(found), found["a1"]), (149, "2"))
