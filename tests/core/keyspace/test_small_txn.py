"""The short path for small transactions, compared with the path for all of them."""

from random import Random
from unittest.mock import patch

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.core.keyspace.base import KeyspaceTestCase
from tests.support.properties import examples
from uring.core.keyspace import leases, small_txn, state_machine, txn
from uring.core.keyspace.commands import (
    CAS,
    KEEP_LEASE,
    Compare,
    DeleteRange,
    Grant,
    Once,
    Put,
    Range,
    Revoke,
    Txn,
)
from uring.core.keyspace.keys import AUTH
from uring.core.keyspace.limits import (
    EARLIER_VALUE_BYTES_MAX,
    KEY_BYTES_MAX,
    TXN_OPERATIONS_MAX,
    VALUE_BYTES_MAX,
)
from uring.core.keyspace.state_machine import RULES

NAMES = [b"k%c" % letter for letter in b"abcdefgh"]
ODD_NAMES = [b"k", b"", b"xa", AUTH, b"k" * (KEY_BYTES_MAX + 1), b"k" * (KEY_BYTES_MAX + 2)]
LIMITS = (small_txn.BYTES_MAX - 22, EARLIER_VALUE_BYTES_MAX, VALUE_BYTES_MAX)
ODD_VALUES = [None, *(bytes(limit + excess) for limit in LIMITS for excess in (0, 1))]
READ_OPTIONS = [
    {"end": b"kz"},
    {"revision": 1},
    {"delimiter": b"/"},
    {"keys_only": True},
    {"count_only": True},
    {"count_all": True, "limit": 1, "size": 1},
    {"sort": "value", "mod": (3, 0)},
]


class Commands:
    """Random transactions, most of which are small or have a single reason not to be."""

    def __init__(self, seed):
        self.random = Random(seed)

    def mostly(self, usual, rare):
        return self.random.choice(rare if self.random.random() < 0.03 else usual)

    def name(self):
        return self.mostly(NAMES, ODD_NAMES)

    def compare(self):
        target = self.random.choice(["create", "mod", "version", "lease", "value"])
        operand = self.mostly([b"v", b"old"] if target == "value" else range(4), [0, b""])
        operator = self.random.choice(["=", "!=", "!=", "<", ">"])
        return Compare(self.name(), target, operator, operand, self.mostly([b""], [b"kz"]))

    def put(self):
        lease = self.mostly([0, 0, 1, 2], [3, KEEP_LEASE])
        return Put(self.name(), self.mostly([b"v", b""], ODD_VALUES), lease)

    def delete(self):
        return DeleteRange(self.name(), self.mostly([b""], [b"kz"]))

    def read(self):
        return replace(Range(self.name()), **self.random.choice([{}] * 30 + READ_OPTIONS))

    def op(self):
        return self.mostly([self.put, self.delete, self.read], [lambda: Txn((), (self.put(),))])()

    def several(self, make, filler):
        parts = [make() for _ in range(self.random.choice([0, 1, 1, 2, 3, 6]))]
        length = self.mostly([0], [TXN_OPERATIONS_MAX, TXN_OPERATIONS_MAX + 1])
        return (*parts, *[filler] * (length - len(parts)))

    def command(self):
        compares = self.several(self.compare, Compare(b"ka", "mod", ">", -1))
        then = self.several(self.op, Range(b"ka"))
        otherwise = self.several(self.op, Range(b"kb"))
        whole = Txn(compares, then, otherwise, self.random.choice(["", CAS]))
        once = Once(self.random.choice("abc"), whole)
        return self.mostly([whole] * 5 + [once, self.put(), self.delete()], [Revoke(1)])

    def entries(self):
        return [[self.command() for _ in range(self.random.randint(1, 6))] for _ in range(6)]


class SmallTxnTests(KeyspaceTestCase):
    def outcomes(self, entries):
        """Return the results, the events, the work and the state after each entry."""
        self.setUp()
        self.apply(Grant(1000), Grant(1000), Put(b"ka", b"old", 1), Put(b"kb", b"old"))
        work = self.machine.work
        found = []
        for commands in entries:
            found.append(self.apply(*commands))
            found.append((work.parts, work.alone, work.keys, work.size))
            found.append(dict(self.state.iterate(b"")))
        return found

    def assert_same_outcomes(self, entries):
        with patch.object(small_txn, "apply", lambda *arguments: None):
            expected = self.outcomes(entries)
        for step, (found, wanted) in enumerate(zip(self.outcomes(entries), expected, strict=True)):
            self.assertTrue(found == wanted, f"step {step} differs")  # too large to be shown

    @settings(deadline=None, max_examples=examples(400))
    @given(
        seed=st.integers(0, 1 << 32),
        version=st.sampled_from(range(RULES, 0, -1)),
        lease_keys_max=st.sampled_from([1, 2, 100]),
        entry_bytes=st.sampled_from([state_machine.ENTRY_BYTES, 30, 200]),
        bytes_max=st.sampled_from([small_txn.BYTES_MAX, 23, 100]),
    )
    def test_outcome_and_work_equal_those_of_the_general_path(
        self, seed, version, lease_keys_max, entry_bytes, bytes_max
    ):
        """The work decides which commands are postponed.  No budget is below ``bytes_max``."""
        self.version = version
        with (
            patch.object(leases, "LEASE_KEYS_MAX", lease_keys_max),
            patch.object(state_machine, "ENTRY_BYTES", entry_bytes),
            patch.multiple(small_txn, BYTES_MAX=bytes_max, PREFETCHED_PUTS=1),
            patch.multiple(txn, RANGE_BYTES_MAX=bytes_max, DELETED_BYTES_MAX=bytes_max),
        ):
            self.assert_same_outcomes(Commands(seed).entries())

    def test_reading_its_own_large_value_too_often_is_refused(self):
        put = Put(b"ka", bytes(EARLIER_VALUE_BYTES_MAX))
        refused = self.one(Txn((), (put, *[Range(b"ka")] * 100)))
        self.assertEqual(refused.code, "too_large")
        self.assertIsNone(self.value(b"ka"))

    def test_transaction_of_a_timer_worker_takes_the_short_path(self):
        self.apply(Grant(1000), Put(b"kworker", b"", 1), Put(b"ka", b""), Put(b"kb", b""))
        compares = (Compare(b"kworker", "lease", "=", 1), Compare(b"kc", "create", "=", 0))
        ops = (Range(b"ka"), DeleteRange(b"ka"), Put(b"kc", b"", 1), DeleteRange(b"kb"))
        with patch.object(txn, "attempt", lambda *arguments: self.fail("the general path")):
            self.assertTrue(self.one(Txn(compares, ops)).succeeded)
