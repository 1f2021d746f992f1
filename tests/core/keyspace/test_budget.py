"""The budgets of transactions, log entries and queries."""

from tests.core.keyspace.base import KeyspaceTestCase
from tests.support.memory_state import MemoryState
from uring.core.keyspace import (
    idempotency,
    keys,
    leases,
    queries,
    small_txn,
    sorting,
    state_machine,
    txn,
)
from uring.core.keyspace.commands import (
    Compare,
    DeleteRange,
    Expire,
    GetLease,
    GetLeases,
    Grant,
    KeepAlive,
    Once,
    Put,
    Range,
    Refused,
    Revoke,
    RevokeWithin,
    Txn,
)
from uring.core.keyspace.entry_encoding import Proposal, encode
from uring.core.keyspace.limits import TXN_PARTS_MAX

A, B, C = b"ka", b"kb", b"kc"
ALL = b"k", b"l"


class TransactionTests(KeyspaceTestCase):
    def setUp(self):
        super().setUp()
        self.apply(Grant(5000), *(Put(b"k%d" % number, bytes(100), 1) for number in range(10)))

    def contents(self):
        return [item for item in self.state.iterate(b"") if item[0][:1] != b"b"]

    def assert_refused(self, command, code):
        """The command is refused, and nothing has changed but the record of its batch."""
        before, applied = self.contents(), self.apply(command)
        self.assertEqual(([each.code for each in applied.results], applied.events), ([code], []))
        self.assertEqual(self.contents(), before)

    def test_visited_keys(self):
        """Comparisons, ranges, counts and nested parts share one number of keys."""
        self.patch(txn, "TXN_KEYS_MAX", 25)
        compare, count = Compare(ALL[0], "mod", ">", 0, ALL[1]), Range(*ALL, count_only=True)
        changes = Put(A, b"", 1), Put(b"k0", b""), DeleteRange(b"k1")
        self.assert_refused(Txn((compare,), (*changes, count, Txn((), (count,)))), "too_large")
        self.assertTrue(self.one(Txn((compare,), (*changes, count))).succeeded)

    def test_read_bytes(self):
        """A transaction whose result would be too large has no effect."""
        self.patch(txn, "RANGE_BYTES_MAX", 1000)
        self.patch(small_txn, "BYTES_MAX", 500)
        self.assert_refused(Txn((), (Put(A, b""), *[Range(b"k0")] * 8)), "too_large")
        self.assert_refused(Txn((), (Put(A, bytes(600)), Range(A), Range(A))), "too_large")

    def test_replaced_and_read_bytes(self):
        """A transaction can replace and read as much as the two limits say."""
        self.patch(txn, "RANGE_BYTES_MAX", 700)
        self.patch(txn, "DELETED_BYTES_MAX", 700)
        result = self.one(Txn((), (DeleteRange(b"k0", b"k5"), Range(b"k5", b"l"))))
        self.assertEqual((len(result.results[0].previous), result.results[1].count), (5, 5))

    def test_deletions_share_one_key_limit(self):
        self.patch(txn, "DELETED_KEYS_MAX", 6)
        halves = DeleteRange(b"k0", b"k5"), DeleteRange(b"k5", b"l")
        self.assert_refused(Txn((), halves), "conflict")

    def test_nested_changes_share_one_limit(self):
        self.patch(txn, "TXN_CHANGES_MAX", 2)
        self.assert_refused(
            Txn((), (Put(A, b""), Txn((), (Put(B, b""), DeleteRange(C))))), "too_large"
        )

    def test_key_names_count_as_deleted_bytes(self):
        self.patch(txn, "DELETED_BYTES_MAX", 3000)
        self.apply(Put(A + bytes(4000), b""))
        self.assert_refused(DeleteRange(A, B), "conflict")

    def test_too_many_nested_operations_are_rejected(self):
        group = Txn((), (Range(A),) * 128)
        self.assert_refused(Txn((), (Put(A, b""), *[group] * (TXN_PARTS_MAX // 128))), "too_large")

    def test_refused_change_of_the_tokens(self):
        self.patch(txn, "TXN_KEYS_MAX", 1)
        self.assert_refused(Txn((), (Put(keys.AUTH, b"\x90"), Range(*ALL))), "too_large")

    def test_full_lease(self):
        """Only the keys that a transaction adds to a lease count."""
        self.patch(leases, "LEASE_KEYS_MAX", 10)
        self.assertEqual(self.one(Put(b"k0", b"new", 1)).previous.version, 1)
        self.assertTrue(self.one(Txn((), (Put(A, b"", 1), DeleteRange(b"k0")))).succeeded)
        self.assert_refused(Txn((), (Put(b"k1", b"", 1), Put(B, b"", 1))), "conflict")


class EntryTests(KeyspaceTestCase):
    def setUp(self):
        super().setUp()
        self.apply(Put(A, bytes(600)), Put(B, bytes(600)), Put(C, bytes(600)))
        self.patch(state_machine, "ENTRY_BYTES", 1000)

    def apply_made_at(self, floor, *commands):
        self.sequence += 1
        batch = Proposal(1, 1, self.sequence, floor, list(commands), 0, self.version)
        return self.machine.apply(self.state, self.sequence, encode(batch))

    def test_rest_is_postponed(self):
        for command in (lambda name: Put(name, bytes(600)), DeleteRange):
            applied = self.apply(*map(command, (A, B, C)))
            self.assertEqual((len(applied.results), applied.is_postponed), (2, True))
            self.assertEqual(self.query(Range(C)).items[0].version, 1)

    def test_an_entry_is_not_postponed_after_its_last_command(self):
        self.assertFalse(self.apply(Put(A, b""), Put(B, b"")).is_postponed)

    def test_later_batches(self):
        """Batches that were made before the proposer knew are postponed, too."""
        self.apply(Put(A, b""), Put(B, b""), Put(C, b"first"))
        for floor in (2, 3):
            applied = self.apply_made_at(floor, Put(C, b"second"))
            self.assertEqual((applied.results, applied.is_postponed), ([], True))
        self.assertEqual(len(self.apply_made_at(5, Put(C, b"first")).results), 1)

    def test_version_1_applies_all_commands_of_an_entry(self):
        self.version = 1
        self.assertEqual(len(self.apply(Put(A, b""), Put(B, b""), Put(C, b"")).results), 3)


class LeaseTests(KeyspaceTestCase):
    def setUp(self):
        super().setUp()
        self.apply(Grant(5000), *(Put(name, bytes(600), 1) for name in (A, B, C)))

    def test_end_in_parts(self):
        """A large lease ends at once, and loses its keys with the following commands."""
        self.patch(state_machine, "DELETED_BYTES_MAX", 1500)
        self.patch(state_machine, "LEASE_PART_BYTES", 1)
        first = self.one(Revoke(1))
        self.assertEqual((first.alive, first.is_ending), (False, True))
        self.assertEqual(self.names(Range(*ALL)), [B, C])
        self.assertFalse(self.one(KeepAlive(1)).alive)
        self.assertFalse(self.query(GetLease(1))[0].alive)
        self.assertEqual(self.query(GetLeases(0, 10)).items, ())
        self.assertIsInstance(self.one(Put(A, b"", 1)), Refused)
        self.assertIsInstance(self.one(Grant(5000, 1)), Refused)
        self.assertEqual([self.one(Expire(1, 99)).is_ending for _ in "bc"], [True, False])
        self.assertEqual((self.names(Range(*ALL)), leases.list_all(self.state, 0, 9)), ([], []))

    def test_many_chosen_ids(self):
        """A free ID is found in few steps, or by the next request."""
        self.apply(*(Grant(5000, 101 + number) for number in range(100)))
        self.assertEqual(self.one(Grant(5000)).id, 1118)
        self.patch(leases, "ID_STEPS", (1,))
        self.apply(Grant(5000, 1121), Grant(5000, 1122))
        self.assertEqual(
            (self.one(Grant(5000)).code, self.one(Grant(5000)).id), ("overloaded", 1123)
        )

    def test_revoke_within_fails_if_a_key_is_outside_its_prefixes(self):
        self.assertEqual(self.one(RevokeWithin(1, (A, B))).code, "forbidden")
        self.assertEqual(self.names(Range(*ALL)), [A, B, C])
        self.assertFalse(self.one(RevokeWithin(1, (A, B, C))).alive)

    def test_list_of_large_leases(self):
        """A list of leases ends early if their values are large."""
        self.patch(leases, "LEASE_BYTES_SHOWN", 1000)
        self.apply(Grant(5000))
        page = self.query(GetLeases(0, 10))
        self.assertEqual((len(page.items), page.last), (1, 1))


class OnceTests(KeyspaceTestCase):
    def setUp(self):
        super().setUp()
        self.patch(idempotency, "ONCE_KEPT_BYTES_MAX", 5000)
        self.patch(idempotency, "ONCE_RESULT_BYTES_MAX", 4000)
        self.apply(Put(B, bytes(1500)))

    def large(self, key, count=1):
        return Once(key, Txn((), (Put(C, key.encode()), *[Range(B)] * count)))

    def test_large_results_of_others(self):
        small = Once("small", Put(A, b"older"))
        result = self.one(small)
        self.apply(Put(A, b"newer"), *(self.large(str(number)) for number in range(20)))
        self.assertEqual((self.one(small), self.value(A)), (result, b"newer"))
        self.assertEqual(len(list(self.state.iterate(b"q"))), 3)

    def test_result_that_is_not_kept(self):
        """The request is still applied only once."""
        results = [self.one(self.large(key)) for key in "abcd"]
        self.assertEqual(self.one(self.large("d")), results[-1])
        self.assertTrue(self.one(self.large("huge", 3)).succeeded)
        self.apply(Put(C, b"newer"))
        for command in (self.large("a"), self.large("huge", 3)):
            self.assertEqual((self.one(command).code, self.value(C)), ("outcome_unknown", b"newer"))


class QueryTests(KeyspaceTestCase):
    def setUp(self):
        super().setUp()
        self.apply(Put(A, b"1"), Put(B, b"1"), Put(A, b"2"), DeleteRange(B), Put(C, b"1"))

    def test_a_read_only_transaction_can_read_old_revisions(self):
        old = Txn((), (Range(*ALL, revision=3),))
        result = self.query(Txn((Compare(A, "value", "=", b"1"),), (), (Range(A), old)))
        self.assertEqual((result.succeeded, result.revision), (False, 6))
        self.assertEqual([each.name for each in result.results[1].results[0].items], [A, B])
        self.assertEqual(self.query(Txn((), (Range(A, revision=9),))).code, "future_revision")

    def test_sum_of_keys(self):
        """The limit is for several ranges.  A single one reads each key only once."""
        self.patch(queries, "QUERY_KEYS_MAX", 1)
        count = Range(*ALL, count_only=True)
        self.assertEqual(self.query(Txn((), (count, count))).code, "too_large")
        self.assertEqual(self.query(count).count, 2)

    def test_sum_of_results(self):
        self.patch(queries, "RANGE_BYTES_MAX", 100)
        self.assertEqual(self.query(Txn((), (Range(A),) * 5)).code, "too_large")

    def test_count_reads_no_values(self):
        self.patch(MemoryState, "iterate", None)
        self.assertEqual(self.query(Range(*ALL, count_only=True)).count, 2)

    def test_count_at_an_old_revision(self):
        counts = [self.query(Range(*ALL, count_only=True, revision=n)).count for n in range(1, 7)]
        self.assertEqual(counts, [0, 1, 2, 2, 1, 2])

    def test_sorted_in_parts(self):
        """Keys with the same value keep their order, as in one sort."""
        self.apply(*(Put(b"k%d" % number, b"%d" % (number % 3)) for number in range(9)))
        ranges = [Range(*ALL, sort="value", descending=each) for each in (False, True)]
        whole = list(map(self.names, ranges))
        self.patch(sorting, "SORTED_AT_ONCE", 2)
        self.assertEqual(list(map(self.names, ranges)), whole)
