"""Workers that return with another instance, and so without their data."""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.support.fake_engine import FakeEngine
from uring.core.engine.requests import read, write
from uring.core.keyspace.commands import Range, Revoke
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import SYSTEM
from uring.core.mring.plans import NewNode
from uring.core.mring.rings import Rings
from uring.errors import PreconditionFailed


class InstanceTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.engine: Any = FakeEngine()
        self.rings = Rings(self.engine)
        self.do(self.rings.create(8, "minimal", 1))

    def do(self, work: Any) -> Any:
        return self.successResultOf(Deferred.fromCoroutine(work))

    def join_and_exit(self, name: str, instance: str) -> None:
        lease = self.do(self.rings.join(NewNode(name, is_worker=True), instance, "host:1", 5000))
        self.do(write(self.engine, Revoke(lease.id)))

    def assert_refused(self, name: str, instance: str) -> None:
        joining = self.rings.join(NewNode(name, is_worker=True), instance, "host:1", 5000)
        failure = self.failureResultOf(Deferred.fromCoroutine(joining), PreconditionFailed)
        self.assertIn(f"uring ring abandon {name}", str(failure.value))

    def remembered(self) -> list[bytes]:
        prefix = SYSTEM + b"instance/"
        (found,) = self.do(read(self.engine, Range(prefix, after(prefix))))
        return [item.value for item in found.items]

    def test_only_the_same_instance_gets_its_vnodes_back(self) -> None:
        self.join_and_exit("a", "first")
        self.assert_refused("a", "second")
        self.join_and_exit("a", "first")

    def test_removed_worker_is_protected_while_it_owns_vnodes(self) -> None:
        self.join_and_exit("a", "first")
        self.do(self.rings.remove("a"))
        self.join_and_exit("b", "other")
        self.assert_refused("a", "second")

    def test_new_instance_replaces_an_abandoned_one(self) -> None:
        self.join_and_exit("a", "first")
        self.do(self.rings.abandon("a"))
        self.join_and_exit("a", "second")
        self.assert_refused("a", "first")

    def test_new_instance_joins_if_the_name_owns_no_vnodes(self) -> None:
        self.join_and_exit("a", "other")
        self.join_and_exit("b", "first")
        self.join_and_exit("b", "second")

    def test_new_instance_joins_without_hold(self) -> None:
        self.do(self.rings.create(8, "minimal", 1, hold=False))
        self.join_and_exit("a", "first")
        self.join_and_exit("a", "second")

    def test_former_nodes_are_forgotten(self) -> None:
        for name in "abcd":
            self.join_and_exit(name, name)
            self.do(self.rings.abandon(name))
        self.assertEqual(self.remembered(), [b"c", b"d"])
