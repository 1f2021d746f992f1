"""A state machine with its state in memory."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.support.memory_state import MemoryState
from uring.core.keyspace.commands import Command, Query, Range, RangeResult
from uring.core.keyspace.entry_encoding import Proposal, encode
from uring.core.keyspace.keys import auth_revision
from uring.core.keyspace.state_machine import RULES, Applied, StateMachine


class KeyspaceTestCase(SynchronousTestCase):
    version = RULES
    """The cluster version whose rules apply."""

    def setUp(self) -> None:
        self.state = MemoryState()
        self.machine = StateMachine()
        self.sequence = 0

    def apply(self, *commands: Command) -> Applied:
        """Apply one batch."""
        self.sequence += 1
        tokens = auth_revision(self.state)
        data = encode(
            Proposal(1, 1, self.sequence, self.sequence, list(commands), tokens, self.version)
        )
        return self.machine.apply(self.state, self.sequence, data)

    def one(self, command: Command) -> Any:
        """Apply one command and return its result."""
        results = self.apply(command).results
        assert results is not None
        return results[0]

    def query(self, query: Query) -> Any:
        return self.machine.query(self.state, query)

    def value(self, name: bytes) -> bytes | None:
        """Return the value of a key."""
        found: RangeResult = self.query(Range(name))
        return found.items[0].value if found.items else None

    def names(self, query: Range) -> list[bytes]:
        """Return the names of the keys in a range."""
        return [item.name for item in self.query(query).items]
