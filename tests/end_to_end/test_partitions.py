"""Workers that share partitions, as processes of their own."""

from tests.end_to_end.partition_workers import WorkerTestCase
from tests.selection import slow

WORK = """
async def work(client, name, part):
    await part.put(f"owner/{part.number}", name)
    try:
        await forever()
    finally:
        await client.put(f"owner/{part.number}", "")  # no other worker has begun
"""
ASYNCIO = f"""
import asyncio, sys
from functools import partial
from uring.client.asyncio import Client

async def forever():
    await asyncio.Event().wait()
{WORK}
async def main(address, name):
    async with Client(address) as client:
        await client.partitions("jobs", 8, worker=name).run(partial(work, client, name))
        print("stopped", flush=True)

asyncio.run(main(*sys.argv[1:]))
"""
TWISTED = f"""
import sys
from functools import partial
from twisted.internet.defer import Deferred
from twisted.internet.task import react
from uring.client import Client

async def forever():
    await Deferred()
{WORK}
async def main(reactor, address, name):
    async with Client(address) as client:
        await client.partitions("jobs", 8, worker=name).run(partial(work, client, name))
        print("stopped", flush=True)

react(main, sys.argv[1:])
"""


STUCK = """
import sys, time
from twisted.internet.defer import Deferred
from twisted.internet.task import react
from uring.client import Client

never = []  # without a reference, the garbage collector could end the work

async def work(part):
    try:
        await Deferred()
    finally:
        never.append(Deferred())
        await never[-1]

async def main(reactor, address):
    async with Client(address) as client:
        await client.partitions("jobs", 8).run(work, stop_within=0.5)

react(main, sys.argv[1:])
"""


class WorkerTests(WorkerTestCase):
    async def check_restart(self, script: str) -> None:
        """Stop a worker with SIGTERM and start it again: nothing moves, and nothing is cut off."""
        self.client = (await self.formed(1)).clients[0].rest
        address = self.client.address
        one = await self.worker(script, address, "one")
        await self.worker(script, address, "two")
        before = await self.until_owners(one=4, two=4)
        one.signal("TERM")
        self.assertEqual(await one.line(), "stopped")
        await one.ended
        await self.until_owners(one=0, two=4)
        await self.worker(script, address, "one")
        self.assertEqual(await self.until_owners(one=4, two=4), before)

    @slow
    async def test_the_example_program_works(self) -> None:
        await self.check_example((await self.formed(1)).clients[0].rest.address)

    @slow
    async def test_stuck(self) -> None:
        """A process whose work does not stop in time is killed, and another gets its partitions."""
        self.client = (await self.formed(1)).clients[0].rest
        stuck = await self.worker(STUCK, self.client.address)

        async def has_all() -> bool:
            found = await self.client.all_partitions()
            return bool(found and not found[0]["unserved"])

        await self.until(has_all)
        await self.worker(TWISTED, self.client.address, "other")
        await self.until_owners(other=8)
        self.assertIsNone(await stuck.ended)  # by a signal

    @slow
    async def test_asyncio_workers_survive_a_restart_and_a_resize(self) -> None:
        await self.check_restart(ASYNCIO)
        self.endpoints = self.client.address
        heads, line = (await self.uring("partitions")).splitlines()
        self.assertEqual((len(heads.split()), line.split()), (4, ["jobs", "8", "2", "0"]))
        self.assertIn("two", await self.uring("partitions", "show", "jobs"))
        await self.uring("partitions", "show", "none", code=1)
        await self.uring("partitions", "resize", "jobs", "12", code=2)
        self.assertEqual(await self.uring("partitions", "resize", "jobs", "16"), "16\n")
        await self.until_owners(one=8, two=8)

    @slow
    async def test_ring(self) -> None:
        """The vnodes of a ring's worker that has ended are reported, and can be given up."""
        self.client = (await self.formed(1)).clients[0].rest
        self.endpoints = self.client.address
        await self.client.set_ring_size(8)
        socket = await self.client.connect_websocket()
        for name, ttl in (("one", 1), ("two", 60)):
            about = {"node": name, "instance": name, "address": "127.0.0.1:1", "ttl": ttl}
            (await socket.request_as("MRing", "Join", **about)).expect(200)
        await socket.close()

        async def has_ended() -> bool:
            nodes = (await self.client.ring_handoffs())["nodes"]
            return any(each["node"] == "one" and not each["alive"] for each in nodes)

        await self.until(has_ended)
        self.assertIn("uring ring abandon one", await self.uring("ring"))
        self.assertIn("uring ring abandon one", await self.uring("doctor", code=8))
        await self.uring("ring", "abandon", "two", "--yes", code=3)
        output = await self.uring("ring", "abandon", "one", "--yes")
        self.assertEqual(output, "8 vnodes have a new owner\n")
        self.assertNotIn("abandon", await self.uring("ring"))
