"""Log entries that outlive the journal, because a lagging follower needs them."""

import os
import sys
from random import Random

from tests.raft_node.store.base import DirectoryTestCase, entry, gather, run, write
from uring.raft_node.raft.storage import Compacted
from uring.raft_node.store import held_log
from uring.raft_node.store.failures import StoreFailed
from uring.raft_node.store.journal import PAGE

BIG = 1 << 30
NOBODY = sys.maxsize


class HeldLogTests(DirectoryTestCase):
    def setUp(self):
        super().setUp()
        self.patch(held_log, "BLOCK_BYTES", 60)
        self.patch(held_log, "FILE_BYTES", 200)
        self.directory = self.open(journal_bytes=8 * PAGE, window_bytes=1)
        self.log = self.directory.log

    def advance(self, last, held, term=1):
        """Write and apply the entries up to ``last``, with a flush after every third."""
        for index in range(self.log.last_index() + 1, last + 1):
            write(self.log, [entry(index, term)])
            gather(self.directory.state, index, term=term)
            if index % 3 == 0:
                job = self.directory.state.sync(index - 1, index - 1, held)
                job.write()
                job.done()

    def test_held_entries_stay_readable_after_the_journal_is_overwritten(self):
        self.advance(30, held=4)
        self.assertEqual((self.log.first_index(), self.log.term(4)), (5, 1))
        self.assertEqual(self.log.entries(5, 31, BIG), run(5, 30))

    def test_entries_are_dropped_as_the_follower_advances(self):
        self.advance(30, held=4)
        self.advance(33, held=20)
        self.assertRaises(Compacted, self.log.term, 10)
        self.assertEqual(self.log.entries(21, 34, BIG), run(21, 33))
        self.advance(36, held=NOBODY)
        self.assertEqual((self.log.first_index(), self.log.held.size_after(0)), (36, 0))

    def test_files_are_closed_once_nothing_is_held(self):
        before = len(os.listdir("/dev/fd"))
        self.advance(60, held=0)
        held = len(os.listdir("/dev/fd"))
        self.advance(63, held=NOBODY)
        self.directory.state.free_files().write()
        self.assertGreater(held - before, 5)
        self.assertLess(len(os.listdir("/dev/fd")), held - 5)

    def test_a_restart_opens_the_log_without_the_held_entries(self):
        self.advance(30, held=4)
        log = self.open(self.crash()).log
        self.assertEqual((log.first_index(), log.entries(30, 31, BIG)), (30, run(30, 30)))

    def test_a_damaged_copy_is_never_returned(self):
        self.advance(30, held=4)
        read = held_log.ScratchFile.read
        self.patch(held_log.ScratchFile, "read", lambda *it: read(*it).replace(b"data", b"date"))
        self.log.held.forget(0)
        self.assertRaises(StoreFailed, self.log.entries, 5, 10, BIG)

    def test_all_entries_from_the_first_index_on_are_right_wherever_the_follower_is(self):
        random, terms = Random(1), [0]
        for term in range(1, 15):
            last = len(terms) + random.randrange(9)
            terms += [term] * (last + 1 - len(terms))
            self.advance(last, random.choice((0, random.randrange(last), NOBODY)), term)
            first = self.log.first_index()
            expected = [entry(index, terms[index]) for index in range(first, last + 1)]
            self.assertEqual(self.log.entries(first, last + 1, BIG), expected)
            self.assertEqual(self.log.term(first - 1), terms[first - 1])
