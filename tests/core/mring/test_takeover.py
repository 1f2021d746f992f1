"""Vnodes of workers that have ended, in rings that do not hold them."""

import zlib
from itertools import product
from typing import Any

import msgspec
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.support.fake_engine import FakeEngine
from uring.core.engine.requests import write
from uring.core.keyspace.commands import Put, Revoke
from uring.core.mring.model import Ring, decode_definition, decode_owners
from uring.core.mring.plans import NewNode
from uring.core.mring.rings import Rings
from uring.core.mring.takeover import TakeOver


class TakeOverTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.engine: Any = FakeEngine()
        self.rings = Rings(self.engine)
        self.is_leader = True
        self.keeper = TakeOver(self.engine, lambda: self.is_leader)
        self.leases: dict[str, int] = {}

    def do(self, work: Any) -> Any:
        return self.successResultOf(Deferred.fromCoroutine(work))

    def join(self, *names: str, add: bool = True) -> None:
        for name in names:
            node = NewNode(name, is_worker=True)
            self.leases[name] = self.do(self.rings.join(node, name, f"{name}:1", 5000, add)).id

    def end(self, name: str) -> None:
        """End the lease of a worker."""
        self.do(write(self.engine, Revoke(self.leases.pop(name))))

    def check(self, times: int = 2) -> dict[str | None, int]:
        """Let the keeper look at the ring; return how many vnodes each node owns."""
        for _ in range(times):
            self.successResultOf(self.keeper.check())
        ring, found = self.do(self.rings.read()), dict[str | None, int]()
        for slot in ring.owners:
            name = ring.names.get(slot)
            found[name] = found.get(name, 0) + 1
        return found

    def begin(self, hold: bool | None) -> None:
        """Create a ring whose vnodes all belong to "a", which has ended."""
        self.do(self.rings.create(8, "minimal", 1, hold))
        self.join("a", "b")
        self.end("a")

    def test_taken_over(self) -> None:
        """Another worker gets the vnodes, but not those of a process that starts again."""
        self.begin(hold=False)
        self.assertEqual(self.check(1), {"a": 8})
        self.join("a")
        self.assertEqual(self.check(), {"a": 8})
        self.end("a")
        self.assertEqual(self.check(), {"b": 8})
        self.join("a")
        self.assertEqual(self.check(), {"b": 8})
        self.assertEqual(len(list(self.do(self.rings.read()).pending())), 4)

    def test_joins_again(self) -> None:
        """A process that lost only its lease gets vnodes again, unless its node was removed."""
        self.begin(hold=False)
        self.assertEqual(self.check(), {"b": 8})
        self.join("a", add=False)
        self.assertEqual(len(list(self.do(self.rings.read()).pending())), 4)
        self.do(self.rings.remove("a"))
        self.end("a")
        self.join("a", add=False)
        self.assertEqual(list(self.do(self.rings.read()).nodes), ["b"])

    def test_hold(self) -> None:
        """Vnodes wait for the worker that has their data, until the operator changes this."""
        self.begin(hold=None)
        self.assertEqual(self.check(), {"a": 8})
        self.assertEqual(self.engine.measures.unserved_vnodes, 8)
        self.do(self.rings.create(8, "minimal", 1, hold=False))
        self.assertEqual(self.check(3), {"b": 8})
        self.assertEqual(self.engine.measures.unserved_vnodes, 0)

    def test_gateway_counts_unserved_vnodes_but_leaves_them_to_the_leader(self) -> None:
        self.keeper = TakeOver(self.engine, lambda: False, is_measuring=lambda: True)
        self.begin(hold=False)
        self.assertEqual(self.check(3), {"a": 8})
        self.assertEqual(self.engine.measures.unserved_vnodes, 8)

    def test_all_ended(self) -> None:
        """Without workers, everything stays as it is until one joins."""
        self.begin(hold=False)
        self.end("b")
        self.assertEqual(self.check(), {"a": 8})
        self.join("c")
        self.assertEqual(self.check(), {"c": 8})

    def test_only_the_leader(self) -> None:
        self.begin(hold=False)
        self.is_leader = False
        self.assertEqual(self.check(), {"a": 8})

    def test_damaged_ring(self) -> None:
        """No value that an administrator has copied in ends the checks, or uses up the memory."""
        huge = msgspec.msgpack.encode((1, 1 << 40, "minimal", 1))
        for kind, value in product(("definition", "target/00", "other"), (b"\xc1", huge)):
            self.setUp()
            self.begin(hold=False)
            self.do(write(self.engine, Put(Ring("mring", 0).key(kind), value)))
            self.assertIsNone(self.successResultOf(self.keeper.check()))
        self.assertRaises(ValueError, decode_definition, huge)
        self.assertEqual(len(decode_owners(zlib.compress(bytes(1 << 22)))), 1 << 19)
