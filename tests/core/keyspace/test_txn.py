"""Transactions and idempotency keys; test_etcd.py compares transactions with etcd."""

from collections.abc import Iterator

from hypothesis import given, settings
from hypothesis import strategies as st

from tests.core.keyspace.base import KeyspaceTestCase
from tests.core.keyspace.strategies import COMMANDS, NAMES, OPS, A, B
from tests.support.memory_state import MemoryState
from tests.support.properties import examples
from uring.core.keyspace import idempotency
from uring.core.keyspace.changes import Change, FailedTxn
from uring.core.keyspace.commands import (
    Command,
    Compare,
    DeleteRange,
    Once,
    Op,
    Put,
    PutResult,
    Range,
    Refused,
    Txn,
    TxnResult,
)
from uring.core.keyspace.limits import TXN_DEPTH_MAX, TXN_OPERATIONS_MAX
from uring.core.keyspace.records import KeyValue


class TxnTests(KeyspaceTestCase):
    def test_one_revision(self) -> None:
        """All changes of a transaction have one revision, and watches get its label."""
        applied = self.apply(Txn((), (Put(A, b"1"), Put(B, b"2")), label="cas"))
        changes = [
            (each.revision, each.name, each.label)
            for each in applied.events
            if type(each) is Change
        ]
        self.assertEqual(changes, [(2, A, "cas"), (2, B, "cas")])
        self.assertEqual(self.machine.revision(self.state), 2)

    def test_failed(self) -> None:
        """A labelled transaction whose comparisons do not hold is reported without a revision."""
        txn = Txn((Compare(A, "value", "=", b"0"),), (Put(A, b"1"),), (Range(A),), "cas")
        applied = self.apply(txn)
        assert applied.results is not None
        result = applied.results[0]
        assert isinstance(result, TxnResult)
        self.assertEqual(applied.events, [FailedTxn(1, txn, result)])
        self.assertEqual(self.apply(Txn(txn.compares, txn.then)).events, [])
        self.assertEqual(self.machine.revision(self.state), 1)

    def test_comparison_of_a_range(self) -> None:
        """All keys must match, and the first one that does not decides without reading the rest."""
        self.apply(*(Put(b"k%d" % number, b"") for number in range(9)))
        iterate, read = MemoryState.iterate, []

        def count(state: MemoryState, *bounds: bytes) -> Iterator[tuple[bytes, bytes]]:
            for item in iterate(state, *bounds):
                read.append(item[0])
                yield item

        self.patch(MemoryState, "iterate", count)
        for compare, holds, keys in (
            (Compare(b"k", "create", "=", 0, b"l"), False, 1),
            (Compare(b"k", "create", "<", 5, b"l"), False, 4),
            (Compare(b"k", "create", ">", 0, b"l"), True, 9),
            (Compare(b"kx", "create", "=", 0, b"l"), True, 0),
            (Compare(b"kx", "create", ">", 0, b"l"), False, 0),
            (Compare(b"kx", "value", "=", b"", b"l"), False, 0),
        ):
            read.clear()
            self.assertEqual((self.one(Txn((compare,), ())).succeeded, len(read)), (holds, keys))

    def test_refused_as_a_whole(self) -> None:
        """A transaction with a mistake in either branch changes nothing."""
        put, deep = Put(A, b"1"), Txn((), ())
        for _ in range(TXN_DEPTH_MAX):
            deep = Txn((), (deep,))
        for txn in (
            Txn((), (put, Put(b"k", b""))),
            Txn((), (put,), (Put(b"", b""),)),
            Txn((), (put, put)),
            Txn((), (put, DeleteRange(b"k", b"l"))),
            Txn((), (put, Txn((), (), (put,)))),
            Txn((Compare(A, "mod", "=", b"0"),), (put,)),
            Txn((Compare(A, "value", "=", 0),), (put,)),
            Txn((), (put,) * (TXN_OPERATIONS_MAX + 1)),
            Txn((), (put, deep)),
        ):
            self.assertEqual(self.one(txn).code, "bad_request", txn)
        for lease in (77, -2):
            self.assertEqual(self.one(Txn((), (put, Put(B, b"", lease)))).code, "conflict")
        self.assertIsNone(self.value(A))

    @settings(deadline=None, max_examples=examples(200))
    @given(st.lists(st.lists(COMMANDS, max_size=3), max_size=4))
    def test_never_raises(self, batches: list[list[Command]]) -> None:
        """Two replicas apply any commands without an exception, and with equal results."""
        other = type(self)("test_never_raises")
        self.setUp()
        other.setUp()
        for batch in batches:
            self.assertEqual(self.apply(*batch), other.apply(*batch))
        self.assertEqual(self.machine.digest(self.state), other.machine.digest(other.state))

    @settings(deadline=None)
    @given(st.lists(OPS, max_size=4).map(tuple), NAMES, st.binary(max_size=3))
    def test_fast_path(self, before: tuple[Op, ...], name: bytes, value: bytes) -> None:
        """A put does the same as a transaction with this put."""
        outcomes = []
        for command in (Put(name, value), Txn((), (Put(name, value),))):
            self.setUp()
            self.apply(Txn((), before))
            applied = self.apply(command)
            outcomes.append((applied.events, self.machine.digest(self.state)))
        self.assertEqual(*outcomes)


class OnceTests(KeyspaceTestCase):
    def test_repeated(self) -> None:
        """A repeated request has the same result, and changes nothing."""
        first = Once("order-1", Put(A, b"1"))
        self.assertEqual(self.one(first), PutResult(2, None))
        self.apply(Put(A, b"2"))
        self.assertEqual(self.one(first), PutResult(2, None))
        self.assertEqual(self.value(A), b"2")
        self.assertEqual(self.one(Once("order-1", Put(A, b"3"))).code, "idempotency_key_reused")

    def test_every_kind(self) -> None:
        """Results of each kind are stored."""
        txn = Txn((), (Put(B, b"\xff"), Range(b"k", b"l"), Txn((), (DeleteRange(A),))))
        commands: tuple[Put | Txn | DeleteRange, ...] = (Put(A, b"1"), txn, DeleteRange(B))
        for number, command in enumerate(commands):
            once = Once(f"k{number}", command)
            self.assertEqual(self.one(once), self.one(once))

    def test_refused(self) -> None:
        """The result of a refused command is not stored."""
        self.assertIsInstance(self.one(Once("k", Put(b"", b"1"))), Refused)
        self.assertEqual(self.one(Once("k", Put(A, b"1"))), PutResult(2, None))
        for key in ("", "x" * 256):
            self.assertIsInstance(self.one(Once(key, Put(A, b"1"))), Refused)

    def test_oldest_results_go(self) -> None:
        """The number and the size of the stored results are limited."""
        self.version = 1
        self.patch(idempotency, "ONCE_KEPT_MAX", 3)
        for number in range(4):
            self.apply(Once(f"k{number}", Put(A, str(number).encode())))
        self.assertEqual(self.one(Once("k1", Put(A, b"1"))).revision, 3)
        again = self.one(Once("k0", Put(A, b"0")))
        self.assertEqual((again.revision, KeyValue(A, again.previous.record).value), (6, b"3"))
        self.assertEqual(len(list(self.state.iterate(b"i"))), 3)
        self.patch(idempotency, "ONCE_KEPT_BYTES_MAX", 1000)
        self.apply(Put(A, bytes(2000)), Once("big", Put(A, b"1")))
        self.assertEqual([key for key, _ in self.state.iterate(b"i")], [b"ibig"])
        self.assertEqual(len(list(self.state.iterate(b"j"))), 1)
