"""A ring in a state machine in memory."""

from typing import Any

from tests.core.keyspace.base import KeyspaceTestCase
from uring.core.keyspace.changes import Change
from uring.core.keyspace.commands import Grant, Txn, TxnResult
from uring.core.mring import handoffs, plans, views
from uring.core.mring.events import events
from uring.core.mring.model import Ring, RingWorker, load, ring_range
from uring.core.mring.plans import NewNode, RingChange
from uring.errors import UringError


class RingTestCase(KeyspaceTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.events: list[dict[str, Any]] = []

    def ring(self) -> Ring:
        found = self.query(ring_range("mring"))
        return load("mring", found.revision, found.items)

    def commit(self, txn: Txn) -> bool:
        """Apply a transaction, and note the events of the ring."""
        applied = self.apply(txn)
        assert applied.results is not None
        result = applied.results[0]
        assert isinstance(result, TxnResult), result
        changes = [each for each in applied.events if type(each) is Change]
        if changes:
            self.events.extend(events(changes))
        return result.succeeded

    def create(self, size: int, strategy: str = "minimal", replicas: int = 1) -> None:
        self.assertTrue(self.commit(plans.create(self.ring(), size, strategy, replicas)))

    def change(self, change: RingChange) -> None:
        self.assertTrue(self.commit(plans.commit(plans.plan(self.ring(), change))))

    def add(self, *names: str) -> None:
        for name in names:
            self.change(RingChange(add=(NewNode(name),)))

    def remove(self, name: str) -> None:
        self.change(RingChange(remove=(name,)))

    def vnodes(self) -> dict[str, list[int]]:
        return {node["id"]: node["vnodes"] for node in views.vnodes(self.ring())}

    def refused(self, error: type[UringError], call: Any, *arguments: Any) -> str:
        """See that ``call`` raises ``error`` for the present ring; return the text."""
        return str(self.assertRaises(error, call, self.ring(), *arguments))

    # -- workers -----------------------------------------------------------------------------------

    def join(self, name: str, instance: str = "i", add: bool = True) -> int:
        """Let the process of a node join; return its lease."""
        lease: int = self.one(Grant(5000)).id
        node, worker = NewNode(name, is_worker=True), RingWorker(lease, instance, f"{name}:1")
        self.assertTrue(self.commit(handoffs.join(self.ring(), node, worker, add)))
        return lease
