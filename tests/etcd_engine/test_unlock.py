"""On etcd too, Unlock releases only the lock that it names."""

from tests.core.engine.base import EtcdTestCase
from uring.core.engine.requests import read, write
from uring.core.keyspace.commands import GetLease, Grant, Put
from uring.core.recipes.locks import lock_key
from uring.request_handlers.websocket.command_order import CommandOrder
from uring.request_handlers.websocket.messages import Unlock
from uring.request_handlers.websocket.unlocking import unlock


class UnlockTests(EtcdTestCase):
    async def setUp(self):
        super().setUp()
        self.engine = await self.start_engine()
        self.lease = (await write(self.engine, Grant(60_000)))[0].id
        await write(self.engine, Put(b"knote", b"", self.lease))

    async def lock(self, name):
        (done,) = await write(
            self.engine, Put(lock_key(b"k" + name.encode(), self.lease), b"", self.lease)
        )
        return Unlock(rid=1, name=name, lease=self.lease, token=done.revision)

    async def unlock(self, given):
        """Return whether the lock was held, and how many keys the lease has, if it is alive."""
        reply = await unlock(self.engine, CommandOrder(), given)
        ((lease, names),) = await read(self.engine, GetLease(self.lease))
        return reply["held"], len(names) if lease.alive else None

    async def test_only_the_last_lock_revokes_the_lease_and_does_so_in_one_revision(self):
        first, second = await self.lock("a"), await self.lock("b")
        self.assertEqual(await self.unlock(first), (True, 2))
        (before,) = await write(self.engine, Put(b"kother", b""))
        self.assertEqual(await self.unlock(second), (True, None))
        (after,) = await write(self.engine, Put(b"kother", b""))
        self.assertEqual(after.revision - before.revision, 2)

    async def test_a_late_duplicate_does_not_release_the_lock_after_it_was_taken_again(self):
        first, second = await self.lock("a"), await self.lock("b")
        await self.unlock(first)
        await self.lock("a")
        await self.unlock(second)
        self.assertEqual(await self.unlock(first), (False, 2))
