"""How a worker treats a storage whose files are in use, or that asks more of it."""

from tests.client.named_rings.scenario import Scenario
from tests.selection import slow
from uring.client.named_rings.errors import FilesInUse, StorageRefused
from uring.client.named_rings.handoff_sender import SHORT_SECONDS
from uring.client.named_rings.stored_state import StoredState
from uring.core.recipes.rings.copies import CopyState

SIZE = 8
MOVING = frozenset(range(SIZE // 2, SIZE))
BUSY = SIZE - 2
"""This vnode is first sent in a batch."""


class FilesInUseTests(Scenario):
    size = SIZE

    def setUp(self):
        super().setUp()
        self.worker = self.result(self.joining(self.a, parallel=1).__aenter__())
        self.is_quiet = False
        self.busy = BUSY
        self.failures = 0
        self.original_dump = self.a.process.storage.dump
        self.a.process.storage.dump = self.dump

    def dump(self, vnode):
        return (
            self.tear() if vnode == self.busy and not self.is_quiet else self.original_dump(vnode)
        )

    async def tear(self):
        yield b"7"
        self.failures += 1
        error = FilesInUse("a.db has changed")
        error.is_quiet = lambda: self.is_quiet
        raise error

    def start_waiting(self):
        self.start(self.b)
        self.until(lambda: self.failures == 2)

    @slow
    def test_the_vnode_stays_closed_and_is_sent_again_once_its_files_are_quiet(self):
        self.start_waiting()
        self.run_for(6.0)
        self.is_quiet = True
        self.until(lambda: BUSY in self.worker.vnodes or BUSY in self.b.vnodes)
        self.assertIn(BUSY, self.b.vnodes)
        self.assertEqual(self.b.disk.data[BUSY], ())

    @slow
    def test_the_rest_of_the_batch_moves_without_waiting(self):
        self.start(self.b)
        self.run_for(2.0)
        self.assertEqual(set(self.b.vnodes), MOVING - {BUSY})

    @slow
    def test_a_waiting_vnode_lends_its_slot_and_needs_it_back(self):
        self.busy = min(MOVING)
        self.start(self.b)
        self.run_for(4.0)
        self.assertEqual(set(self.b.vnodes), MOVING - {self.busy})
        waiting = self.hold_up(self.b, "drop")
        self.is_quiet = True
        self.until(lambda: waiting)
        self.start(self.c)
        self.run_for(1.0)
        self.assertEqual(len(self.worker.vnodes), SIZE - len(MOVING))

    @slow
    def test_a_vnode_that_is_never_quiet_is_reported_and_mostly_served(self):
        self.start_waiting()
        seconds = ""
        for _ in range(45):
            self.run_for(1.0)
            seconds += " " if BUSY in self.worker.vnodes else "x"
        first, *later = map(len, seconds.split())
        self.assertLess(first, 10)
        self.assertLessEqual(max(later), SHORT_SECONDS + 1)
        self.assertLess(seconds.count("x"), 15)
        self.assertTrue(self.logged(f"handoff: vnode {BUSY} cannot be sent to 'b': a.db has"))

    @slow
    def test_the_report_ends_once_the_vnode_has_moved(self):
        self.start_waiting()
        self.run_for(10.0)
        self.is_quiet = True
        self.settle()
        self.assertTrue(self.logged("has recovered"))

    @slow
    def test_the_wait_ends_with_the_lease_of_the_target(self):
        self.start_waiting()
        self.stop(self.b)
        self.run_for(1.0)
        self.assertIn(BUSY, self.worker.vnodes)


class LinkTests(Scenario):
    @slow
    def test_a_vnode_whose_last_step_fails_stays_with_its_owner(self):
        def refuse():
            raise StorageRefused("it cannot be published")

        async def load(vnode, piece):
            worker._resources.storage.link.last_steps[vnode] = {None: refuse}

        self.start_filled(self.a)
        worker = self.joining(self.b)
        self.b.process.storage.load = load
        self.result(worker.__aenter__())
        self.until(lambda: self.logged("at the target, it cannot be published"))
        self.assertEqual(worker.vnodes, frozenset())

    def check_binding(self, kind, has_copies):
        self.start(self.a)
        self.stop(self.a)
        worker = self.joining(self.a)
        stored_state = StoredState(self.a.process.runtime, self.a.directory, self.ring.name, "a")
        self.result(stored_state.open())
        self.result(stored_state.save(dict.fromkeys(range(self.size), CopyState(kind))))
        stored_state.close()

        def refuse(binding):
            raise LookupError(binding.has_copies)

        self.a.process.storage._bind_to_ring_worker = refuse
        self.assert_fails(LookupError, str(has_copies), worker.__aenter__())

    def test_a_received_copy_needs_its_root(self):
        self.check_binding("received", has_copies=True)

    def test_a_sent_copy_needs_its_root(self):
        self.check_binding("sent", has_copies=True)

    def test_an_incomplete_copy_needs_no_root(self):
        self.check_binding("arriving", has_copies=False)
