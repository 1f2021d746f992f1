"""How a large store flushes and reads, tried on a small one that counts as large."""

from threading import Event, Semaphore, Thread

from tests.raft_node.store.base import DirectoryTestCase, commit, gather, run, sync, write
from uring.raft_node.store import database, leveldb, quick_flush, value_log

PATIENCE_SECONDS = 30


class LargeStoreTestCase(DirectoryTestCase):
    def setUp(self):
        super().setUp()
        self.patch(database, "LARGE_STORE_BYTES", 0)
        self.patch(quick_flush, "POLL_SECONDS", 0.001)
        self.directory = self.open()
        self.state = self.directory.state
        write(self.directory.log, run(1, 3))


class FlushTests(LargeStoreTestCase):
    def setUp(self):
        super().setUp()
        self.may_begin, self.has_flushed, self.has_compacted = Event(), Event(), Event()
        self.polls = Semaphore(0)
        wait = quick_flush.wait

        def beside_a_compaction(db):
            self.may_begin.wait(PATIENCE_SECONDS)
            leveldb.flush(db)
            self.has_flushed.set()
            self.has_compacted.wait(PATIENCE_SECONDS)

        def poll(*arguments):
            self.polls.release()
            return wait(*arguments)

        self.patch(quick_flush, "flush", beside_a_compaction)
        self.patch(quick_flush, "wait", poll)
        self.addCleanup(self.has_compacted.set)
        self.addCleanup(self.may_begin.set)

    def start_flush(self):
        gather(self.state, 1, {b"k": b"v" * 1000})
        thread = Thread(target=sync, args=(self.state,))
        thread.start()
        return thread

    def assert_keeps_waiting(self, thread):
        while self.polls.acquire(blocking=False):
            pass
        self.assertTrue(all(self.polls.acquire(timeout=2) for _ in range(3)))
        self.assertTrue(thread.is_alive())

    def test_flush_ends_once_it_is_durable_although_a_compaction_goes_on(self):
        thread = self.start_flush()
        self.assert_keeps_waiting(thread)
        self.may_begin.set()
        thread.join(PATIENCE_SECONDS / 2)
        self.assertEqual(self.state.synced_index, 1)
        self.has_flushed.wait()
        crashed = self.crash()
        self.has_compacted.set()
        self.assertEqual(self.open(crashed).state.get(b"k"), b"v" * 1000)

    def test_flush_waits_for_its_call_if_leveldb_may_have_flushed_by_itself(self):
        self.patch(value_log, "UNFLUSHED_BYTES", 100)
        thread = self.start_flush()
        self.assert_keeps_waiting(thread)
        leveldb.flush(self.state.db)
        self.assert_keeps_waiting(thread)
        self.may_begin.set()
        self.has_compacted.set()
        thread.join()


class ReadTests(LargeStoreTestCase):
    def setUp(self):
        super().setUp()
        self.now = 0.0
        self.patch(database, "monotonic", lambda: self.now)
        self.patch(database, "SEEK_SECONDS", PATIENCE_SECONDS)
        self.patch(database, "thread_time", lambda: 0.0)
        commit(self.state, 1, {b"a": b"1", b"c": b"3"})
        commit(self.state, 2, {b"a": None, b"b": b"2"})
        self.state.cache.clear()
        self.gets = []
        self.patch(database, "read", lambda db, key: self.gets.append(key) or leveldb.read(db, key))

    def read(self):
        return self.state.get(b"a"), self.state.get(b"b"), self.state.get_all([b"c", b"d"])

    def test_reads_start_no_compactions_under_a_light_load(self):
        self.now = 60.0
        self.assertEqual(self.read(), (None, b"2", {b"c": b"3", b"d": None}))
        self.assertEqual(self.gets, [])

    def test_reads_take_the_faster_way_while_flushes_are_frequent(self):
        self.assertEqual(self.read(), (None, b"2", {b"c": b"3", b"d": None}))
        self.assertEqual(len(self.gets), 4)
