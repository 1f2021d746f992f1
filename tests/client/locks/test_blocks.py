"""Blocks in generators that are closed, nested blocks of one lock, and the decorator."""

import asyncio
import gc
import inspect
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, aclosing, asynccontextmanager, contextmanager
from contextvars import copy_context
from types import SimpleNamespace

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

import uring.client
import uring.client.asyncio
import uring.client.sync
from tests.client.all_classes.base import for_all_classes
from tests.client.all_classes.flavours import Asyncio, Sync
from tests.client.all_classes.on_etcd import OnEtcd
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client import LockTimeout, SelfDeadlock
from uring.client.errors import InvalidType, InvalidValue
from uring.utils.runtime.threaded import process_loop

BLOCKS = (
    lambda client: client.lock("jobs", ttl=600),
    lambda client: client.election("jobs", ttl=600).campaign("me"),
    lambda client: client.group("jobs", ttl=600).join("me"),
    lambda client: client.partitions("jobs", 1, ttl=600),
)
NESTINGS = (
    ([{}], {}, False),
    ([{}], {"shared": True}, False),
    ([{"shared": True}], {}, False),
    ([{"shared": True}], {"shared": True}, True),
    ([{"limit": 2}], {"limit": 2}, True),
    ([{"limit": 2}] * 2, {"limit": 2}, False),
)
"""The options of the outer locks and of the inner one, and whether that can be granted."""


def refusal(lock):
    try:
        with lock:
            return None
    except LockTimeout as error:
        return type(error)


async def async_refusal(lock):
    try:
        async with lock:
            return None
    except LockTimeout as error:
        return type(error)


class Cases:
    def either(self, blocking, waiting):
        """Call the function that fits the client, with the client itself."""
        if isinstance(self.flavour, Sync):
            return blocking(self.client)
        return self.flavour.wait(waiting(self.client._wrapped))

    def start(self, work):
        is_asyncio = isinstance(self.flavour, Asyncio)
        return asyncio.ensure_future(work) if is_asyncio else Deferred.fromCoroutine(work)

    def leased(self):
        return [each.key for each in self.client.keys("") if each.lease and "jobs" in each.key]


@slow
@for_all_classes()
class GeneratorTests(Cases):
    def stream(self, block):
        with block:
            yield

    async def async_stream(self, block):
        async with block:
            yield

    def test_closing_a_generator_releases_its_locks(self):
        def blocking(client):
            stream = self.stream(block(client))
            next(stream)
            stream.close()

        async def waiting(client):
            async with aclosing(self.async_stream(block(client))) as stream:
                await anext(stream)

        for block in BLOCKS:  # noqa: B007
            self.either(blocking, waiting)
            if isinstance(self.flavour, Sync | Asyncio):
                self.assertEqual(self.leased(), [])
            self.wait_until(lambda: not self.leased())

    def test_collected(self):
        """The garbage collector may run within the client's own code."""

        def blocking(client):
            streams = [self.stream(block(client))]
            next(streams[0])
            process_loop().call(streams.clear)

        async def waiting(client):
            await anext(self.async_stream(block(client)))
            gc.collect(0)

        for block in BLOCKS:  # noqa: B007
            self.either(blocking, waiting)
            self.wait_until(lambda: not self.leased())

    def test_closing_a_generator_closes_its_client(self):
        def stream(client):
            with client, client.lock("jobs", ttl=600):
                client.group("jobs", ttl=600).join("me").start()
                yield

        async def async_stream(client):
            async with client, client.lock("jobs", ttl=600):
                await client.group("jobs", ttl=600).join("me").start()
                yield

        async def waiting(client):
            async with aclosing(async_stream(client)) as events:
                await anext(events)

        self.either(lambda client: next(stream(client)), waiting)
        if not isinstance(self.flavour, Sync | Asyncio):  # Twisted closes it in the background
            self.wait_until(lambda: not self.client._context._states)
        self.client = self.new_client()
        self.wait_until(lambda: not self.leased())


