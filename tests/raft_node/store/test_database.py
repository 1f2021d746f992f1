"""Reading the old values of several keys from LevelDB at once."""

import threading
from collections.abc import Iterator, Sequence
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.internet.task import Clock

from tests.raft_node.store.base import DirectoryTestCase, commit, gather, merge, run, write
from tests.selection import slow
from tests.support.properties import examples
from tests.support.waiting import WAIT_SECONDS
from uring.raft_node.store import database
from uring.raft_node.store.failures import StoreDamaged
from uring.raft_node.store.leveldb import read, seek_all

KEYS = [b"k%05d" % number for number in range(2000)]
FEW = st.sampled_from([b"", b"a", b"a\0", b"b", b"d", b"e", b"\xff", b"\xff\xff"])


class OldValueTests(DirectoryTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.directory = self.open()
        self.state = self.directory.state
        self.state.cache.limit = 0
        write(self.directory.log, run(1, 3))

    def old_values(self, keys: Sequence[bytes]) -> dict[bytes, bytes | None]:
        transaction = self.state.begin()
        transaction.put(b"session", b"")
        return transaction.get_all(keys)

    @settings(deadline=None, max_examples=examples(50))
    @given(st.dictionaries(FEW, st.none() | st.binary(max_size=2)), st.lists(FEW))
    def test_same_as_single_reads(self, changes: dict[bytes, Any], wanted: list[bytes]) -> None:
        """The iterator finds the same values for present, deleted, missing and repeated keys."""
        gather(self.state, 1, changes)
        self.state.write_all()
        db, keys = self.state.db, sorted(b"\x02" + key for key in wanted)
        self.assertEqual(list(seek_all(db, keys)), [read(db, key) for key in keys])

    def test_large_values(self) -> None:
        """Keys are left out, instead of reading many large values at once."""
        self.patch(database, "READ_BYTES", 250)
        self.patch(database, "SEEK_SECONDS", None)
        commit(self.state, 1, dict.fromkeys(KEYS[:10], bytes(100)))
        for read_all in (self.old_values, self.state.get_all):
            self.assertEqual(read_all(KEYS[:10]), dict.fromkeys(KEYS[:3], bytes(100)))

    @slow
    def test_no_merge(self) -> None:
        """Reading old values does not make LevelDB merge its tables."""
        self.patch(database, "SEEK_SECONDS", None)
        self.patch(database, "KEY_SECONDS", 1)
        self.patch(database, "STEP_SECONDS", 1)
        for index in (1, 2, 3):
            commit(self.state, index, dict.fromkeys(KEYS[index - 1 :: 3], b"v"))
        for _ in range(5):
            self.assertEqual(self.old_values(KEYS), dict.fromkeys(KEYS, b"v"))
        self.assertNotIn("Compacting", (self.path / "db" / "LOG").read_text())

    def test_damaged(self) -> None:
        """A damaged table is reported, also if an older table has values for the same keys."""
        commit(self.state, 1, dict.fromkeys(KEYS, b"old"))
        merge(self.state)
        commit(self.state, 2, dict.fromkeys(KEYS, b"new"))
        with max((self.path / "db").glob("*.ldb")).open("r+b") as table:
            table.seek(table.read().rindex(b"new"))
            table.write(b"N")
        self.patch(database, "SEEK_SECONDS", None)
        self.assertRaises(StoreDamaged, self.old_values, KEYS)

    def test_slow_iterator(self) -> None:
        """Reads do not wait for a slow iterator or start another one, but closing waits for it."""
        steps: list[str] = []
        may_end = threading.Event()
        self.addCleanup(may_end.set)

        def slow(db: Any, keys: list[bytes]) -> Iterator[bytes | None]:
            may_end.wait(WAIT_SECONDS)
            steps.append("closed" if db.closed else "open")
            yield from ()

        self.patch(database, "seek_all", slow)
        self.patch(database, "SEEK_SECONDS", 0)
        commit(self.state, 1, dict.fromkeys(KEYS, b"v"))
        for _ in range(2):
            self.assertEqual(self.old_values(KEYS), dict.fromkeys(KEYS, b"v"))
        thread = self.state.database._thread
        shutdown = thread.shutdown

        def end_and_wait() -> None:
            may_end.set()
            shutdown()

        self.patch(thread, "shutdown", end_and_wait)
        self.directory.close()
        self.assertEqual(steps, ["open"])

    def test_pause(self) -> None:
        """After a slow iterator, iterators are disabled for much longer than that one took."""
        clock, seeks = Clock(), []

        def slow(db: Any, keys: list[bytes]) -> Iterator[bytes | None]:
            seeks.append(clock.seconds())
            clock.advance(1 + len(keys) * database.KEY_SECONDS)
            return seek_all(db, keys)

        self.patch(database, "seek_all", slow)
        self.patch(database, "SEEK_SECONDS", None)
        self.patch(database, "monotonic", clock.seconds)
        self.patch(database, "thread_time", clock.seconds)
        for seconds in (0, 19, 2):
            clock.advance(seconds)
            self.old_values(KEYS[:10])
        self.assertEqual([round(each) for each in seeks], [0, 22])

    def test_one_long_step_pauses_iterators_although_the_others_are_quick(self) -> None:
        clock, seeks = Clock(), []

        def skipping(db: Any, keys: list[bytes]) -> Iterator[bytes | None]:
            seeks.append(clock.seconds())
            clock.advance(len(keys) * database.KEY_SECONDS / 2)
            yield from seek_all(db, keys)

        self.patch(database, "seek_all", skipping)
        self.patch(database, "SEEK_SECONDS", None)
        self.patch(database, "monotonic", clock.seconds)
        self.patch(database, "thread_time", clock.seconds)
        for seconds in (0, 0.01, 1):
            clock.advance(seconds)
            self.old_values(KEYS[:100])
        self.assertEqual([round(each) for each in seeks], [0, 1])
