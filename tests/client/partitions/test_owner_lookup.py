"""Clients that look up the owner of a key."""

from typing import Any, Self

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.client.partitions.base import TTL, PartitionsTestCase
from uring.client import Client
from uring.client.partitions.owner_lookup import OwnerMap
from uring.client.watches import followed_keys
from uring.client.watches.subscription import Subscription
from uring.client.watches.watch import News, Snapshot
from uring.core.recipes.partitions import partition_number
from uring.errors import NotFound
from uring.utils.runtime.base import Condition


class OwnerTests(PartitionsTestCase):
    """Clients that are no workers."""

    def test_vectors(self) -> None:
        """The hash of a key is the same in every language; the manual has these vectors."""
        found = [partition_number(key, 1000) for key in ("", "user-7", "käse")]
        self.assertEqual(found, [652, 581, 32])

    def test_owner(self) -> None:
        """The owner of a key is found, and known without another request."""
        client = self.cluster.client()
        jobs = client.partitions("jobs")
        self.failureResultOf(self.start(jobs.owner("user-7")), NotFound)
        self.begin("a", value="host-a", zone="z")
        owner = self.done(jobs.owner("user-7"))
        self.assertEqual(owner.number, jobs.number("user-7"))
        self.assertEqual((owner.value, owner.zone), ("host-a", "z"))
        self.assertEqual(owner.token, self.working[owner.number][1].token)
        asked = len(self.cluster.asked)
        self.begin("b", value="host-b")
        asked = len(self.cluster.asked)
        owners = {self.done(client.partitions("jobs").owner(str(key))).value for key in range(99)}
        self.assertEqual((owners, len(self.cluster.asked)), ({"host-a", "host-b"}, asked))
        self.kill("a")
        self.kill("b")
        self.pass_time(TTL + 0.3)
        self.assertIsNone(self.done(jobs.owner("user-7")))
        self.done(client.close())

    def test_closed_client(self) -> None:
        """A call that waits for the owners ends when the client is closed."""
        client = self.cluster.client()
        self.cluster.leave()
        waiting = self.start(client.partitions("jobs").owner("user-7"))
        self.done(client.close())
        self.failureResultOf(waiting, CancelledError)


class FakeWatch(Subscription[News]):
    """A watch that gets what the test adds."""

    _subscriptions = 1

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *raised: object) -> None:
        """Do nothing."""


class SnapshotTests(SynchronousTestCase):
    def test_read_again(self) -> None:
        """An owner is known while all keys are read again, in several pieces."""
        client = Client("a:1", reactor=Clock())
        watch = FakeWatch(Condition(client._context.runtime), "kv")
        self.patch(followed_keys, "RecipeWatch", lambda *arguments, **options: watch)
        owners = OwnerMap(client._context, "jobs")
        self.addCleanup(lambda: Deferred.fromCoroutine(client.close()))

        def add(begins: bool, ends: bool, *parts: str, value: str) -> None:
            item = {
                "key": "/".join(map(str, ("partitions", "jobs", *parts))),
                "value": value,
                "created": 1,
                "revision": 1,
            }
            watch._add(Snapshot(9, (item,), begins, ends))

        def owner() -> Any:
            return self.successResultOf(Deferred.fromCoroutine(owners.owner("user-7")))

        def read(worker: str) -> None:
            add(False, False, "workers", "7", value=f'{{"value":"{worker}"}}')
            add(False, True, "owners", "7", "0", value='{"count":1}')

        waiting: Deferred[Any] = Deferred.fromCoroutine(owners.owner("user-7"))
        add(True, False, "count", value="1")
        read("host-a")
        self.assertEqual(self.successResultOf(waiting).value, "host-a")
        add(True, False, "count", value="1")
        self.assertEqual(owner().value, "host-a")
        read("host-b")
        self.assertEqual(owner().value, "host-b")
        add(True, True, "count", value="1")
        self.assertIsNone(owner())
