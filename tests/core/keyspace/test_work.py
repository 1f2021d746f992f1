"""Random requests around the limits cause bounded work, which the store counts independently."""

import hashlib

from attrs import define
from twisted.trial.unittest import SynchronousTestCase

from tests.core.keyspace.requests import Requests
from tests.selection import slow
from tests.support.memory_state import MemoryState
from uring.core.keyspace import (
    history,
    idempotency,
    keys,
    leases,
    queries,
    small_txn,
    state_machine,
    txn,
)
from uring.core.keyspace.commands import Refused
from uring.core.keyspace.entry_encoding import Proposal, encode
from uring.core.keyspace.state_machine import RULES, StateMachine

KEYS, SIZE, PARTS = 40, 2000, 600
READ, REPLACED, ENTRY_BYTES = 64 * SIZE, 32 * SIZE, 8 * SIZE
LARGEST_KEY = 4097 + SIZE + 100
LIMITS = {
    txn: {
        "TXN_KEYS_MAX": 2 * KEYS,
        "DELETED_KEYS_MAX": KEYS,
        "DELETED_BYTES_MAX": REPLACED,
        "RANGE_BYTES_MAX": READ,
        "TXN_PARTS_MAX": PARTS,
    },
    small_txn: {"BYTES_MAX": SIZE // 4, "EARLIER_VALUE_BYTES_MAX": SIZE},
    state_machine: {
        "ENTRY_KEYS": KEYS // 2,
        "ENTRY_BYTES": ENTRY_BYTES,
        "DELETED_BYTES_MAX": REPLACED,
        "LEASE_PART_BYTES": 4 * SIZE,
        "EARLIER_VALUE_BYTES_MAX": SIZE,
    },
    queries: {"QUERY_KEYS_MAX": 10 * KEYS, "RANGE_BYTES_MAX": READ, "TXN_PARTS_MAX": PARTS},
    keys: {"RANGE_BYTES_MAX": READ, "VALUE_BYTES_MAX": SIZE},
    leases: {"LEASE_KEYS_MAX": KEYS},
    history: {"RECORD_BYTES": SIZE},
    idempotency: {"ONCE_RESULT_BYTES_MAX": 4 * SIZE, "ONCE_KEPT_BYTES_MAX": READ},
}
"""The limits in the same proportions as the real ones, but small enough for thousands of tries."""


@define
class CountingState(MemoryState):
    visited: int = 0
    size: int = 0
    """The bytes of clients' keys that were read."""
    largest: int = 0
    """The size of the largest record that was written."""

    def get(self, key):
        value = MemoryState.get(self, key)
        self.size += len(key) + len(value) if value and key[:1] == b"k" else 0
        return value

    def get_all(self, keys):
        return {}  # as the store does if the values are large

    def iterate_keys(self, *bounds):
        for key in MemoryState.iterate_keys(self, *bounds):
            self.visited += 1
            yield key

    def iterate(self, *bounds):
        return ((key, self.get(key)) for key in self.iterate_keys(*bounds))

    def put(self, key, value):
        self.largest = max(self.largest, len(value))
        MemoryState.put(self, key, value)

    append = put

    def contents(self):
        """Return everything but the records of batches."""
        return {key: value for key, value in self._values.items() if key[:1] not in b"bp"}


class WorkTests(SynchronousTestCase):
    def setUp(self):
        for module, limits in LIMITS.items():
            for name, value in limits.items():
                self.patch(module, name, value)
        self.refusals = set()

    def try_seed(self, seed):
        requests, state, machine = Requests(seed, KEYS, SIZE), CountingState(), StateMachine()
        for number in range(1, 60):
            commands, before = requests.entry(), state.contents()
            state.visited = state.size = 0
            data = encode(Proposal(1, 1, number, number, commands, 0, RULES))
            results = machine.apply(state, number, data).results
            where = f"seed {seed}, entry {number}"
            self.assertTrue(results, where)
            self.assertLessEqual(state.visited, KEYS // 2 + 2 * KEYS + 1, where)
            # A put reads the old value twice; the second time, it is cached.
            size_max = READ + 2 * (ENTRY_BYTES + REPLACED + LARGEST_KEY)
            self.assertLessEqual(state.size, size_max, where)
            self.assertLessEqual(state.largest, REPLACED + 2 * LARGEST_KEY + len(data), where)
            if all(isinstance(each, Refused) for each in results):
                self.assertEqual(state.contents(), before, where)
            self.refusals |= {each.reason for each in results if isinstance(each, Refused)}
            state.visited = 0
            machine.query(state, requests.txn(reads=True))
            self.assertLessEqual(state.visited, 10 * KEYS + 1, where)

    @slow
    def test_random_workloads_pass_the_work_checks(self):
        for seed in range(3):
            self.try_seed(seed)

    @slow
    def test_every_limit_is_reached(self):
        for seed in range(3, 60):
            self.try_seed(seed)
        reasons = "\n".join(self.refusals)
        for limit in (
            "visits more",
            "reads more",
            "deletes more",
            "replaces more",
            "comparisons and operations",
            "elements each",
            "levels deep",
            "a value must",
            "a key must",
            "a lease can have",
            "only once",
        ):
            self.assertIn(limit, reasons)


def digest_of_version_1(seeds):
    """Return a hash of the results and states of random entries of cluster version 1."""
    digest = hashlib.sha256()
    for seed in range(seeds):
        requests, state, machine = Requests(seed, KEYS // 4, SIZE), MemoryState(), StateMachine()
        for number in range(1, 40):
            data = encode(Proposal(1, 1, number, number, requests.entry()))
            applied = machine.apply(state, number, data)
            told = repr((applied.results, applied.events)).replace(", is_ending=False", "")
            digest.update(data + told.encode() + machine.digest(state))
    return digest.hexdigest()[:16]


class Version1Tests(SynchronousTestCase):
    def test_results_never_change(self):
        """The hash is the one that the state machine of release 0.1.0 (7958a1a) gives."""
        self.assertEqual(digest_of_version_1(6), "7247264737c67b38")
