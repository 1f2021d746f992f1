"""The fast code for the most frequent requests, compared with the code for all of them."""

from typing import Any
from unittest.mock import patch

from hypothesis import example, given, settings
from hypothesis import strategies as st

from tests.core.keyspace.base import KeyspaceTestCase
from uring.core.keyspace import idempotency, leases, state_machine
from uring.core.keyspace.commands import (
    KEEP_LEASE,
    Command,
    DeleteRange,
    Expire,
    Grant,
    Once,
    Put,
    Range,
    Revoke,
)
from uring.core.keyspace.keys import AUTH
from uring.core.keyspace.limits import KEY_BYTES_MAX

NAMES = [b"ka", b"kb", b"k", b"", AUTH, b"k" * (KEY_BYTES_MAX + 1), b"k" * (KEY_BYTES_MAX + 2)]
KEYS = st.just(b"ka") | st.sampled_from(NAMES)
COMMANDS = st.one_of(
    st.builds(Put, KEYS, st.binary(max_size=2), st.just(0)),
    st.builds(Put, KEYS, st.sampled_from([b"v", None]), st.sampled_from([1, 0, KEEP_LEASE])),
    st.sampled_from([DeleteRange(b"ka"), Revoke(1)]),
)
ONCE = st.builds(
    Once,
    st.sampled_from(["", "x" * 256]) | st.text("abc", min_size=1, max_size=3),
    st.builds(Put, KEYS, st.sampled_from([b"v", bytes(600)]), st.just(0)),
)
LEASES = st.integers(0, 6)
ENDINGS = st.one_of(
    st.builds(Revoke, LEASES),
    st.builds(Expire, LEASES, st.integers(0, 1)),
    st.builds(Put, st.sampled_from([b"ka", b"kz"]), st.just(b""), LEASES),
)


class FastPathTests(KeyspaceTestCase):
    def outcome(self, commands: list[Command]) -> Any:
        self.setUp()
        self.apply(Grant(1000), Put(b"ka", b"leased", 1))
        return self.apply(*commands), dict(self.state.iterate(b""))

    @settings(deadline=None)
    @given(st.lists(COMMANDS, max_size=12))
    def test_same_outcome(self, commands: list[Command]) -> None:
        """The results, the events, the state and the answers to reads are the same."""
        with patch.object(state_machine, "_is_plain_put", lambda command: False):
            expected = self.outcome(commands)
        self.assertEqual(self.outcome(commands), expected)
        answers = [self.query(Range(name)) for name in NAMES]
        self.assertEqual(self.machine.get_keys(self.state, NAMES), answers)

    @settings(deadline=None)
    @given(st.lists(st.tuples(st.sampled_from(b"abcdefghij"), LEASES)), st.lists(ENDINGS))
    @example(list(zip(b"abcdefg", (1, 2, 2, 2, 2, 3, 3), strict=True)), [Revoke(1), Revoke(3)])
    def test_leases_that_end(self, keys, endings) -> None:
        """Reading the keys of several leases together changes neither outcome nor budget."""

        def outcome():
            self.setUp()
            self.apply(*[Grant(1000)] * 5, *[Put(b"k%c" % name, b"", of) for name, of in keys])
            return self.apply(*endings), dict(self.state.iterate(b"")), self.machine.work.steps

        with patch.multiple(state_machine, ENTRY_KEYS=6, DELETED_BYTES_MAX=70, LEASE_PART_BYTES=1):
            with patch.object(leases, "keys_of_neighbours", lambda *arguments: {}):
                expected = outcome()
            self.assertEqual(outcome(), expected)

    @settings(deadline=None)
    @given(st.lists(ONCE | st.just(DeleteRange(b"kb")), max_size=12))
    def test_idempotency_keys(self, commands: list[Command]) -> None:
        """The same requests are kept and forgotten, also with repetitions and large results."""
        with patch.object(idempotency, "ONCE_KEPT_MAX", 3):
            with patch.object(idempotency, "new_names", lambda *arguments: []):
                expected = self.outcome(commands)
            self.assertEqual(self.outcome(commands), expected)
