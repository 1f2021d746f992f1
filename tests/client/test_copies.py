"""A client is copied and pickled as its configuration."""

import asyncio
import copy
import pickle

from twisted.internet.task import Clock
from twisted.internet.threads import deferToThread
from twisted.trial.unittest import TestCase

import uring.client
import uring.client.asyncio
from tests.selection import slow
from tests.support.waiting import TEST_SECONDS
from uring.client import sync
from uring.testing import start_node

COPIERS = (copy.copy, copy.deepcopy, lambda each: pickle.loads(pickle.dumps(each)))


class CopyTests(TestCase):
    timeout = TEST_SECONDS

    async def setUp(self):
        self.node = await start_node()
        self.addCleanup(self.node.stop)

    def test_a_copy_of_a_blocking_client_is_independent(self):
        def check():
            with sync.Client(self.node.endpoint, timeout=42) as client, client.lock("a") as lock:
                for copier in COPIERS:
                    with copier(client) as other:
                        self.assertIsInstance(other, sync.Client)
                        self.assertEqual((other.timeout, other.get("b")), (42, None))
                    self.assertTrue(lock.is_held)
                    self.assertRaises(TypeError, copier, lock)

        return deferToThread(check)

    @slow
    def test_recipes(self):
        """Groups and elections can be passed to other processes, too."""

        def check():
            with sync.Client(self.node.endpoint) as client:
                client.put("a", "1")
                recipes = client.group("g"), client.election("e")
                group, election = COPIERS[-1](recipes)
                self.assertEqual((group.members(), election.leader()), ([], None))

        return deferToThread(check)

    @slow
    def test_an_asyncio_client_can_be_copied(self):
        async def check():
            async with uring.client.asyncio.Client(self.node.endpoint) as client:
                await self.check_copies(client)

        return deferToThread(asyncio.run, check())

    @slow
    async def test_a_copy_of_a_twisted_client_keeps_the_reactor(self):
        async with uring.client.Client(self.node.endpoint) as client:
            await self.check_copies(client)
            self.assertIs(copy.deepcopy(client).reactor, client.reactor)
        clock = Clock()
        self.assertIs(
            copy.copy(uring.client.Client(self.node.endpoint, reactor=clock)).reactor, clock
        )

    async def check_copies(self, client):
        async with client.lock("a") as lock:
            for copier in COPIERS:
                async with copier(client) as other:
                    self.assertIsNone(await other.get("b"))
                self.assertTrue(lock.is_held)
