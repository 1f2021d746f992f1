"""Keys and ranges; tests.core.keyspace.test_etcd compares them with etcd."""

from collections.abc import Iterator
from typing import Any

from msgspec.structs import replace

from tests.core.keyspace.base import KeyspaceTestCase
from tests.support.memory_state import MemoryState
from uring.core.keyspace import keys
from uring.core.keyspace.commands import (
    DeleteRange,
    Grant,
    Once,
    Put,
    PutResult,
    Range,
    Refused,
    Txn,
)
from uring.core.keyspace.keys import after
from uring.core.keyspace.limits import KEY_BYTES_MAX, VALUE_BYTES_MAX

A, B = b"ka", b"kb"


class PutTests(KeyspaceTestCase):
    def test_revisions(self) -> None:
        """A key has the revision of its creation, of its last change, and the number of changes."""
        self.apply(Put(A, b"1"), Put(B, b"1"))
        result = self.one(Put(A, b"2"))
        self.assertEqual((result.revision, result.previous.value), (4, b"1"))
        (item,) = self.query(Range(A)).items
        found = item.create_revision, item.mod_revision, item.version, item.value, item.lease
        self.assertEqual(found, (2, 4, 2, b"2", 0))

    def test_created_again(self) -> None:
        """A key that was deleted begins with version 1."""
        self.apply(Put(A, b"1"), Put(A, b"2"), DeleteRange(A), Put(A, b"3"))
        (item,) = self.query(Range(A)).items
        self.assertEqual((item.create_revision, item.version), (5, 1))

    def test_limits(self) -> None:
        """Keys have 1 to 4096 bytes and are in a key space; values have up to 1.5 MiB."""
        for put in (
            Put(b"k", b""),
            Put(b"k" * (KEY_BYTES_MAX + 2), b""),
            Put(b"xa", b""),
            Put(A, bytes(VALUE_BYTES_MAX + 1)),
        ):
            self.assertEqual(self.one(put).code, "bad_request", put)
        self.assertEqual(list(self.state.iterate(b"k")), [])
        self.assertIsInstance(self.one(Put(b"k" * (KEY_BYTES_MAX + 1), b"")), PutResult)
        self.assertIsInstance(self.one(Put(A, bytes(VALUE_BYTES_MAX))), PutResult)

    def test_many_deletes(self) -> None:
        """A range with too many keys is deleted in parts."""
        from uring.core.keyspace import txn

        self.patch(txn, "DELETED_KEYS_MAX", 1)
        self.apply(Put(A, b""), Put(B, b""))
        self.assertIsInstance(self.one(DeleteRange(b"k", b"l")), Refused)
        self.assertEqual(len(self.one(DeleteRange(A, B)).previous), 1)

    def test_large_deletes(self) -> None:
        """A range with too much data is deleted in parts."""
        from uring.core.keyspace import small_txn, txn

        self.patch(small_txn, "BYTES_MAX", 500)
        self.patch(txn, "DELETED_BYTES_MAX", 1000)
        self.apply(Put(A, bytes(600)), Put(B, bytes(600)))
        self.assertIsInstance(self.one(DeleteRange(b"k", b"l")), Refused)
        self.assertIsInstance(self.one(Txn((), (Put(A, b""), DeleteRange(B)))), Refused)
        self.assertEqual(len(self.one(DeleteRange(A, B)).previous), 1)


