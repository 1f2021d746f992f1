"""Listing and breaking locks, with a real node and with etcd."""

from threading import get_ident

from tests.core.engine.base import EtcdTestCase, NodeTestCase
from tests.selection import slow
from uring.core.auth import tokens
from uring.core.engine.requests import read, update, write
from uring.core.keyspace.commands import GetLease, Grant, Put, Revoke
from uring.errors import Forbidden, NotFound
from uring.request_handlers import lock_admin
from uring.request_handlers.auth.authorization import Guard
from uring.request_handlers.lock_admin import (
    ListLeases,
    ListLocks,
    break_lock,
    find_names,
    read_queues,
)


class QueueContract:
    async def join(self, name, value=b"", others=(), digits=b"%016x"):
        """Join a queue as a client does; return the lease and the token."""
        (lease,) = await write(self.engine, Grant(600_000))
        key = b"k%b/%b" % (name, digits % lease.id)
        (stored,) = await write(self.engine, Put(key, value, lease.id))
        for other in others:
            await write(self.engine, Put(b"k" + other, b"", lease.id))
        return lease.id, stored.revision

    async def listed(self, engine=None):
        engine, names, after = engine or self.engine, set(), 0
        while True:
            found, after = await find_names(engine, after, False)
            names |= found
            if not after:
                break
        return {
            queue.name: ([it.value for it in queue.holders], [it.value for it in queue.waiters])
            for queue in await read_queues(engine, sorted(names))
        }

    async def is_alive(self, lease):
        return (await read(self.engine, GetLease(lease)))[0][0].alive

    async def test_kinds(self):
        """The strictest limit decides who holds a lock.  Data, groups and workers are no locks."""
        for name, values in {
            b"plain": (b"a", b"b"),
            b"plain/inner": (b"c",),
            b"pool": (b"uring:limit=3 a", b"uring:limit=2 b", b"uring:limit=3 c"),
            b"readers": (b"uring:shared a", b"uring:shared b", b"c", b"uring:shared d"),
            b"groups/api": (b"a",),
            b"schedules/live/worker": (b"{}",),
        }.items():
            for value in values:
                await self.join(name, value)
        await self.join(b"etcd", digits=b"%x")
        await self.join(b"partitions/mail/workers", digits=b"%d")
        await self.join(b"z", b"a", others=[b"data/%d" % number for number in range(9)])
        await write(self.engine, Put(b"kplain/12", b"data"))
        expected = {
            b"plain": ([b"a"], [b"b"]),
            b"plain/inner": ([b"c"], []),
            b"pool": ([b"a", b"b"], [b"c"]),
            b"readers": ([b"a", b"b"], [b"c", b"d"]),
            b"etcd": ([b""], []),
            b"z": ([b"a"], []),
        }
        self.assertEqual(await self.listed(), expected)

    async def put_with_lease(self, lease, key, value):
        await write(self.engine, Grant(600_000, lease))
        self.addCleanup(write, self.engine, Revoke(lease))  # the tests share their etcd
        await write(self.engine, Put(b"k" + key, value, lease))

    async def shown(self, **options):
        _, reply, _ = await ListLocks(**options).run(self.engine)
        return {it["name"]: it["holders"][0]["value"] for it in reply["locks"]}

    async def test_data_that_ends_in_a_small_lease_id_is_not_listed_as_a_lock(self):
        await self.put_with_lease(7, b"customer/7", b"Ada")
        await self.put_with_lease(8, b"mutex/8", b"")
        await self.put_with_lease(9, b"padded/%016x" % 9, b"a")
        election, _ = await self.join(b"election", b"b", digits=b"%x")
        self.assertEqual(await self.shown(), {"election": "b", "mutex": "", "padded": "a"})
        _, reply, _ = await ListLeases().run(self.engine)
        listed = reply["leases"]
        while reply["after"]:  # other tests leave leases in the shared etcd
            _, reply, _ = await ListLeases(after=reply["after"]).run(self.engine)
            listed += reply["leases"]
        own = [it for it in listed if int(it["id"]) in (7, 8, 9, election)]
        leases = [(it["purpose"], bool(it["lock"])) for it in own]
        self.assertEqual(leases, [(None, False), *[("lock", True)] * 3])

    async def test_data_is_shown_as_a_holder_by_name_and_when_it_blocks_a_waiter(self):
        await self.put_with_lease(7, b"customer/7", b"Ada")
        self.assertEqual(await self.shown(name="customer"), {"customer": "Ada"})
        await self.join(b"customer")
        self.assertEqual(await self.shown(), {"customer": "Ada"})

    async def test_a_prefix_is_listed_without_leases_unless_it_has_many_keys(self):
        for name in (b"mail/a", b"mail/b", b"other"):
            await self.join(name, name, others=[b"mail/data/12"])
        expected = {"mail/a": "mail/a", "mail/b": "mail/b"}
        unused = self.patch(lock_admin, "find_names", None)
        self.assertEqual(await self.shown(prefix="mail"), expected)
        unused.restore()
        self.patch(lock_admin, "SEARCH_KEYS", 1)
        self.assertEqual(await self.shown(prefix="mail"), expected)

    async def test_queue_of_several_pages(self):
        for number in range(4):
            await self.join(b"big", b"%d" % number * 200_000)
        holders, waiters = (await self.listed())[b"big"]
        self.assertEqual([it[:1] for it in holders + waiters], [b"0", b"1", b"2", b"3"])

    async def test_long_queues(self):
        """Many keys are sorted in a thread."""
        self.patch(lock_admin, "FEW_TURNS", 2)
        threads, sort = set(), lock_admin.Queue.of
        self.patch(lock_admin.Queue, "of", lambda *it: threads.add(get_ident()) or sort(*it))
        for value in (b"a", b"b", b"c"):
            await self.join(b"jobs", value)
        self.assertEqual(await self.listed(), {b"jobs": ([b"a"], [b"b", b"c"])})
        self.assertEqual(len(threads - {get_ident()}), 1)

    async def test_break(self):
        """All holders lose their leases; a token selects one turn, and only once."""
        values = (b"uring:shared a", b"uring:shared b", b"c", b"d")
        turns = [await self.join(b"jobs", value) for value in values]
        removed = await break_lock(self.engine, b"jobs")
        self.assertEqual([it.value for it in removed.holders], [b"a", b"b"])
        removed = await break_lock(self.engine, b"jobs", turns[3][1])
        self.assertEqual([it.value for it in removed.waiters], [b"d"])
        with self.assertRaises(NotFound):
            await break_lock(self.engine, b"jobs", turns[0][1])
        alive = [await self.is_alive(lease) for lease, _ in turns]
        self.assertEqual(alive, [False, False, True, False])

    async def test_key_without_its_lease(self):
        """A restored key blocks a lock, and breaking it leaves its lease alone.  Data does not."""
        lease, _ = await self.join(b"jobs", b"waiter")
        await write(self.engine, Put(b"kstuck/%016x" % 7777, b"restored", lease))
        await write(self.engine, Put(b"kstuck/%016x" % 8888, b"data"))
        self.assertEqual((await break_lock(self.engine, b"stuck")).holders[0].value, b"restored")
        self.assertEqual(await read_queues(self.engine, [b"stuck"]), [])
        self.assertTrue(await self.is_alive(lease))

    async def test_a_lock_with_a_negative_lease_id_can_be_broken(self):
        await write(self.engine, Grant(600_000, 2**64 - 0xAB))
        await write(self.engine, Put(b"kjobs/-ab", b"etcd", 2**64 - 0xAB))
        self.assertEqual((await break_lock(self.engine, b"jobs")).holders[0].value, b"etcd")
        self.assertFalse(await self.is_alive(2**64 - 0xAB))

    async def test_prefixes(self):
        """A token sees only its own locks, and breaks none whose leases have other keys."""
        first, _ = await self.join(b"p/jobs", b"uring:shared a")
        await self.join(b"p/jobs", b"uring:shared b", others=[b"q/data"])
        await self.join(b"q/jobs", b"c")
        for token in (
            tokens.Token("0" * 16, tokens.digest("a"), "admin", (), ""),
            tokens.Token("1" * 16, tokens.digest("b"), "write", ("p/",), ""),
        ):
            txn, _ = await update(self.engine, tokens.QUERY, lambda it, t=token: tokens.add(it, t))
        await self.engine.catch_up()
        tenant = Guard(self.engine, tokens.added(txn))
        self.assertEqual(await self.listed(tenant), {b"p/jobs": ([b"a", b"b"], [])})
        _, wider, _ = await ListLocks(prefix="p").run(tenant)
        self.assertEqual([each["name"] for each in wider["locks"]], ["p/jobs"])
        with self.assertRaises(Forbidden):
            await break_lock(tenant, b"p/jobs")
        self.assertTrue(await self.is_alive(first))


class NodeTests(QueueContract, NodeTestCase):
    async def setUp(self):
        self.engine = (await self.start_node()).engine


@slow
class EtcdTests(QueueContract, EtcdTestCase):
    async def setUp(self):
        super().setUp()
        self.engine = await self.start_engine()