@for_all_classes()
class NestingTests(Cases):
    @slow
    def test_within_own_block(self):
        def blocking(client):
            with ExitStack() as stack:
                locks = [stack.enter_context(client.lock("jobs", **each)) for each in outer]
                return refusal(client.lock("jobs", **inner)), locks[0].is_held

        async def waiting(client, depth=0):
            if depth == len(outer):
                return await async_refusal(client.lock("jobs", **inner)), True
            async with client.lock("jobs", **outer[depth]):
                return await waiting(client, depth + 1)

        for outer, inner, is_granted in NESTINGS:  # noqa: B007
            expected = None if is_granted else SelfDeadlock
            self.assertEqual(self.either(blocking, waiting), (expected, True))

    def test_nesting_a_wrapped_lock_raises_self_deadlock(self):
        @contextmanager
        def manager(client):
            with client.lock("jobs"):
                yield

        @asynccontextmanager
        async def async_manager(client):
            async with client.lock("jobs"):
                yield

        def blocking(client):
            with manager(client):
                return refusal(manager(client)), refusal(client.lock("other"))

        async def waiting(client):
            async with async_manager(client):
                inner = await async_refusal(async_manager(client))
                return inner, await async_refusal(client.lock("other"))

        self.assertEqual(self.either(blocking, waiting), (SelfDeadlock, None))

    def test_started_within_the_block(self):
        """A thread or task gets the lock after the block, although it has the same context."""

        def blocking(client):
            with client.lock("jobs"):
                child = self.in_thread(copy_context().run, refusal, client.lock("jobs"))
                self.wait_until(lambda: child.done() or len(self.keys("jobs/")) == 2)
            return child.result(WAIT_SECONDS)

        async def waiting(client):
            async with client.lock("jobs"):
                child = self.start(async_refusal(client.lock("jobs")))
                await client.get("the child has asked by now")
            return await child

        self.assertIsNone(self.either(blocking, waiting))

    def test_released_within_the_block(self):
        def blocking(client):
            with client.lock("jobs") as lock:
                lock.release()
                return refusal(client.lock("jobs"))

        async def waiting(client):
            async with client.lock("jobs") as lock:
                await lock.release()
                return await async_refusal(client.lock("jobs"))

        self.assertIsNone(self.either(blocking, waiting))

    def test_outside_the_block(self):
        """The block is in a suspended generator, or in other work of a pool's thread."""

        def blocking(client):
            stream, lock = GeneratorTests.stream(self, client.lock("jobs")), client.lock("pool")
            next(stream)
            with ThreadPoolExecutor(1) as pool:
                pool.submit(copy_context().run, lock.__enter__).result()
                inner = pool.submit(copy_context().run, refusal, client.lock("pool", wait=0))
                self.assertIs(inner.result(), LockTimeout)
            lock.release()
            return refusal(client.lock("jobs", wait=0))

        async def waiting(client):
            async with aclosing(GeneratorTests.async_stream(self, client.lock("jobs"))) as stream:
                await anext(stream)
                return await async_refusal(client.lock("jobs", wait=0))

        self.assertIs(self.either(blocking, waiting), LockTimeout)


@for_all_classes()
class LockedTests(Cases):
    def test_each_call_takes_a_turn(self):
        name = "{self.bank}/{customer}/{kind}"

        def blocking(client):
            @client.locked(name, value="me")
            def charge(self, customer, *, kind="card"):
                return [(it.key.rpartition("/")[0], it.value) for it in client.keys("")]

            return charge(bank, 7), charge(bank, customer=8, kind="cash")

        async def waiting(client):
            @client.locked(name, value="me")
            async def charge(self, customer, *, kind="card"):
                return [(it.key.rpartition("/")[0], it.value) async for it in client.keys("")]

            return await charge(bank, 7), await charge(bank, customer=8, kind="cash")

        bank = SimpleNamespace(bank="a")
        found = self.either(blocking, waiting)
        self.assertEqual(found, ([("a/7/card", "me")], [("a/8/cash", "me")]))
        self.assertEqual(self.keys(), [])

    def test_the_function_is_not_called_while_the_lock_is_held(self):
        async def fail():
            self.fail("it runs without the lock")

        with self.new_client().lock("jobs"), self.assertRaises(LockTimeout):
            self.either(
                lambda client: client.locked("jobs", wait=0)(self.fail)(),
                lambda client: client.locked("jobs", wait=0)(fail)(),
            )


class DecorationTests(SynchronousTestCase):
    """No node is needed."""

    def setUp(self):
        self.client = uring.client.sync.Client("127.0.0.1:1")
        self.waiting = uring.client.asyncio.Client("127.0.0.1:1")

    def test_the_decorator_preserves_the_signature(self):
        def charge(customer, amount=1):
            """Charge."""

        locked = self.client.locked("customer/{customer}")(charge)
        self.assertEqual(inspect.signature(locked), inspect.signature(charge))
        self.assertEqual((locked.__name__, locked.__doc__), ("charge", "Charge."))
        self.assertTrue(inspect.iscoroutinefunction(self.waiting.locked("a")(async_refusal)))

    def test_invalid_names_and_options_are_rejected(self):
        for name in ("{other}", "{}", "{0}", "{lock", "{lock!x}", "{lock:{width}}", ""):
            with self.assertRaises(InvalidValue):
                self.client.locked(name)(refusal)
        self.assertRaises(InvalidType, self.client.locked, refusal)
        self.assertRaises(InvalidValue, self.client.locked, "jobs", ttl=0)

    def test_generators_and_functions_of_the_wrong_kind_are_rejected(self):
        streams = GeneratorTests.stream, GeneratorTests.async_stream
        for function in (*streams, contextmanager(streams[0]), async_refusal, 7):
            self.assertRaises(InvalidType, self.client.locked("jobs"), function)
        for function in (*streams, refusal):
            self.assertRaises(InvalidType, self.waiting.locked("jobs"), function)

    def test_address_in_memory(self):
        self.assertRaises(InvalidValue, self.client.locked("{lock}")(refusal), object())


@for_all_classes(base=OnEtcd)
class BlockOnEtcdTests(Cases):
    stream = GeneratorTests.stream
    async_stream = GeneratorTests.async_stream
    test_closed_generator = GeneratorTests.test_closing_a_generator_releases_its_locks
    test_nested = NestingTests.test_within_own_block
