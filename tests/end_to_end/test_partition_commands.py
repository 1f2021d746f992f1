"""The commands by which operators steer partitions, with a real node and real workers."""

import os
import socket

from twisted.internet.defer import Deferred

from tests.end_to_end.base import CommandTestCase
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client import Client
from uring.errors import NotFound

NAME = "mail ü?%41#"
"""A name that must be escaped in a path."""


async def idle(part):
    await Deferred()


@slow
class SteeringTests(CommandTestCase):
    async def setUp(self):
        super().setUp()
        self.endpoints = (await self.formed(1)).servers[0].address
        self.client = self.connect()

    def connect(self, token=None):
        client = Client(self.endpoints, token=token)
        self.addCleanup(lambda: client.close())
        return client

    def start_worker(self, name):
        jobs = self.client.partitions(NAME, 8, worker=name, grace=600)
        running = Deferred.fromCoroutine(jobs.run(idle))
        self.addCleanup(lambda: running)
        self.addCleanup(jobs.stop)
        return jobs

    async def until_sizes(self, *expected):
        async def have_them():
            return all(len(jobs.now) == size for jobs, size in expected)

        await self.until(have_them)

    async def steer(self, action, *words, **expected):
        return await self.uring("partitions", action, NAME, *words, **expected)

    async def test_drain_pause_resume_and_end_wait_take_effect(self):
        one, two = self.start_worker("one"), self.start_worker("two")
        await self.until_sizes((one, 4), (two, 4))
        self.assertEqual(
            await self.steer("drain", "one", f"--wait={WAIT_SECONDS}"), "one is drained\n"
        )
        self.assertEqual((one.now, one.is_drained), ([], True))
        await self.steer("drain", "two", "--wait=0", code=3, warns="keeps 8 partitions")
        await self.steer("undrain", f"{socket.gethostname()}:{os.getpid()}")
        self.assertEqual(await self.steer("pause", "1", "3-4,7"), "paused: 1,3-4,7\n")
        await self.until_sizes((one, 2), (two, 2))
        await self.steer("pause", "8", code=2, warns="has the partitions 0 to 7, not 8")
        self.assertEqual(await self.steer("resume", "0-7"), "paused: none\n")
        await self.until_sizes((one, 4), (two, 4))
        one.stop()

        async def waits():
            return (await self.client.all_partitions())[0]["waits_for"]

        await self.until(waits)
        self.assertIn(f"end-wait '{NAME}' one", await self.uring("doctor", code=8))
        await self.steer("end-wait", "one")
        await self.until_sizes((two, 8))
        self.assertRegex(await self.steer("moves"), r"drain +4 +one +two")

    async def test_token_with_a_prefix(self):
        """The token that a worker needs also suffices to look at its partitions, and steer them."""
        jobs = self.start_worker("one")
        await self.until_sizes((jobs, 8))
        jobs.stop()
        admin = self.connect((await self.client.add_token("admin", "root"))["token"])
        token = await admin.add_token("write", "mail", prefixes=[f"partitions/{NAME}/"])
        (self.directory / "token").write_text(token["token"])
        await self.steer("show", "--token-file=token")
        await self.steer("drain", "two", "--token-file=token", code=1, warns="no worker 'two'")
        await self.uring("partitions", "pause", "other", "1", "--token-file=token", code=6)

    async def test_workers_are_no_locks(self):
        """Their keys have the form of a lock's, if the ID of the lease is below 10."""
        await self.until_sizes((self.start_worker("one"), 8))
        with self.assertRaises(NotFound):
            await self.client.break_lock(f"partitions/{NAME}/workers")