class RangeTests(KeyspaceTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.apply(*(Put(b"k" + name, name) for name in (b"a/2", b"b", b"a/1", b"a/3", b"a")))

    def test_pages(self) -> None:
        """A result ends by number or by size, and is never empty while there are keys."""
        everything = Range(b"k", b"l")
        self.assertEqual(self.names(everything), [b"ka", b"ka/1", b"ka/2", b"ka/3", b"kb"])
        first = self.query(Range(b"k", b"l", limit=2))
        self.assertEqual(([each.key for each in first.items], first.more), ([b"a", b"a/1"], True))
        small = self.query(Range(b"k", b"l", size=1))
        self.assertEqual(([each.key for each in small.items], small.more), ([b"a"], True))
        self.assertEqual(self.names(Range(b"ka/1\0", b"ka0", limit=9)), [b"ka/2", b"ka/3"])

    def test_large_range(self) -> None:
        """A range is sorted and filtered as a whole or not at all."""
        self.patch(keys, "RANGE_BYTES_MAX", 100)
        for options in ({"sort": "mod"}, {"create": (1, 9)}, {"mod": (1, 9)}):
            found = self.query(Range(b"k", b"l", limit=1, count_all=True, **options))
            self.assertEqual((found.items, found.count, found.more), ((), 5, True), options)

    def test_keys_only(self) -> None:
        """Values that are not returned do not count for the maximum size."""
        self.patch(keys, "RANGE_BYTES_MAX", 400)
        self.apply(*(Put(b"ka/%d" % number, bytes(300 - number)) for number in (1, 2, 3)))
        query = Range(b"k", b"l", keys_only=True)
        for sort, last in (("", b"kb"), ("version", b"ka/3")):
            found = self.query(replace(query, sort=sort))
            self.assertEqual((found.count, found.more), (5, False))
            self.assertEqual((found.items[-1].name, found.items[-1].value), (last, b""))
        self.assertEqual(self.query(replace(query, sort="value")).items, ())
        found = self.query(Range(b"ka/3", b"l", keys_only=True, sort="value"))
        self.assertEqual(
            [(each.name, each.value) for each in found.items], [(b"ka/3", b""), (b"kb", b"")]
        )

    def folders(self, prefix: bytes, start: bytes = b"", limit: int = 0) -> Any:
        name = b"k" + prefix
        query = Range(
            b"k" + start if start else name,
            after(name),
            limit=limit,
            delimiter=b"/",
            prefix=len(name),
        )
        found = self.query(query)
        return [each.key for each in found.items], [each[1:] for each in found.folders], found.more

    def test_folders(self) -> None:
        """With a delimiter, one level of keys is listed."""
        self.apply(Put(b"ka/x/1", b""), Put(b"ka/x/2", b""), Put(b"k/", b""), Put(b"ka0", b""))
        self.assertEqual(self.folders(b""), ([b"a", b"a0", b"b"], [b"/", b"a/"], False))
        self.assertEqual(self.folders(b"a/"), ([b"a/1", b"a/2", b"a/3"], [b"a/x/"], False))
        self.assertEqual(self.folders(b"a/x/"), ([b"a/x/1", b"a/x/2"], [], False))
        self.assertEqual(self.folders(b"", limit=3), ([b"a"], [b"/", b"a/"], True))
        self.assertEqual(self.folders(b"", start=b"a0"), ([b"a0", b"b"], [], False))

    def test_keys_in_folders_are_not_read(self) -> None:
        """A folder takes as long as a key."""
        self.apply(*(Put(f"kbig/{number}".encode(), b"") for number in range(500)))
        read = []
        iterate = MemoryState.iterate

        def counted(*about: Any) -> Iterator[tuple[bytes, bytes]]:
            for found in iterate(*about):
                read.append(found)
                yield found

        self.patch(MemoryState, "iterate", counted)
        self.assertEqual(self.folders(b"b"), ([b"b"], [b"big/"], False))
        self.assertLess(len(read), 5)


class Version2Tests(KeyspaceTestCase):
    version = 2

    def test_limits(self) -> None:
        """Entries of this version keep its limits of values and lease IDs."""
        self.assertIsInstance(self.one(Put(A, bytes(2**20))), PutResult)
        large = Put(A, bytes(2**20 + 1))
        for command in (large, Once("a", large), Txn((), (large,)), Grant(5000, 2**63)):
            self.assertEqual(self.one(command).code, "bad_request")
