"""Tests of writing the state behind: store/pending.py and its use by store/state.py."""

import threading
from typing import Any
from unittest import mock

import hypothesis.strategies as st
from hypothesis import given, settings

from tests.raft_node.store.base import DirectoryTestCase, commit, gather, run, sync, write
from tests.support.properties import examples
from uring.raft_node.store.directory import DataDirectory
from uring.raft_node.store.state import StateStore
from uring.raft_node.store.state_cache import RECORD_OVERHEAD, RecordCache


def stored(state: StateStore) -> dict[bytes, bytes]:
    """Return what LevelDB has of the machines' data."""
    return {key[1:]: value for key, value in state.db.iterator(prefix=b"\x02")}


class PendingTests(DirectoryTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.directory = self.open()
        self.state = self.directory.state
        self.state.cache.limit = 0  # so that the pending changes are read
        write(self.directory.log, run(1, 20))

    def test_seen_at_once(self) -> None:
        """Committed changes are read before LevelDB has them, also while a job is under way."""
        gather(self.state, 1, {b"a": b"1", b"b": b"1", b"c": b"1"})
        job = self.state.write()
        gather(self.state, 2, {b"a": b"2", b"b": None})
        self.assertEqual(stored(self.state), {})
        for write_first in (False, True):
            if write_first:
                job.write()
            found = {key: self.state.get(key) for key in (b"a", b"b", b"c", b"d")}
            self.assertEqual(found, {b"a": b"2", b"b": None, b"c": b"1", b"d": None})
        job.done()
        self.assertEqual(self.state.get(b"a"), b"2")
        self.assertEqual(stored(self.state), {b"a": b"1", b"b": b"1", b"c": b"1"})

    def test_whoever_reads_in_order_sees_it(self) -> None:
        """Iterators, views and snapshots are of all that was committed."""
        gather(self.state, 1, {b"a": b"1"})
        self.assertEqual(dict(self.state.iterate(b"")), {b"a": b"1"})
        gather(self.state, 2, {b"b": b"2"})
        view = self.state.view()
        gather(self.state, 3, {b"c": b"3"})
        self.assertEqual(dict(view.iterate(b"")), {b"a": b"1", b"b": b"2"})
        view.close()
        reader = self.state.snapshot_reader()
        self.assertEqual(reader.meta.index, 3)
        self.assertEqual(dict(reader.iterate(b"")), {b"a": b"1", b"b": b"2", b"c": b"3"})
        reader.close()
        self.assertEqual(stored(self.state), {b"a": b"1", b"b": b"2", b"c": b"3"})

    def test_reactor_does_not_write(self) -> None:
        """Neither an iteration nor a new view writes, so neither waits for the disk."""
        gather(self.state, 1, {b"a": b"1"})
        view = self.state.view()
        self.addCleanup(view.close)
        gather(self.state, 2, {b"b": b"2"})
        self.assertEqual(list(self.state.iterate_keys(b"")), [b"a", b"b"])
        self.assertEqual(stored(self.state), {})
        self.state.write_all()
        self.assertEqual(list(view.iterate_keys(b"")), [b"a"])

    def test_views_that_are_never_read(self) -> None:
        """Their changes still count for the size from which a write is wanted."""
        self.state.gather_bytes = 1000
        for index in (1, 2):
            self.assertFalse(self.state.wants_write)
            gather(self.state, index, {b"%d" % index: bytes(500)})
            self.state.view().close()
        self.assertTrue(self.state.wants_write)

    def test_written_once(self) -> None:
        """A job that the reactor overtook does nothing: it would bring back old values."""
        gather(self.state, 1, {b"a": b"1"})
        job = self.state.write()
        gather(self.state, 2, {b"a": b"2"})
        self.state.write_all()
        job.write()
        job.done()
        self.assertEqual((stored(self.state), self.state.get(b"a")), ({b"a": b"2"}, b"2"))

    def test_crash(self) -> None:
        """A crash takes what was not flushed, written or not; the log has it."""
        commit(self.state, 1, {b"a": b"1"})
        gather(self.state, 2, {b"a": b"2"})
        self.state.write_all()
        again = self.open(self.crash())
        self.assertEqual((again.state.applied_index, again.state.get(b"a")), (1, b"1"))
        self.assertEqual(again.log.last_index(), 20)

    def test_closed(self) -> None:
        """Nothing is to be applied again after an orderly end."""
        gather(self.state, 2, {b"a": b"2"})
        self.directory.close()
        again = self.open()
        self.assertEqual((again.state.applied_index, again.state.get(b"a")), (2, b"2"))

    def test_entry_without_effect(self) -> None:
        """That an entry was applied is written, even if it changed nothing."""
        gather(self.state, 7)
        sync(self.state)
        self.assertEqual(self.open(self.crash()).state.applied_index, 7)

    def test_sync_covers_what_gathered(self) -> None:
        """A sync first writes the changes that it covers, whether or not a job has begun."""
        gather(self.state, 1, {b"a": b"1"})
        self.state.write()
        gather(self.state, 2, {b"b": b"2"})
        job = self.state.sync()
        gather(self.state, 3, {b"c": b"3"})
        job.write()
        job.done()
        self.assertEqual(self.state.synced_index, 2)
        again = self.open(self.crash()).state
        self.assertEqual((again.applied_index, dict(again.iterate(b""))[b"b"]), (2, b"2"))

    def test_full(self) -> None:
        """A full generation asks to be written; where that does not happen, the next one waits."""
        self.state.gather_bytes = 1000
        gather(self.state, 1, {b"a": b"x" * 800})
        self.assertFalse(self.state.wants_write)
        gather(self.state, 3, dict.fromkeys((b"b", b"c", b"d", b"e"), b"x" * 800))
        self.assertTrue(self.state.wants_write)
        self.state.write()
        self.assertFalse(self.state.wants_write)
        gather(self.state, 4, {b"f": b"x" * 800})
        self.assertEqual(stored(self.state), {})
        gather(self.state, 5, {b"g": b"x" * 800})
        keys = [b"a", b"b", b"c", b"d", b"e", b"f", b"g"]
        self.assertEqual(sorted(stored(self.state)), keys)

    def test_behind(self) -> None:
        """A large commit is left to a thread.  Only a caller that does not wait must write it."""
        self.state.gather_bytes = 1000
        gather(self.state, 1, {b"a": bytes(1000)})
        self.state.write()
        self.assertFalse(self.state.is_behind)
        gather(self.state, 2, {b"b": bytes(9000)})
        self.assertEqual((self.state.is_behind, stored(self.state)), (True, {}))
        gather(self.state, 3, {b"c": b""})
        self.assertEqual((self.state.is_behind, len(stored(self.state))), (False, 3))

    def test_small_commits_during_a_large_write(self) -> None:
        """They neither wait for it nor help, but a second large commit is the limit."""
        self.state.gather_bytes = 1000
        gather(self.state, 1, {b"a": bytes(16_000)})
        self.state.write()
        gather(self.state, 2, {b"b": bytes(1000)})
        self.assertEqual((self.state.is_behind, stored(self.state)), (False, {}))
        gather(self.state, 3, {b"c": bytes(16_000)})
        self.state.write()
        self.assertEqual((self.state.is_behind, stored(self.state)), (True, {}))

    def test_replaced_again_and_again(self) -> None:
        """Few records that change often are written, too: the log must not grow for ever."""
        self.state.gather_bytes = 10_000
        times = 10_000 // (901 + RECORD_OVERHEAD) + 1
        for index in range(1, times + 1):
            self.assertFalse(self.state.wants_write)
            gather(self.state, index, {b"a": b"x" * 900})
        self.assertTrue(self.state.wants_write)

    def test_snapshot_installed_during_a_read(self) -> None:
        """The cache does not keep a record that was read from the replaced state."""
        source = self.open(self.base / "source").state
        commit(source, 9, {b"a": b"new"})
        reader, writer = source.snapshot_reader(), self.state.snapshot_writer()
        writer.write(reader.read(b"", 1 << 20)[0])
        writer.finish(reader.summary(), reader.meta)
        reader.close()
        gather(self.state, 1, {b"a": b"old"})
        job, install = self.state.write(), self.directory.install(writer)
        job.write()
        self.state.cache.limit = 1000
        thread = threading.Thread(target=install.write)
        add = self.state.cache.add

        def overtaken(*about: Any) -> None:
            thread.start()
            thread.join(0.2)
            add(*about)

        with mock.patch.object(RecordCache, "add", side_effect=overtaken):
            self.assertEqual(self.state.get(b"a"), b"old")
        thread.join()
        job.done()
        self.assertEqual((self.state.applied_index, self.state.get(b"a")), (9, b"new"))


CHANGES = st.dictionaries(
    st.sampled_from([b"a", b"b", b"c", b"d"]), st.one_of(st.none(), st.binary(max_size=3))
)
STEPS = st.lists(
    st.one_of(CHANGES, st.sampled_from(["write", "finish", "all", "sync", "crash", "iterate"]))
)


class ModelTests(DirectoryTestCase):
    @settings(deadline=None, max_examples=examples(40))
    @given(STEPS)
    def test_like_a_dictionary(self, steps: list[Any]) -> None:
        """Whatever is written when, by whom, and whenever it crashes: one moment's whole state."""
        self.setUp()
        directory = self.open()
        write(directory.log, run(1, len(steps) + 1))
        moments: list[dict[bytes, bytes]] = [{}]
        jobs: list[Any] = []
        for number, step in enumerate(steps):
            state = directory.state
            state.cache.limit = 3 * RECORD_OVERHEAD
            if isinstance(step, dict):
                gather(state, len(moments), step)
                changed = {**moments[-1], **step}
                moments.append({k: v for k, v in changed.items() if v is not None})
            elif step == "write":
                jobs.append(state.write())
            elif step == "finish" and jobs:
                job = jobs.pop(0)
                job.write()
                job.done()
            elif step == "all":
                state.write_all()
            elif step == "sync":
                sync(state)
                self.assertEqual(state.synced_index, len(moments) - 1)
            elif step == "iterate":
                self.assertEqual(dict(state.iterate(b"")), moments[-1])
            elif step == "crash":
                at_least = state.synced_index
                directory, jobs = self._restart(directory, number), []
                applied = directory.state.applied_index
                self.assertGreaterEqual(applied, at_least)
                del moments[applied + 1 :]
                self.assertEqual(dict(directory.state.iterate(b"")), moments[-1])
            expected = {key: moments[-1].get(key) for key in (b"a", b"b", b"c", b"d")}
            self.assertEqual(directory.state.get_all(list(expected)), expected)
            self.assertEqual({key: directory.state.get(key) for key in expected}, expected)

    def _restart(self, directory: DataDirectory, number: int) -> DataDirectory:
        copy = self.crash(f"crashed {number}")
        directory.close()
        self.path = copy
        return self.open()
